//! IPv6 neighbour solicitations and advertisements (RFC 4861).

use std::net::Ipv6Addr;

use etherparse::checksum::Sum16BitWords;

use super::{ETHER_TYPE_IPV6, Message, Request};
use crate::Mac;

pub const ALL_NODES_MAC: Mac = [0x33, 0x33, 0, 0, 0, 1];
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
const ICMPV6: u8 = 58;
/// Proves that no router forwarded the packet.
const HOP_LIMIT: u8 = 255;
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
const SOLICITED: u8 = 0x40;
const OVERRIDE: u8 = 0x20;
/// The type and the length of the target link-layer address option.
const TARGET_MAC_OPTION: [u8; 2] = [2, 1];
const SOURCE_MAC_OPTION: [u8; 2] = [1, 1];
const SOLICITATION_HEADER: [u8; 8] = [SOLICITATION, 0, 0, 0, 0, 0, 0, 0];

/// Returns the multicast group to which solicitations for this address are sent.
pub fn solicited_node_group(address: Ipv6Addr) -> Ipv6Addr {
    let prefix = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0);
    Ipv6Addr::from_bits(prefix.to_bits() | (address.to_bits() & 0xff_ffff))
}

/// Builds an advertisement for the soliciting `client`, or an unsolicited one for all nodes.
pub fn advertisement(destination: Mac, client: Option<Ipv6Addr>, mac: Mac, target: Ipv6Addr) -> Vec<u8> {
    let flags = if client.is_some() { SOLICITED | OVERRIDE } else { OVERRIDE };
    let message =
        [&[ADVERTISEMENT, 0, 0, 0, flags, 0, 0, 0][..], &target.octets(), &TARGET_MAC_OPTION, &mac].concat();
    frame((mac, target), (destination, client.unwrap_or(ALL_NODES)), message)
}

pub fn duplicate_address_probe(mac: Mac, target: Ipv6Addr) -> Vec<u8> {
    let group = solicited_node_group(target);
    // The MAC address of a multicast group is 33:33 and the group's last four bytes (RFC 2464).
    let [.., a, b, c, d] = group.octets();
    let message = [&SOLICITATION_HEADER[..], &target.octets()].concat();
    frame((mac, Ipv6Addr::UNSPECIFIED), ([0x33, 0x33, a, b, c, d], group), message)
}

/// Builds a solicitation for one node.
/// Its source is the link-local address that derives from `mac` (RFC 4291). The node need not have that address.
pub fn unicast_solicitation(destination: Mac, mac: Mac, target: Ipv6Addr) -> Vec<u8> {
    // The modified EUI-64 format inverts the universal/local bit, and inserts ff:fe.
    let identifier = u64::from_be_bytes([mac[0] ^ 2, mac[1], mac[2], 0xff, 0xfe, mac[3], mac[4], mac[5]]);
    let source = Ipv6Addr::from_bits((0xfe80 << 112) | u128::from(identifier));
    let message = [&SOLICITATION_HEADER[..], &target.octets(), &SOURCE_MAC_OPTION, &mac].concat();
    frame((mac, source), (destination, target), message)
}

fn frame((mac, from): (Mac, Ipv6Addr), (destination, to): (Mac, Ipv6Addr), mut message: Vec<u8>) -> Vec<u8> {
    let from = from.octets();
    let to = to.octets();
    let sum = checksum(from, to, &message);
    message[2..4].copy_from_slice(&sum);
    // The version 6 without a traffic class or flow label, the payload length, the next header and the hop limit.
    let header = [0x60, 0, 0, 0, 0, message.len() as u8, ICMPV6, HOP_LIMIT];
    [&destination[..], &mac, &ETHER_TYPE_IPV6.to_be_bytes(), &header, &from, &to, &message].concat()
}

pub fn parse(packet: &[u8], sender: Mac) -> Option<Message> {
    // The first byte has the version 6 in its upper half.
    let (&[0x60..=0x6f, _, _, _, length_high, length_low, ICMPV6, HOP_LIMIT], rest) =
        packet.split_first_chunk::<8>()?
    else {
        return None;
    };
    let (&from, rest) = rest.split_first_chunk::<16>()?;
    let (&to, rest) = rest.split_first_chunk::<16>()?;
    let message = rest.get(..u16::from_be_bytes([length_high, length_low]).into())?;
    let (&[kind, code, ..], body) = message.split_first_chunk::<8>()?;
    let (&target, options) = body.split_first_chunk::<16>()?;
    let target = target.into();
    if code != 0 || checksum(from, to, message) != [0, 0] {
        return None;
    }
    match kind {
        SOLICITATION => Some(Message::Request(Request { target, sender_address: from.into(), sender })),
        ADVERTISEMENT => {
            // A switch that answers for a host names that host in the option.
            let target_mac = options.strip_prefix(&TARGET_MAC_OPTION).and_then(<[u8]>::first_chunk);
            Some(Message::Advertisement { address: target, sender: target_mac.copied().unwrap_or(sender) })
        }
        _ => None,
    }
}

/// Returns the ICMPv6 checksum in network byte order. It is zero for a message that contains its correct checksum.
fn checksum(from: [u8; 16], to: [u8; 16], message: &[u8]) -> [u8; 2] {
    let mut addresses = Sum16BitWords::new().add_slice(&from).add_slice(&to);
    let pseudo_header = addresses.add_4bytes((message.len() as u32).to_be_bytes()).add_2bytes([0, ICMPV6]);
    pseudo_header.add_slice(message).ones_complement().to_ne_bytes()
}
