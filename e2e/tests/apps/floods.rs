//! Builds the frames of the floods. Their checksums are valid, so that real servers read them.

use std::net::IpAddr;

use etherparse::{IpHeaders, PacketBuilder, PacketBuilderStep};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sluice_frames::clients::dns_query_for;

pub const NETWORKS: [&str; 3] = ["198.18.0.0/15", "100.64.0.0/11", "2001:db8:8000::/33"];

fn header(number: u64, server: IpAddr) -> PacketBuilderStep<IpHeaders> {
    // The high half of the number is the node's.
    let host = (number + (number >> 32 << 16)).wrapping_mul(40_503) as u32 % (1 << 17);
    let (link, ttl) = (PacketBuilder::ethernet2([0; 6], [0; 6]), 44 + (number % 17) as u8);
    match server {
        IpAddr::V4(server) => link.ipv4((0xc612_0000 + host).to_be_bytes(), server.octets(), ttl),
        IpAddr::V6(server) => link.ipv6(
            (0x2001_0db8_8000 << 80 | u128::from(host) << 78 | 1).to_be_bytes(),
            server.octets(),
            ttl,
        ),
    }
}

fn port(number: u64) -> u16 {
    (number * 7) as u16 | 0x8000
}

pub fn datagram(number: u64, server: IpAddr, to: u16, payload: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    header(number, server).udp(port(number), to).write(&mut frame, payload).unwrap();
    frame
}

/// Port 0 stands for random ports.
pub fn junk<const PORT: u16>(number: u64, server: IpAddr) -> Vec<u8> {
    junk_from(number, number, server, PORT)
}

/// Thirty sources keep one socket each.
pub fn junk_of_bots<const PORT: u16>(number: u64, server: IpAddr) -> Vec<u8> {
    junk_from(number % 30, number, server, PORT)
}

fn junk_from(source: u64, number: u64, server: IpAddr, port: u16) -> Vec<u8> {
    let mut random = StdRng::seed_from_u64(number);
    let mut payload = vec![0; random.random_range(20..1_300)];
    random.fill(&mut payload[..20]);
    datagram(source, server, if port == 0 { random.random() } else { port }, &payload)
}

pub fn queries(number: u64, server: IpAddr) -> Vec<u8> {
    datagram(number, server, 53, &dns_query_for(number as u16, "www.shop", 1))
}

/// As resolvers send them, and floods that want large answers.
pub fn queries_with_edns(number: u64, server: IpAddr) -> Vec<u8> {
    let mut query = dns_query_for(number as u16, "www.shop", 1);
    query[11] = 1;
    query.extend([0, 0, 41, 16, 0, 0, 0, 0, 0, 0, 0]);
    datagram(number, server, 53, &query)
}

pub fn time_requests(number: u64, server: IpAddr) -> Vec<u8> {
    datagram(number, server, 123, &[&[0x23, 0, 6, 0x20][..], &[0; 36], &(!number).to_be_bytes()].concat())
}

/// ENet's CONNECT command, with the library's default settings.
pub fn game_requests(number: u64, server: IpAddr) -> Vec<u8> {
    datagram(number, server, 7777, &enet_connect(number))
}

pub fn enet_connect(number: u64) -> Vec<u8> {
    let words = [0x8fff_0001, 0x82ff_0001, 0xffff, 1_400, 65_536, 2, 0, 0, 5_000, 2, 2, number as u32, 0];
    words.map(u32::to_be_bytes).as_flattened().to_vec()
}

pub fn stun_binding_request(number: u64) -> Vec<u8> {
    [&[0, 1, 0, 0, 0x21, 0x12, 0xa4, 0x42, 0, 0, 0, 0][..], &number.to_be_bytes()].concat()
}

/// The first packet of an OpenVPN client without `tls-auth`.
pub fn vpn_requests(number: u64, server: IpAddr) -> Vec<u8> {
    datagram(number, server, 1194, &[&[0x38][..], &(!number).to_be_bytes(), &[0; 5]].concat())
}

pub fn mumble_pings(number: u64, server: IpAddr) -> Vec<u8> {
    datagram(number, server, 64738, &[&[0; 4][..], &number.to_be_bytes()].concat())
}

/// Returns the number of the frame that a flood sends if it repeats each frame after `gap` others, as a client would retry.
pub fn twice(number: u64, gap: u64) -> u64 {
    number / (2 * gap) * gap + number % gap
}

fn syn(header: PacketBuilderStep<IpHeaders>, number: u64) -> Vec<u8> {
    let (mut frame, sequence) = (Vec::new(), (number as u32).wrapping_mul(2_654_435_761));
    let linux = [2, 4, 5, 0xb4, 4, 2, 8, 10, 0, 0, 0, 1, 0, 0, 0, 0, 1, 3, 3, 7];
    header
        .tcp(port(number), 80, sequence, 64_240)
        .syn()
        .options_raw(&linux)
        .unwrap()
        .write(&mut frame, &[])
        .unwrap();
    frame
}

pub fn syns(number: u64, server: IpAddr) -> Vec<u8> {
    syn(header(number, server), number)
}

/// They all come from 198.18.0.0.
pub fn translated_syns(number: u64, server: IpAddr) -> Vec<u8> {
    syn(header(0, server), number)
}

/// As a simple tool sends them. The miner finds a pattern for these.
///
/// Their sources are half a cycle away from those of [`syns`]. The same sequence number from the same network would count as a retry.
pub fn syns_without_options(number: u64, server: IpAddr) -> Vec<u8> {
    let mut frame = Vec::new();
    let sequence = (number as u32).wrapping_mul(2_654_435_761);
    header(number + (1 << 16), server)
        .tcp(port(number + 1), 80, sequence, 512)
        .syn()
        .write(&mut frame, &[])
        .unwrap();
    frame
}

pub fn acks(number: u64, server: IpAddr) -> Vec<u8> {
    let mut frame = Vec::new();
    let sequence = (number as u32).wrapping_mul(2_654_435_761);
    header(number, server)
        .tcp(port(number), 80, sequence, 502)
        .ack(!sequence)
        .write(&mut frame, &[])
        .unwrap();
    frame
}

/// Answers to monlist requests. The miner finds a pattern for these too.
pub fn ntp_replies(number: u64, server: IpAddr) -> Vec<u8> {
    let mut frame = Vec::new();
    let payload = [&[0xd7, 0, 3, 42][..], &[0; 436]].concat();
    header(number, server).udp(123, port(number)).write(&mut frame, &payload).unwrap();
    frame
}

/// Ten offices ask a SIP server. Each has many phones, whose requests differ.
pub fn subscriptions(number: u64, server: IpAddr) -> Vec<u8> {
    let mut frame = Vec::new();
    let phone = StdRng::seed_from_u64(number).random_range(2_000..2_500);
    let request = format!("SUBSCRIBE sip:mailbox@voice.example SIP/2.0\r\nCall-ID: {number:020}\r\n");
    header(number % 10, server).udp(phone, 5060).write(&mut frame, request.as_bytes()).unwrap();
    frame
}
