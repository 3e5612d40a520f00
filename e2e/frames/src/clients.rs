//! Generates the packets of HTTP, DNS and UDP echo clients, for tests without a network.

use std::net::IpAddr;

use crate::random::Random;
use crate::{patched, tcp, udp_carrying};

pub const HTTP_PORT: u16 = 80;
pub const DNS_PORT: u16 = 53;
pub const ECHO_PORT: u16 = 9000;

const DONT_FRAGMENT: u16 = 0x4000;
const SYN_OPTIONS: [u8; 20] = [2, 4, 5, 0xb4, 4, 2, 8, 10, 0, 0, 0, 0, 0, 0, 0, 0, 1, 3, 3, 7];

/// Returns a client's query. Half of them ask for one of three hosts in victim.example, and the others for one of many in
/// example.org.
pub fn dns_query(id: u16) -> Vec<u8> {
    let name = match ["www", "mail", "api"].get(usize::from(id % 6)) {
        Some(host) => format!("{host}.victim.example"),
        None => format!("host{}.example.org", id % 1000),
    };
    dns_query_for(id, &name, 1)
}

/// Returns a query for a name and a type.
pub fn dns_query_for(id: u16, name: &str, kind: u16) -> Vec<u8> {
    let mut query = [&id.to_be_bytes()[..], &[1, 0, 0, 1, 0, 0, 0, 0, 0, 0]].concat();
    for label in name.split('.') {
        query.push(label.len() as u8);
        query.extend(label.as_bytes());
    }
    [&query[..], &[0], &kind.to_be_bytes(), &[0, 1]].concat()
}

/// Returns the frame with this number from one of `clients` addresses. Eight consecutive numbers come from one client.
pub fn frame(number: u64, clients: u32, server: IpAddr) -> Vec<u8> {
    let client = &mut Random(!(number / 8));
    let (source, port) = (client.address(clients, server), client.between(32768, 60999));
    let ttl = [64, 64, 128][(client.next() % 3) as usize] - client.between(5, 20);
    let (numbers, random) = (client.bytes(8), &mut Random(number));
    let segment = |flags, window: u16, options: &[u8], data: &[u8]| {
        let header = patched(tcp(port, HTTP_PORT, flags), 4, &numbers[..if flags == 0x02 { 4 } else { 8 }]);
        let header =
            patched(patched(header, 12, &[(5 + options.len() as u8 / 4) << 4]), 14, &window.to_be_bytes());
        (6, [&header[..], options, data].concat())
    };
    let timestamps = [&[1, 1, 8, 10][..], &random.bytes(8)].concat();
    let length = random.between(16, 200);
    let (protocol, payload) = match number % 8 {
        0 => segment(0x02, 64240, &patched(SYN_OPTIONS.to_vec(), 8, &timestamps[4..8]), &[]),
        2 => segment(
            0x18,
            502,
            &timestamps,
            &[&b"GET / HTTP/1.1\r\n"[..], &vec![b'h'; length.into()]].concat(),
        ),
        4 => segment(0x11, 501, &timestamps, &[]),
        1 | 3 | 5 => segment(0x10, 502, &timestamps, &[]),
        6 => (17, udp_carrying(port, DNS_PORT, &dns_query(random.between(0, u16::MAX)))),
        _ => (17, udp_carrying(port, ECHO_PORT, &random.bytes(length))),
    };
    random.frame((source, server), ttl, DONT_FRAGMENT, protocol, &payload)
}
