//! Builds frames of a typical size, for the benchmarks and the tests of the fast path.
//!
//! Most IPv4 frames are 100 bytes long. They have no IP options. The IPv6 frame is longer by its larger header.

use etherparse::PacketBuilder;

use crate::packets::place;

pub const MAC: [u8; 6] = [2, 0, 0, 0, 0, 1];
pub const DESTINATION: [u8; 4] = [198, 51, 100, 77];

pub fn udp(source: [u8; 4], port: u16) -> Vec<u8> {
    let builder = PacketBuilder::ethernet2(MAC, MAC).ipv4(source, DESTINATION, 64).udp(40_000, port);
    written(|out| builder.write(out, &[0; 58]))
}

pub fn tcp(destination: [u8; 4]) -> Vec<u8> {
    let builder = PacketBuilder::ethernet2(MAC, MAC)
        .ipv4(place::CLIENT4.octets(), destination, 64)
        .tcp(40_000, 80, 1, 1024)
        .ack(1);
    written(|out| builder.write(out, &[0; 46]))
}

/// A SYN with the options of Linux, which is 74 bytes long.
pub fn syn(source: ([u8; 4], u16), destination: ([u8; 4], u16), sequence: u32) -> Vec<u8> {
    const OPTIONS: [u8; 20] = [2, 4, 5, 0xb4, 4, 2, 8, 10, 1, 2, 3, 4, 0, 0, 0, 0, 1, 3, 3, 7];
    let header = PacketBuilder::ethernet2(MAC, MAC).ipv4(source.0, destination.0, 52);
    let builder = header.tcp(source.1, destination.1, sequence, 64_240).syn().options_raw(&OPTIONS);
    written(|out| builder.expect("the options are short").write(out, &[]))
}

/// Returns a SYN from another source of 64.0.0.0/3 for each number.
pub fn forged_syn(number: u64, destination: ([u8; 4], u16)) -> Vec<u8> {
    let random = number.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let source = (0x4000_0000 | (random >> 35) as u32).to_be_bytes();
    syn((source, 32_768 + (random >> 16) as u16 % 28_000), destination, (random >> 8) as u32)
}

/// Has the same payload length as [`udp`].
pub fn udp_v6(port: u16) -> Vec<u8> {
    let (source, destination) = (place::CLIENT6.octets(), place::NODE6.octets());
    let builder = PacketBuilder::ethernet2(MAC, MAC).ipv6(source, destination, 64).udp(40_000, port);
    written(|out| builder.write(out, &[0; 58]))
}

fn written<E: std::fmt::Debug>(write: impl FnOnce(&mut Vec<u8>) -> Result<(), E>) -> Vec<u8> {
    let mut frame = Vec::with_capacity(128);
    write(&mut frame).expect("the packet is short");
    frame
}
