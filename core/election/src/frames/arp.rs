//! ARP for IPv4 over Ethernet (RFC 826).

use std::net::Ipv4Addr;

use super::{ETHER_TYPE_ARP, Message, Request};
use crate::Mac;

pub const REQUEST: u8 = 1;
pub const REPLY: u8 = 2;
/// The hardware and protocol types, their address lengths, and the high byte of the operation.
const PREFIX: [u8; 7] = [0, 1, 8, 0, 6, 4, 0];
/// The shortest Ethernet frame, without its checksum.
const MIN_FRAME_BYTES: usize = 60;

pub fn frame(destination: Mac, operation: u8, sender: (Mac, Ipv4Addr), target: (Mac, Ipv4Addr)) -> Vec<u8> {
    let (sender_mac, _) = sender;
    let mut frame =
        [&destination[..], &sender_mac, &ETHER_TYPE_ARP.to_be_bytes(), &PREFIX, &[operation]].concat();
    for (mac, address) in [sender, target] {
        frame.extend(mac);
        frame.extend(address.octets());
    }
    frame.resize(MIN_FRAME_BYTES, 0);
    frame
}

pub fn parse(packet: &[u8]) -> Option<Message> {
    let (&operation, rest) = packet.strip_prefix(&PREFIX)?.split_first()?;
    let (&sender, rest) = rest.split_first_chunk::<6>()?;
    let (&sender_address, rest) = rest.split_first_chunk::<4>()?;
    let (_target_mac, rest) = rest.split_first_chunk::<6>()?;
    let &target = rest.first_chunk::<4>()?;
    let is_gratuitous = sender_address == target;
    match operation {
        REQUEST if !is_gratuitous => Some(Message::Request(Request {
            target: target.into(),
            sender_address: sender_address.into(),
            sender,
        })),
        REQUEST | REPLY => Some(Message::Advertisement { address: sender_address.into(), sender }),
        _ => None,
    }
}
