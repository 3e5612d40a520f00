//! Generated floods, in both address families.

use rand::RngExt;
use rand::rngs::StdRng;
use sluice_frames::{Extension, Ipv4, Ipv6, icmp, udp_carrying};

use super::clients::{DNS, ECHO, HTTP};
use super::frames::{Frame, Sender, noise, segment};

pub struct Flood {
    pub name: &'static str,
    /// The start of the name that one of the patterns must have.
    pub vector: &'static str,
    pub needs_baseline: bool,
    frame: fn(&mut StdRng, Sender) -> Frame,
}

impl Flood {
    pub fn named(name: &str) -> &'static Flood {
        FLOODS.iter().find(|flood| flood.name == name).unwrap()
    }

    pub fn frames(&self, random: &mut StdRng, count: usize, is_ipv6: bool) -> Vec<Frame> {
        let frame = |_| {
            let sender = Sender { host: random.random(), ttl: random.random_range(40..120), is_ipv6 };
            (self.frame)(random, sender)
        };
        (0..count).map(frame).collect()
    }
}

const fn known(name: &'static str, vector: &'static str, frame: fn(&mut StdRng, Sender) -> Frame) -> Flood {
    Flood { name, vector, needs_baseline: false, frame }
}

const fn learned(name: &'static str, vector: &'static str, frame: fn(&mut StdRng, Sender) -> Frame) -> Flood {
    Flood { name, vector, needs_baseline: true, frame }
}

pub static FLOODS: &[Flood] = &[
    known("NTP", "ntp-amplification", |random, from| reply(random, from, 123, &[0xd7, 0, 3, 42], 440..441)),
    known("short NTP", "ntp-amplification", |random, from| {
        reply(random, from, 123, &[0x97, 0, 3, 42], 8..441)
    }),
    known("SSDP", "ssdp-amplification", |random, from| reply(random, from, 1900, b"HTTP/1.1 200", 230..400)),
    known("memcached", "memcached-amplification", |random, from| {
        reply(random, from, 11_211, &[], 1400..1401)
    }),
    known("DNS with fragments", "dns-amplification", |random, from| fragmented(random, from, 53)),
    known("CLDAP with fragments", "udp-fragments", |random, from| fragmented(random, from, 389)),
    known("chargen with errors", "reflector-icmp-errors", |random, from| match random.random_bool(0.85) {
        true => reply(random, from, 19, &[], 20..1400),
        false => port_unreachable(random, from, 19),
    }),
    known("bare SYN", "syn-flood", |random, from| tcp(random, from, 0x02, 5, None)),
    known("SYN with one option", "syn-flood", |random, from| tcp(random, from, 0x02, 6, Some(1024))),
    known("all TCP flags", "invalid-tcp-flags", |random, from| tcp(random, from, 0x3f, 5, None)),
    known("no TCP flags", "invalid-tcp-flags", |random, from| tcp(random, from, 0, 5, None)),
    known("GRE", "gre-flood", |random, from| {
        let payload = [vec![0, 0, 8, 0], sized(random, 28..600)].concat();
        from.frame(random, 47, &payload)
    }),
    known("unassigned protocol", "ip-protocol-flood", |random, from| from.frame(random, 200, &[0; 64])),
    known("random protocols", "ip-protocol-flood", |random, from| {
        let protocol = random.random_range(143..=255);
        from.frame(random, protocol, &[0; 64])
    }),
    learned("unknown reflector", "udp-flood", |random, from| {
        reply(random, from, 7777, &[1, 2, 3, 4], 300..900)
    }),
    learned("SYN with an odd window", "syn-flood", |random, from| tcp(random, from, 0x02, 10, Some(1234))),
    learned("SYN with a timestamp and no MSS", "syn-flood", |random, from| {
        let ports = (random.random(), HTTP);
        let header = segment(random, ports, 0x02, 10, 64_240);
        let options = [3, 3, random.random_range(0..9), 4, 2, 8, 10, 0, 0, 0, 1, 0, 0, 0, 0, 1, 0, 0, 0, 0];
        from.frame(random, 6, &sluice_frames::patched(header, 20, &options))
    }),
    learned("SYN of Linux with an acknowledgment number", "syn-flood", |random, from| {
        let ports = (random.random(), HTTP);
        let header = sluice_frames::patched(segment(random, ports, 0x02, 10, 64_240), 8, &noise(random, 4));
        from.frame(random, 6, &header)
    }),
    learned("ACK", "ack-flood", |random, from| tcp(random, from, 0x10, 5, Some(4096))),
    learned("ACK with data", "ack-flood", |random, from| {
        let (ports, window) = ((random.random(), HTTP), random.random());
        let bytes = [segment(random, ports, 0x18, 5, window), noise(random, 512)].concat();
        from.frame(random, 6, &bytes)
    }),
    learned("RST", "rst-flood", |random, from| tcp(random, from, 0x04, 5, None)),
    learned("SYN-ACK reflection", "syn-ack-reflection", |random, from| {
        let ports = ([80, 443][random.random_range(0..2)], random.random());
        let (flags, words) = if random.random_bool(0.85) { (0x12, 6) } else { (0x14, 5) };
        let window = [29_200, 65_535, 8192][random.random_range(0..3)];
        let header = segment(random, ports, flags, words, window);
        from.frame(random, 6, &header)
    }),
    learned("random UDP to echo", "udp-flood", |random, from| udp(random, from, ECHO, 0..1400)),
    learned("random UDP to DNS", "udp-flood", |random, from| udp(random, from, DNS, 0..1400)),
    learned("UDP of one size to echo", "udp-flood", |random, from| udp(random, from, ECHO, 512..513)),
    learned("DNS queries from a generator", "udp-flood", |random, from| {
        let query = [&noise(random, 2)[..], &[1, 0, 0, 1, 0, 0, 0, 0, 0, 0], &noise(random, 17)].concat();
        let datagram = udp_carrying(random.random(), DNS, &query);
        // Every frame of the builder has the same IP id.
        Ipv4 { source: from.host.into(), ..Ipv4::default() }.frame(17, &datagram)
    }),
    learned("UDP to an unused port", "udp-flood", |random, from| udp(random, from, 9, 0..1400)),
    learned("UDP to random ports", "udp-flood", |random, from| {
        let port = random.random();
        udp(random, from, port, 30..34)
    }),
    learned("later fragments", "udp-fragments", |random, from| {
        let (bytes, offset) = (sized(random, 8..1400), random.random_range(2..8000));
        from.fragment(random, 17, &bytes, (offset, true))
    }),
    learned("echo requests", "icmp", |random, from| {
        let (protocol, kind) = if from.is_ipv6 { (58, 128) } else { (1, 8) };
        let bytes = [icmp(kind, 0), sized(random, 0..1000)].concat();
        from.frame(random, protocol, &bytes)
    }),
    learned("IP options and extension headers", "", |random, from| {
        let bytes = udp_carrying(random.random(), ECHO, &noise(random, 32));
        let (options, extensions) = (vec![1; 4], vec![Extension::short(60), Extension::short(43)]);
        match from.is_ipv6 {
            true => {
                Ipv6 { source: u128::from(from.host).into(), extensions, ..Ipv6::default() }.frame(17, &bytes)
            }
            false => {
                let frame = Ipv4 { source: from.host.into(), options, ..Ipv4::default() }.frame(17, &bytes);
                sluice_frames::patched(frame, 18, &noise(random, 2))
            }
        }
    }),
];

