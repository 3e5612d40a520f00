//! The addresses and defaults of this suite's frames.

use sluice_frames::{Ipv4, Ipv6, ethernet_between, tag};
pub use sluice_frames::{icmp, tcp, udp_carrying as udp};

pub const FIN: u8 = 1;
pub const SYN: u8 = 2;
pub const RST: u8 = 4;
pub const ACK: u8 = 16;
pub const MORE_FRAGMENTS: u16 = 0x2000;

pub const DESTINATION_MAC: [u8; 6] = [2, 0, 0, 0, 0, 1];
pub const SOURCE_MAC: [u8; 6] = [2, 0, 0, 0, 0, 2];

/// `tags` are (tag protocol, VLAN id).
pub fn ethernet(tags: &[(u16, u16)], ether_type: u16, payload: &[u8]) -> Vec<u8> {
    let untagged = ethernet_between(SOURCE_MAC, DESTINATION_MAC, ether_type, payload);
    tags.iter().rfold(untagged, |frame, (protocol, id)| tag(*protocol, *id, &frame))
}

#[derive(Clone)]
pub struct V4 {
    pub source: &'static str,
    pub destination: &'static str,
    pub protocol: u8,
    pub fragment: u16,
    pub options: usize,
    pub ttl: u8,
    pub class: u8,
    /// Added to the right total length.
    pub excess: i32,
}

pub const V4: V4 = V4 {
    source: "198.51.100.1",
    destination: "203.0.113.1",
    protocol: 6,
    fragment: 0,
    options: 0,
    ttl: 64,
    class: 0,
    excess: 0,
};

impl V4 {
    pub fn packet(&self, payload: &[u8]) -> Vec<u8> {
        let header = Ipv4 {
            source: self.source.parse().expect("an address"),
            destination: self.destination.parse().expect("an address"),
            ttl: self.ttl,
            tos: self.class,
            fragment: self.fragment,
            options: vec![1; self.options],
            total_length: Some(((20 + self.options + payload.len()) as i32 + self.excess) as u16),
            ..Ipv4::default()
        };
        header.packet(self.protocol, payload)
    }

    pub fn frame(&self, payload: &[u8]) -> Vec<u8> {
        ethernet(&[], 0x0800, &self.packet(payload))
    }
}

#[derive(Clone)]
pub struct V6 {
    pub source: &'static str,
    pub destination: &'static str,
    pub next: u8,
    pub hop_limit: u8,
    pub class: u8,
}

pub const V6: V6 =
    V6 { source: "2001:db8:1::1", destination: "2001:db8:2::1", next: 6, hop_limit: 64, class: 0 };

impl V6 {
    pub fn packet(&self, payload: &[u8]) -> Vec<u8> {
        let header = Ipv6 {
            source: self.source.parse().expect("an address"),
            destination: self.destination.parse().expect("an address"),
            hop_limit: self.hop_limit,
            traffic_class: self.class,
            ..Ipv6::default()
        };
        header.packet(self.next, payload)
    }

    pub fn frame(&self, payload: &[u8]) -> Vec<u8> {
        ethernet(&[], 0x86dd, &self.packet(payload))
    }
}

/// An extension header of 8 bytes in front of `payload`.
pub fn extension(next: u8, payload: &[u8]) -> Vec<u8> {
    [&[next, 0, 1, 4, 0, 0, 0, 0], payload].concat()
}

/// An IPv6 fragment header in front of `payload`; `offset` in units of 8 bytes.
pub fn fragment(next: u8, offset: u16, more: bool, payload: &[u8]) -> Vec<u8> {
    let field = (offset << 3 | u16::from(more)).to_be_bytes();
    [&[next, 0, field[0], field[1], 0, 0, 0, 9], payload].concat()
}

/// Zero over a header whose checksum is correct.
pub fn checksum(bytes: &[u8]) -> u16 {
    u16::from_be_bytes(sluice_frames::checksum(bytes))
}
