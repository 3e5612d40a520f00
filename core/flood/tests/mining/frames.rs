//! Builds frames and samples them as an agent does.

use std::net::{Ipv4Addr, Ipv6Addr};

use rand::RngExt;
use rand::rngs::StdRng;
use sluice_flood::mine::Packet;
use sluice_frames::{Extension, Ipv4, Ipv6, patched, tcp_with};

pub type Frame = Vec<u8>;

pub const SNAP_LENGTH: usize = 128;

#[derive(Clone, Copy, Debug)]
pub struct Sender {
    pub host: u32,
    pub ttl: u8,
    pub is_ipv6: bool,
}

impl Sender {
    pub fn frame(self, random: &mut StdRng, protocol: u8, payload: &[u8]) -> Frame {
        self.fragment(random, protocol, payload, (0, false))
    }

    /// `place` is the offset in units of 8 bytes, and whether more fragments follow.
    pub fn fragment(self, random: &mut StdRng, protocol: u8, payload: &[u8], place: (u16, bool)) -> Frame {
        if self.is_ipv6 {
            let source = Ipv6Addr::from(0x2001_0db8_0001_u128 << 80 | u128::from(self.host));
            let extensions = (place != (0, false)).then(|| Extension::fragment(place.0, place.1));
            let extensions = extensions.into_iter().collect();
            return Ipv6 { source, hop_limit: self.ttl, extensions, ..Ipv6::default() }
                .frame(protocol, payload);
        }
        let fragment = place.0 | u16::from(place.1) << 13;
        let header = Ipv4 { source: Ipv4Addr::from(self.host), ttl: self.ttl, fragment, ..Ipv4::default() };
        patched(header.frame(protocol, payload), 18, &random.random::<[u8; 2]>())
    }
}

/// A TCP header with random sequence numbers. `words` is its length in units of 4 bytes.
pub fn segment(random: &mut StdRng, ports: (u16, u16), flags: u8, words: u8, window: u16) -> Vec<u8> {
    let mut header = patched(tcp_with(ports.0, ports.1, flags, words), 4, &random.random::<[u8; 8]>());
    if flags & 0x10 == 0 {
        header[8..12].fill(0);
    }
    if flags == 0x02 {
        header = patched(header, 20, syn_options(words));
    }
    patched(header, 14, &window.to_be_bytes())
}

/// The options of an embedded device, Windows, Linux or an Apple system, whichever fill the header.
fn syn_options(words: u8) -> &'static [u8] {
    match words {
        6 => &[2, 4, 5, 0xb4],
        8 => &[2, 4, 5, 0xb4, 1, 3, 3, 8, 1, 1, 4, 2],
        10 => &[2, 4, 5, 0xb4, 4, 2, 8, 10, 0, 0, 0, 9, 0, 0, 0, 0, 1, 3, 3, 7],
        11 => &[2, 4, 5, 0xb4, 1, 3, 3, 6, 1, 1, 8, 10, 0, 0, 0, 9, 0, 0, 0, 0, 4, 2, 0, 0],
        _ => &[],
    }
}

pub fn noise(random: &mut StdRng, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    random.fill(&mut bytes[..length.min(SNAP_LENGTH)]);
    bytes
}

pub fn sample(frames: &[Frame]) -> Vec<Packet> {
    let parse =
        |frame: &Frame| Packet::parse(&frame[..frame.len().min(SNAP_LENGTH)], frame.len() as u32).unwrap();
    frames.iter().map(parse).collect()
}