type Sizes = std::ops::Range<usize>;

fn sized(random: &mut StdRng, sizes: Sizes) -> Vec<u8> {
    let size = random.random_range(sizes);
    noise(random, size)
}

fn reply(random: &mut StdRng, from: Sender, port: u16, start: &[u8], sizes: Sizes) -> Frame {
    let payload = sluice_frames::patched(sized(random, sizes), 0, start);
    let datagram = udp_carrying(port, random.random_range(1024..=u16::MAX), &payload);
    from.frame(random, 17, &datagram)
}

fn fragmented(random: &mut StdRng, from: Sender, port: u16) -> Frame {
    let (bytes, place) = match random.random_range(0..3) {
        0 => (udp_carrying(port, random.random(), &noise(random, 3500))[..1448].to_vec(), (0, true)),
        1 => (noise(random, 1448), (181, true)),
        _ => (sized(random, 8..1448), (362, false)),
    };
    from.fragment(random, 17, &bytes, place)
}

fn port_unreachable(random: &mut StdRng, from: Sender, port: u16) -> Frame {
    let request = udp_carrying(random.random(), port, &[0]);
    let (protocol, header, quote) = match from.is_ipv6 {
        true => (58, icmp(1, 4), Ipv6::default().packet(17, &request)),
        false => (1, icmp(3, 3), Ipv4::default().packet(17, &request)),
    };
    from.frame(random, protocol, &[header, quote].concat())
}

fn tcp(random: &mut StdRng, from: Sender, flags: u8, words: u8, window: Option<u16>) -> Frame {
    let (ports, window) = ((random.random(), HTTP), window.unwrap_or_else(|| random.random()));
    let header = segment(random, ports, flags, words, window);
    from.frame(random, 6, &header)
}

fn udp(random: &mut StdRng, from: Sender, port: u16, sizes: Sizes) -> Frame {
    let datagram = udp_carrying(random.random_range(1024..=u16::MAX), port, &sized(random, sizes));
    from.frame(random, 17, &datagram)
}
