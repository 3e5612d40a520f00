//! Builds and parses heartbeats, ARP and neighbour discovery frames.

mod arp;
pub mod heartbeat;
mod ndp;
#[cfg(test)]
pub mod tests;

use std::net::{IpAddr, Ipv4Addr};
use std::ops::Range;

pub use ndp::solicited_node_group;

use crate::Mac;
use heartbeat::Heartbeat;

pub const ETHER_TYPE_ARP: u16 = 0x0806;
pub const ETHER_TYPE_IPV6: u16 = 0x86dd;
/// IEEE 802's first local experimental EtherType. The failsafe passes it to [`HEARTBEAT_MAC`].
pub const ETHER_TYPE_HEARTBEAT: u16 = 0x88b5;
/// The destination of heartbeats: a locally administered multicast address, which other hosts' NICs ignore.
pub const HEARTBEAT_MAC: Mac = [0x03, 0x53, 0x4c, 0x55, 0x43, 0x45];

const BROADCAST_MAC: Mac = [0xff; 6];
/// The target hardware address of an ARP request.
const UNKNOWN_MAC: Mac = [0; 6];
/// Set in the first byte of a multicast or broadcast MAC address.
const GROUP_BIT: u8 = 1;
/// The place of the source in an Ethernet header.
const SOURCE_MAC_BYTES: Range<usize> = 6..12;

/// A received frame that concerns the election or an owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    Heartbeat {
        heartbeat: Heartbeat,
        sender: Mac,
    },
    Request(Request),
    /// An ARP reply, a gratuitous ARP request or a neighbour advertisement.
    Advertisement {
        address: IpAddr,
        sender: Mac,
    },
}

/// An ARP request or a neighbour solicitation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Request {
    pub target: IpAddr,
    /// Unspecified in duplicate address detection.
    pub sender_address: IpAddr,
    pub sender: Mac,
}

impl Message {
    pub fn sender(&self) -> Mac {
        let (Message::Heartbeat { sender, .. }
        | Message::Request(Request { sender, .. })
        | Message::Advertisement { sender, .. }) = self;
        *sender
    }
}

pub fn parse(frame: &[u8]) -> Option<Message> {
    let (destination, rest) = frame.split_first_chunk::<6>()?;
    let (source, rest) = rest.split_first_chunk::<6>()?;
    let (ether_type, payload) = rest.split_first_chunk::<2>()?;
    let message = match u16::from_be_bytes(*ether_type) {
        ETHER_TYPE_ARP => arp::parse(payload)?,
        ETHER_TYPE_IPV6 => ndp::parse(payload, *source)?,
        ETHER_TYPE_HEARTBEAT if *destination == HEARTBEAT_MAC => {
            Message::Heartbeat { heartbeat: Heartbeat::parse(payload)?, sender: *source }
        }
        _ => return None,
    };
    let is_unicast = message.sender()[0] & GROUP_BIT == 0;
    is_unicast.then_some(message)
}

/// Builds a probe for another user of the address (RFC 5227, RFC 4862). It has no sender address, so it changes no neighbour's
/// cache, and Linux does not answer it as a proxy.
pub fn probe(address: IpAddr, mac: Mac) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => arp_probe(BROADCAST_MAC, address, mac),
        IpAddr::V6(address) => ndp::duplicate_address_probe(mac, address),
    }
}

/// Builds a unicast request that the kernel of `node` answers, whether or not its agent runs.
pub fn liveness_check(node: Mac, address: IpAddr, mac: Mac) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => arp_probe(node, address, mac),
        IpAddr::V6(address) => ndp::unicast_solicitation(node, mac, address),
    }
}

fn arp_probe(destination: Mac, address: Ipv4Addr, mac: Mac) -> Vec<u8> {
    arp::frame(destination, arp::REQUEST, (mac, Ipv4Addr::UNSPECIFIED), (UNKNOWN_MAC, address))
}

/// Builds a gratuitous ARP request or an unsolicited advertisement, which overrides the neighbours' cache entries.
pub fn broadcast(address: IpAddr, mac: Mac) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => {
            arp::frame(BROADCAST_MAC, arp::REQUEST, (mac, address), (UNKNOWN_MAC, address))
        }
        IpAddr::V6(address) => ndp::advertisement(ndp::ALL_NODES_MAC, None, mac, address),
    }
}

pub fn reply(request: &Request, mac: Mac) -> Vec<u8> {
    match (request.target, request.sender_address) {
        (IpAddr::V4(vip), IpAddr::V4(client)) => {
            arp::frame(request.sender, arp::REPLY, (mac, vip), (request.sender, client))
        }
        (IpAddr::V6(vip), IpAddr::V6(client)) if !client.is_unspecified() => {
            ndp::advertisement(request.sender, Some(client), mac, vip)
        }
        (vip, _) => broadcast(vip, mac),
    }
}

/// Builds a reply that names `owner`. Its Ethernet source is `mac`, so that switches do not learn the owner on the wrong port.
pub fn reply_for(request: &Request, owner: Mac, mac: Mac) -> Vec<u8> {
    let mut frame = reply(request, owner);
    frame[SOURCE_MAC_BYTES].copy_from_slice(&mac);
    frame
}
