//! Builds and parses ARP and neighbour discovery frames.

mod arp;
mod ndp;

use std::net::IpAddr;

pub use ndp::solicited_node_group;

use crate::Mac;

pub const ETHER_TYPE_ARP: u16 = 0x0806;
pub const ETHER_TYPE_IPV6: u16 = 0x86dd;
/// The destination of heartbeats: a locally administered multicast address, which other hosts' NICs ignore.
pub const HEARTBEAT_MAC: Mac = [0x03, 0x53, 0x4c, 0x55, 0x43, 0x45];

/// A received frame that concerns the election or an owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Message {
    Heartbeat { vip: IpAddr, sender: Mac },
    Request(Request),
}

/// An ARP request or a neighbour solicitation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Request {
    pub target: IpAddr,
    /// Unspecified in duplicate address detection.
    sender_address: IpAddr,
    sender: Mac,
}

pub fn parse(frame: &[u8]) -> Option<Message> {
    let (destination, rest) = frame.split_first_chunk::<6>()?;
    let (source, rest) = rest.split_first_chunk::<6>()?;
    let (ether_type, payload) = rest.split_first_chunk::<2>()?;
    let is_heartbeat = *destination == HEARTBEAT_MAC;
    let message = match u16::from_be_bytes(*ether_type) {
        ETHER_TYPE_ARP => arp::parse(payload, is_heartbeat)?,
        ETHER_TYPE_IPV6 => ndp::parse(payload, *source, is_heartbeat)?,
        _ => return None,
    };
    let (Message::Heartbeat { sender, .. } | Message::Request(Request { sender, .. })) = message;
    let is_unicast = sender[0] & 1 == 0;
    is_unicast.then_some(message)
}

pub fn heartbeat(vip: IpAddr, mac: Mac) -> Vec<u8> {
    match vip {
        // A node that holds the VIP would log a request from that address as a martian.
        IpAddr::V4(vip) => arp::frame(HEARTBEAT_MAC, arp::REPLY, (mac, vip), (mac, vip)),
        IpAddr::V6(vip) => ndp::advertisement(HEARTBEAT_MAC, None, mac, vip),
    }
}

/// Builds a gratuitous ARP request or an unsolicited advertisement, which overrides the neighbours' cache entries.
pub fn broadcast(address: IpAddr, mac: Mac) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => arp::frame([0xff; 6], arp::REQUEST, (mac, address), ([0; 6], address)),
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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    const MAC: Mac = [2, 0, 0, 0, 0, 1];

    fn vips() -> [IpAddr; 2] {
        ["192.0.2.10", "2001:db8::10"].map(|vip| vip.parse().expect("an address"))
    }

    #[test]
    fn a_heartbeat_is_recognized_and_a_broadcast_is_ignored() {
        for vip in vips() {
            assert_eq!(parse(&heartbeat(vip, MAC)), Some(Message::Heartbeat { vip, sender: MAC }));
            assert_eq!(parse(&broadcast(vip, MAC)), None);
            assert_eq!(parse(&heartbeat(vip, [0xff; 6])), None, "the sender is not unicast");
        }
    }

    #[test]
    fn a_routed_or_corrupt_advertisement_is_ignored() {
        let (hop_limit, target) = (21, 70);
        for position in [hop_limit, target] {
            let mut frame = heartbeat(vips()[1], MAC);
            frame[position] ^= 1;
            assert_eq!(parse(&frame), None, "byte {position}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 4096, ..ProptestConfig::default() })]

        #[test]
        fn damaged_frames_cause_no_panic(
            family in 0..2usize,
            edits in prop::collection::vec((0..100usize, any::<u8>()), 0..6),
            length in 0..120usize,
        ) {
            let mut frame = heartbeat(vips()[family], MAC);
            frame.resize(120, 0);
            edits.into_iter().for_each(|(position, byte)| frame[position] = byte);
            if let Some(Message::Request(request)) = parse(&frame[..length]) {
                reply(&request, MAC);
            }
        }
    }
}
