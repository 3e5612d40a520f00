//! Finds the health check to which a received frame belongs.

use std::net::IpAddr;

use etherparse::{NetSlice, SlicedPacket, TransportSlice};
use sluice_abi::{PROBE_ETHER_TYPE, ProbeKey};

use crate::socket::payload;
use crate::to_abi;

/// An IP packet for a health check. Its checksums are not verified, because virtual interfaces leave them incomplete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// A TCP or UDP packet from the VIP.
    FromVip(Vec<u8>),
    /// The check's own packet, which the backend's XDP program returned.
    Pong(Vec<u8>),
}

/// A TCP or UDP packet with the two sessions that it may belong to.
pub(crate) struct Incoming<'a> {
    pub packet: &'a [u8],
    pub as_reply: ProbeKey,
    pub as_pong: ProbeKey,
}

pub(crate) fn parse(frame: &[u8]) -> Option<Incoming<'_>> {
    let packet = payload(frame, PROBE_ETHER_TYPE)?;
    let sliced = SlicedPacket::from_ip(packet).ok()?;
    let (source, destination): (IpAddr, IpAddr) = match sliced.net? {
        NetSlice::Ipv4(ip) => (ip.header().source_addr().into(), ip.header().destination_addr().into()),
        NetSlice::Ipv6(ip) => (ip.header().source_addr().into(), ip.header().destination_addr().into()),
        _ => return None,
    };
    let (source_port, destination_port) = match sliced.transport? {
        TransportSlice::Tcp(tcp) => (tcp.source_port(), tcp.destination_port()),
        TransportSlice::Udp(udp) => (udp.source_port(), udp.destination_port()),
        _ => return None,
    };
    let as_reply = key(source, destination, destination_port);
    Some(Incoming { packet, as_reply, as_pong: key(destination, source, source_port) })
}

pub(crate) fn key(vip: IpAddr, local: IpAddr, port: u16) -> ProbeKey {
    ProbeKey { vip: to_abi(vip), local: to_abi(local), port: port.into() }
}

#[cfg(test)]
pub(crate) mod tests {
    use etherparse::PacketBuilder;
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::fragment::tests::seeded;

    pub fn frame(from: ([u8; 4], u16), to: ([u8; 4], u16)) -> Vec<u8> {
        let mut frame = [&[0; 12][..], &PROBE_ETHER_TYPE.to_be_bytes()].concat();
        PacketBuilder::ipv4(from.0, to.0, 64).udp(from.1, to.1).write(&mut frame, b"data").expect("a packet");
        frame
    }

    #[test]
    fn vlan_tags_and_padding_are_ignored() {
        let plain = frame(([203, 0, 113, 1], 53), ([192, 0, 2, 1], 61_500));
        let tagged = [&plain[..12], &[0x81, 0, 0, 7], &plain[12..], &[0; 14]].concat();
        let expected = key([203, 0, 113, 1].into(), [192, 0, 2, 1].into(), 61_500);
        assert_eq!(parse(&tagged).expect("a reply").as_reply, expected);
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn damaged_frames_never_panic(damage in vec((12..46usize, any::<u8>()), 0..6), cut in 0..90usize) {
            let mut frame = frame(([203, 0, 113, 1], 53), ([192, 0, 2, 1], 61_500));
            damage.into_iter().for_each(|(position, byte)| frame[position] = byte);
            frame.truncate(cut);
            parse(&frame);
        }
    }
}
