//! The packets that the balancer answers itself, or hands to the agent.

use etherparse::{
    Icmpv4Type, Icmpv6Type, NetSlice, SlicedPacket, TransportSlice, icmpv4::DestUnreachableHeader,
};
use sluice_abi::{Counted, Diverted, FRAGMENT_ETHER_TYPE, NextHop, Stat};
use sluice_datapath::test_run::XdpAction;

use super::balancer_node::*;
use super::frames::*;
use super::run;

const DONT_FRAGMENT: u16 = 0x4000;

/// Checks that the frame goes back from the VIP to the client with correct checksums, and returns its ICMP message.
fn reply(frame: &[u8]) -> TransportSlice<'_> {
    assert_eq!(frame[..12], [SOURCE_MAC, DESTINATION_MAC].concat());
    let packet = SlicedPacket::from_ethernet(frame).expect("a valid packet");
    match (packet.net.expect("IP"), packet.transport.clone().expect("ICMP")) {
        (NetSlice::Ipv4(ip), TransportSlice::Icmpv4(icmp)) => {
            let header = ip.header();
            assert_eq!(
                [header.source_addr().to_string(), header.destination_addr().to_string()],
                [VIP_V4, V4.source]
            );
            assert_eq!((header.ttl(), checksum(header.slice()), checksum(icmp.slice())), (64, 0, 0));
        }
        (NetSlice::Ipv6(ip), TransportSlice::Icmpv6(icmp)) => {
            let header = ip.header();
            assert_eq!(
                [header.source_addr().to_string(), header.destination_addr().to_string()],
                [VIP_V6, V6.source]
            );
            assert!(icmp.is_checksum_valid(header.source(), header.destination()));
        }
        other => panic!("{other:?}"),
    }
    packet.transport.expect("ICMP")
}

#[test]
fn ping_is_answered() {
    let node = Node::balancer(&plan(), hop(), &[]);
    let echo = etherparse::IcmpEchoHeader { id: 7, seq: 9 };
    let v4 = etherparse::Icmpv4Header::with_checksum(Icmpv4Type::EchoRequest(echo), b"data");
    let outcome = run(
        &node.loaded,
        &V4 { protocol: 1, ttl: 1, ..to_vip() }.frame(&[&v4.to_bytes()[..], b"data"].concat()),
    );
    let TransportSlice::Icmpv4(icmp) = reply(&outcome.frame_out) else { panic!("not ICMP") };
    assert_eq!(
        (outcome.verdict, icmp.icmp_type(), icmp.payload()),
        (XdpAction::Tx, Icmpv4Type::EchoReply(echo), &b"data"[..])
    );
    assert_eq!(node.counted(VIP_V4, Counted::Pass), 1);

    let v6 = etherparse::Icmpv6Header::with_checksum(
        Icmpv6Type::EchoRequest(echo),
        address(V6.source),
        address(VIP_V6),
        b"data",
    );
    let outcome = run(
        &node.loaded,
        &V6 { next: 58, ..to_vip_v6() }.frame(&[&v6.expect("a header").to_bytes()[..], b"data"].concat()),
    );
    let TransportSlice::Icmpv6(icmp) = reply(&outcome.frame_out) else { panic!("not ICMPv6") };
    assert_eq!((outcome.verdict, icmp.icmp_type()), (XdpAction::Tx, Icmpv6Type::EchoReply(echo)));
}

fn segment(bytes: usize) -> Vec<u8> {
    let mut segment = tcp(4711, 80, ACK);
    segment.extend((segment.len()..bytes).map(|byte| byte as u8));
    segment
}

#[test]
fn the_sender_of_an_oversize_packet_learns_the_size_that_fits() {
    let node = Node::balancer(&plan(), hop(), &[]);
    let v4 = |bytes: usize| V4 { fragment: DONT_FRAGMENT, ..to_vip() }.packet(&segment(bytes - 20));
    for tags in [&[][..], &[(0x8100, 7)]] {
        let outcome = run(&node.loaded, &ethernet(tags, 0x0800, &v4(1481)));
        let TransportSlice::Icmpv4(icmp) = reply(&outcome.frame_out) else { panic!("not ICMP") };
        let expected = Icmpv4Type::DestinationUnreachable(DestUnreachableHeader::FragmentationNeeded {
            next_hop_mtu: 1480,
        });
        assert_eq!(
            (outcome.verdict, icmp.icmp_type(), icmp.payload()),
            (XdpAction::Tx, expected, &v4(1481)[..128])
        );
        assert_eq!(outcome.frame_out.len(), 14 + 4 * tags.len() + 20 + 8 + 128);
    }
    assert_eq!(
        (node.stat(Stat::Oversize), node.counted(&format!("{VIP_V4}:80/TCP"), Counted::Oversize)),
        (2, 2)
    );
    assert_eq!(run(&node.loaded, &ethernet(&[], 0x0800, &v4(1480))).frame_out.len(), 14 + 1500);

    let outcome = run(&node.loaded, &to_vip_v6().frame(&segment(1421)));
    let TransportSlice::Icmpv6(icmp) = reply(&outcome.frame_out) else { panic!("not ICMPv6") };
    assert_eq!(icmp.icmp_type(), Icmpv6Type::PacketTooBig { mtu: 1460 });
    assert_eq!(run(&node.loaded, &to_vip_v6().frame(&segment(1420))).frame_out.len(), 14 + 1500);
}

#[test]
fn an_oversize_packet_that_may_be_fragmented_goes_to_the_agent() {
    let node = Node::balancer(&plan(), NextHop { mtu: 1400, ..hop() }, &[]);
    let packet = to_vip().packet(&segment(1480));
    let outcome = run(&node.loaded, &ethernet(&[(0x8100, 7)], 0x0800, &packet));
    let (header, carried) = outcome.frame_out[14..].split_at(size_of::<Diverted>());
    assert_eq!((outcome.verdict, carried), (XdpAction::Pass, &packet[..]));
    assert_eq!(outcome.frame_out[..14], ethernet(&[], FRAGMENT_ETHER_TYPE, &[])[..14]);
    let Diverted { target, .. } = bytemuck::pod_read_unaligned(header);
    assert_eq!(
        (target.address, target.hop.mtu),
        (address(&node.backend_of(outcome.trace.target).to_string()), 1400)
    );
    assert_eq!(node.stat(Stat::Oversize), 0);
}

#[test]
fn a_small_last_fragment_does_not_overtake_a_first_one_that_went_to_the_agent() {
    let node = Node::balancer(&plan(), NextHop { mtu: 1400, ..hop() }, &[]);
    for (id, size, expected) in [(1u16, 1472, XdpAction::Pass), (2, 1000, XdpAction::Tx)] {
        for (fragment, payload) in
            [(0x2000, udp(4711, 53, &vec![0; size])), (size as u16 / 8 + 1, vec![0; 52])]
        {
            let frame = V4 { protocol: 17, fragment, ..to_vip() }.frame(&payload);
            let frame = [&frame[..18], &id.to_be_bytes(), &frame[20..]].concat();
            assert_eq!(run(&node.loaded, &frame).verdict, expected, "{size} {fragment}");
        }
    }
}
