//! Generates the packets of common floods. Sources are in 100.64.0.0/10 and 2001:db8:a::/48.

use std::net::{IpAddr, Ipv4Addr};

use crate::clients::{DNS_PORT, ECHO_PORT, HTTP_PORT, dns_query_for};
use crate::random::Random;
use crate::{patched, tcp, udp_carrying};

const TCP: u8 = 6;
const UDP: u8 = 17;
const GRE: u8 = 47;
const MORE_FRAGMENTS: u16 = 0x2000;
const DONT_FRAGMENT: u16 = 0x4000;
/// The options of Linux in an order that no operating system uses: scale, NOP, MSS, SACK permitted and timestamps.
const TOOL_OPTIONS: [u8; 20] = [3, 3, 7, 1, 2, 4, 5, 0xb4, 4, 2, 8, 10, 0, 0, 0, 0, 0, 0, 0, 0];
const REFLECTORS: u32 = 3_000;
const SPOOFED: u32 = 1 << 22;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flood {
    /// Answers to monlist requests.
    Ntp,
    /// Large answers in three fragments each. IPv4 only.
    DnsFragments,
    Ssdp,
    Memcached,
    /// Without TCP options, to the port that clients use.
    Syn,
    /// With the length, window and TTL of a Linux client. Only the order of the options differs.
    SynFromTool,
    /// Queries for 8 to 12 random letters under victim.example, in mixed case. Clients ask for real names in that zone.
    RandomSubdomains,
    Ack,
    Gre,
    /// Large datagrams of random bytes, to the port that clients use.
    RandomUdp,
    /// NTP answers to every address of the target's /24. IPv4 only.
    Carpet,
    /// SSDP, SYN and GRE in turn.
    ThreeAtOnce,
}

impl Flood {
    /// Returns the frame with this number. The same number always gives the same frame.
    pub fn frame(self, number: u64, target: IpAddr) -> Vec<u8> {
        let random = &mut Random(number);
        let port = random.between(1024, 65535);
        let reflected = |random: &mut Random, target, source_port, data: &[u8]| {
            let (source, ttl) = (random.address(REFLECTORS, target), random.between(44, 60));
            random.frame((source, target), ttl, 0, UDP, &udp_carrying(source_port, port, data))
        };
        let spoofed = |random: &mut Random, protocol, payload: &[u8]| {
            let (source, ttl) = (random.address(SPOOFED, target), random.between(50, 250));
            random.frame((source, target), ttl, 0, protocol, payload)
        };
        match self {
            Flood::Ntp | Flood::Carpet => {
                let target = match target {
                    IpAddr::V4(host) if self == Flood::Carpet => {
                        Ipv4Addr::from(host.to_bits() & !0xff | u32::from(random.between(0, 255))).into()
                    }
                    other => other,
                };
                let data = [&[0xd7, random.between(0, 99) as u8, 3, 42, 0, 6, 0, 72][..], &random.bytes(432)]
                    .concat();
                reflected(random, target, 123, &data)
            }
            Flood::DnsFragments => dns_fragment(number, target),
            Flood::Ssdp => {
                let filler = vec![b'x'; random.between(200, 300).into()];
                reflected(
                    random,
                    target,
                    1900,
                    &[&b"HTTP/1.1 200 OK\r\nCACHE-CONTROL: max-age=1800\r\nUSN: "[..], &filler].concat(),
                )
            }
            Flood::Memcached => {
                let data =
                    [&[0, 1][..], &random.between(0, 713).to_be_bytes(), &[2, 202, 0, 0], &[b'a'; 1392]]
                        .concat();
                reflected(random, target, 11211, &data)
            }
            Flood::Syn | Flood::Ack => {
                let (flags, numbers) = if self == Flood::Syn { (0x02, 4) } else { (0x10, 8) };
                let segment = patched(
                    patched(tcp(port, HTTP_PORT, flags), 4, &random.bytes(numbers)),
                    14,
                    &random.bytes(2),
                );
                spoofed(random, TCP, &segment)
            }
            Flood::SynFromTool => {
                let header = patched(tcp(port, HTTP_PORT, 0x02), 4, &random.bytes(4));
                let header = patched(patched(header, 12, &[0xa0]), 14, &64_240u16.to_be_bytes());
                let segment = [header, patched(TOOL_OPTIONS.to_vec(), 12, &random.bytes(4))].concat();
                let (source, ttl) = (random.address(SPOOFED, target), random.between(44, 60));
                random.frame((source, target), ttl, DONT_FRAGMENT, TCP, &segment)
            }
            Flood::RandomSubdomains => {
                let query = random_subdomain_query(random);
                let (source, ttl) = (random.address(SPOOFED, target), random.between(44, 60));
                random.frame((source, target), ttl, DONT_FRAGMENT, UDP, &udp_carrying(port, DNS_PORT, &query))
            }
            Flood::Gre => {
                let packet = [&[0, 0, 8, 0, 0x45][..], &random.bytes(539)].concat();
                spoofed(random, GRE, &packet)
            }
            Flood::RandomUdp => {
                let length = random.between(600, 1400);
                let datagram = udp_carrying(port, ECHO_PORT, &random.bytes(length));
                spoofed(random, UDP, &datagram)
            }
            Flood::ThreeAtOnce => {
                [Flood::Ssdp, Flood::Syn, Flood::Gre][(number % 3) as usize].frame(number, target)
            }
        }
    }
}

fn random_subdomain_query(random: &mut Random) -> Vec<u8> {
    let label: String =
        (0..random.between(8, 12)).map(|_| char::from(b'a' + random.between(0, 25) as u8)).collect();
    let any_case =
        |letter: char| if random.between(0, 1) == 0 { letter } else { letter.to_ascii_uppercase() };
    let name: String = format!("{label}.victim.example").chars().map(any_case).collect();
    dns_query_for(random.between(0, u16::MAX), &name, 1)
}

/// Three consecutive numbers make one datagram.
fn dns_fragment(number: u64, target: IpAddr) -> Vec<u8> {
    const FRAGMENT: usize = 1480;
    let (random, part) = (&mut Random(number / 3), (number % 3) as usize);
    let (source, ttl, port) =
        (random.address(REFLECTORS, target), random.between(44, 60), random.between(1024, 65535));
    let head = [
        &random.bytes(2)[..],
        &[0x81, 0x80, 0, 1, 0, 22, 0, 0, 0, 1],
        b"\x07example\x03org\x00\x00\xff\x00\x01",
    ]
    .concat();
    let length = random.between(3_400, 4_000);
    let datagram = udp_carrying(53, port, &[head, random.bytes(length)].concat());
    let fragment = (part * FRAGMENT / 8) as u16 | if part < 2 { MORE_FRAGMENTS } else { 0 };
    let bytes = &datagram[part * FRAGMENT..datagram.len().min((part + 1) * FRAGMENT)];
    random.frame((source, target), ttl, fragment, UDP, bytes)
}
