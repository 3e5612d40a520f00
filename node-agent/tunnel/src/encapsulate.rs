//! Builds the same frames as `ebpf/src/tunnel/encapsulate.rs`.

use etherparse::{EtherType, IpNumber};
use sluice_abi::{FIRST_GUE_SOURCE_PORT, GUE_PORT, Target, signal, target};

use crate::fragment::set_checksum;

const DONT_FRAGMENT: u8 = 0x40;
/// The first byte of an IPv4 header without options: version 4, and a length of five words.
const IPV4_VERSION_AND_LENGTH: u8 = 0x45;
/// The data plane stores an IPv4 address in the last four of 16 bytes.
const IPV4_ADDRESS_OFFSET: usize = 12;
const IPV6_HEADER_BYTES: u16 = 40;
const UDP_HEADER_BYTES: u16 = 8;
/// Bytes of an Ethernet header with a VLAN tag.
const LINK_HEADER_BYTES: usize = 18;

/// Returns the Ethernet frame that carries an IP packet to `target`. The packet's TTL stays as it is.
///
/// `entropy` chooses the flow label and the GUE source port. The result is `None` if `packet` is not IP or is too large for IP.
pub fn encapsulate(packet: &[u8], target: &Target, entropy: u32, signal: u32) -> Option<Vec<u8>> {
    let first_word = u16::from_be_bytes(*packet.first_chunk()?);
    // The word begins with four bits of version. The traffic class is its last byte in IPv4, and follows the version in IPv6.
    let ip_version = first_word >> 12;
    let (traffic_class, inner_protocol) = match ip_version {
        4 => (first_word as u8, IpNumber::IPV4),
        6 => ((first_word >> 4) as u8, IpNumber::IPV6),
        _ => return None,
    };
    let size = u16::try_from(packet.len() + target.overhead() as usize).ok()?;
    let is_gue = target.flags & target::GUE != 0;
    let protocol = if is_gue { IpNumber::UDP.0 } else { inner_protocol.0 };
    let outer = OuterHeader { size, traffic_class, protocol, entropy, signal };

    let mut frame = Vec::with_capacity(LINK_HEADER_BYTES + usize::from(size));
    frame.extend(target.hop.destination_mac);
    frame.extend(target.hop.source_mac);
    let has_vlan_tag = target.hop.tag != 0;
    if has_vlan_tag {
        frame.extend(target.hop.tag.to_be_bytes());
    }
    if target.flags & target::IPV6 != 0 {
        outer.write_ipv6(&mut frame, target);
    } else {
        outer.write_ipv4(&mut frame, target);
    }
    if is_gue {
        let source_port = FIRST_GUE_SOURCE_PORT | entropy as u16;
        let length = packet.len() as u16 + UDP_HEADER_BYTES;
        let checksum = 0;
        frame.extend([source_port, GUE_PORT, length, checksum].into_iter().flat_map(u16::to_be_bytes));
    }
    frame.extend(packet);
    Some(frame)
}

/// The inputs of the outer IP header, apart from its addresses.
struct OuterHeader {
    /// The bytes of the whole outer packet.
    size: u16,
    traffic_class: u8,
    protocol: u8,
    entropy: u32,
    signal: u32,
}

impl OuterHeader {
    /// Appends the EtherType and the header.
    fn write_ipv6(&self, frame: &mut Vec<u8>, target: &Target) {
        let label = if self.signal == signal::NONE {
            self.entropy % signal::LABEL
        } else {
            signal::LABEL | signal::without_flag(self.signal)
        };
        frame.extend(EtherType::IPV6.0.to_be_bytes());
        let version_class_and_label = 6 << 28 | u32::from(self.traffic_class) << 20 | label;
        frame.extend(u32::to_be_bytes(version_class_and_label));
        frame.extend((self.size - IPV6_HEADER_BYTES).to_be_bytes());
        frame.extend([self.protocol, signal::hop_limit(self.signal) as u8]);
        frame.extend(target.hop.source);
        frame.extend(target.address);
    }

    /// Appends the EtherType and the header.
    fn write_ipv4(&self, frame: &mut Vec<u8>, target: &Target) {
        frame.extend(EtherType::IPV4.0.to_be_bytes());
        let header_start = frame.len();
        frame.extend([IPV4_VERSION_AND_LENGTH, self.traffic_class]);
        frame.extend(self.size.to_be_bytes());
        let identification = self.signal as u16;
        frame.extend(identification.to_be_bytes());
        frame.extend([DONT_FRAGMENT, 0, signal::time_to_live(self.signal) as u8, self.protocol, 0, 0]);
        frame.extend(&target.hop.source[IPV4_ADDRESS_OFFSET..]);
        frame.extend(&target.address[IPV4_ADDRESS_OFFSET..]);
        set_checksum(&mut frame[header_start..]);
    }
}

#[cfg(test)]
mod tests {
    use sluice_abi::NextHop;

    use super::*;
    use crate::to_abi;

    /// The first bytes of packets with traffic class 0xb9.
    const IPV4: [u8; 4] = [0x45, 0xb9, 0xaa, 0xbb];
    const IPV6: [u8; 4] = [0x6b, 0x90, 0xaa, 0xbb];
    const MACS: &str = "020202020202 010101010101";
    const ADDRESSES: &str = "20010db8000000000000000000000001 20010db8000000000000000000000002";

    fn target(flags: u32, tag: u32) -> Target {
        let pair = if flags & target::IPV6 != 0 {
            ["2001:db8::1", "2001:db8::2"]
        } else {
            ["192.0.2.1", "192.0.2.2"]
        };
        let [source, address] = pair.map(|address| to_abi(address.parse().expect("an address")));
        let hop = NextHop { source, destination_mac: [2; 6], source_mac: [1; 6], tag, ..NextHop::default() };
        Target { address, hop, flags, ..Target::default() }
    }

    #[track_caller]
    fn assert_frame(frame: Option<Vec<u8>>, expected: &str) {
        let hex: String = frame.expect("a frame").iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, format!("{MACS}{expected}").replace(' ', ""));
    }

    #[test]
    fn ipv4_carries_the_signal_in_its_identification() {
        let frame = encapsulate(&IPV4, &target(0, 0), 7, signal::PING);
        assert_frame(frame, "0800 45b90018 5c124000 40045a13 c0000201 c0000202 45b9aabb");
    }

    #[test]
    fn gue_in_a_vlan_takes_its_source_port_from_the_entropy() {
        let frame = encapsulate(&IPV6, &target(target::GUE, 0x8100_0064), 0xf_1234, signal::NONE);
        assert_frame(
            frame,
            "81000064 0800 45b90020 00004000 4011b610 c0000201 c0000202 d23417c0000c0000 6b90aabb",
        );
    }

    #[test]
    fn the_flow_label_holds_the_signal_or_the_entropy() {
        let frame = encapsulate(&IPV4, &target(target::IPV6, 0), 0xff_1234, signal::ASK);
        assert_frame(frame, &format!("86dd 6b985c10 00040440 {ADDRESSES} 45b9aabb"));
        let frame = encapsulate(&IPV6, &target(target::IPV6, 0), 0xff_1234, signal::NONE);
        assert_frame(frame, &format!("86dd 6b971234 00042940 {ADDRESSES} 6b90aabb"));
    }

    #[test]
    fn other_protocols_and_oversized_packets_are_rejected() {
        for packet in [&[][..], &[0x55; 40], &[0x45; 65_516]] {
            assert_eq!(encapsulate(packet, &target(0, 0), 0, signal::NONE), None);
        }
    }
}
