//! Tests backend selection and encapsulation for packets to a VIP.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use sluice_abi::{Counted, HopState, NO_TARGET, NextHop, Stage, Stat};
use sluice_balance::rings::{Flow, Rings, Vip, repair_all};
use sluice_datapath::test_run::XdpAction;
use sluice_policy::Tunnel;

use super::balancer_node::*;
use super::frames::*;
use super::{run, stage};

#[test]
fn an_ipv4_packet_leaves_in_a_tunnel_to_its_backend() {
    const NONE: &[(u16, u16)] = &[];
    const OF_HOP: &[(u16, u16)] = &[(0x8100, 100)];
    for (tags, tag, link) in [
        (NONE, 0, NONE),
        (NONE, 0x8100_0064, OF_HOP),
        (&[(0x8100, 7)][..], 0, NONE),
        (&[(0x8100, 7)][..], 0x8100_0064, OF_HOP),
        (&[(0x88a8, 7), (0x8100, 8)][..], 0x8100_0064, OF_HOP),
    ] {
        let node = Node::balancer(&plan(), NextHop { tag, ..hop() }, &[]);
        let inner = to_vip().packet(&tcp(4711, 80, SYN));
        let outcome = run(&node.loaded, &ethernet(tags, 0x0800, &inner));
        assert_eq!((outcome.verdict, stage(&outcome.trace)), (XdpAction::Tx, Stage::Balancer));

        let (ethernet_out, packet) = outcome.frame_out.split_at(14 + 4 * link.len());
        let (outer, carried) = packet.split_at(20);
        assert_eq!(ethernet_out[..12], [hop().destination_mac, hop().source_mac].concat());
        assert_eq!(
            ethernet_out[12..],
            ethernet(link, 0x0800, &[])[12..],
            "the next hop's VLAN replaces {tags:?}"
        );
        let backend = node.backend_of(outcome.trace.target).to_string();
        assert_eq!(outer[..2], [0x45, 0xb9], "DSCP and ECN are copied");
        assert_eq!(outer[2..4], (20 + inner.len() as u16).to_be_bytes());
        assert_eq!(outer[4..10], [0, 0, 0x40, 0, 64, 4]);
        assert_eq!(checksum(outer), 0);
        assert_eq!((&outer[12..16], &outer[16..]), (&address(BALANCER[0])[12..], &address(&backend)[12..]));
        assert_eq!((carried[8], checksum(&carried[..20])), (63, 0), "the checksum follows the TTL");
        assert_eq!((&carried[..8], &carried[12..]), (&inner[..8], &inner[12..]));
        assert_eq!(node.stat(Stat::Transmitted), 1);
        assert_eq!(node.counted(&format!("{VIP_V4}:80/TCP>{backend}"), Counted::Pass), 1);
    }
}

#[test]
fn either_family_travels_in_either_tunnel_and_comes_out_at_the_backend() {
    let cases = [Tunnel::Ipip, Tunnel::Gue]
        .into_iter()
        .flat_map(|tunnel| [(tunnel, BACKENDS[0]), (tunnel, BACKENDS[2])]);
    for (tunnel, backend) in cases {
        let mut balancer = balancer(&[(backend, 1)]);
        balancer.options.tunnel = tunnel;
        let plan = plan_of(&balancer);
        let (node, receiver) = (Node::balancer(&plan, hop(), &[]), Node::backend(&plan, &[backend]));
        for (frame, forwarded, protocol) in [
            (to_vip().frame(&tcp(4711, 80, SYN)), V4 { ttl: 63, ..to_vip() }.frame(&tcp(4711, 80, SYN)), 4),
            (
                to_vip_v6().frame(&tcp(4711, 80, SYN)),
                V6 { hop_limit: 63, ..to_vip_v6() }.frame(&tcp(4711, 80, SYN)),
                41,
            ),
        ] {
            let sent = run(&node.loaded, &frame).frame_out;
            let outer = etherparse::SlicedPacket::from_ethernet(&sent).expect("a valid outer packet");
            let payload = outer.ip_payload().expect("an IP packet");
            if let Some(etherparse::TransportSlice::Udp(udp)) = &outer.transport {
                assert_eq!(
                    (tunnel, udp.destination_port(), udp.payload()),
                    (Tunnel::Gue, 6080, &forwarded[14..])
                );
                assert!(udp.source_port() >= 0xc000);
            } else {
                assert_eq!(
                    (tunnel, payload.ip_number.0, payload.payload),
                    (Tunnel::Ipip, protocol, &forwarded[14..])
                );
            }
            let received = run(&receiver.loaded, &sent);
            assert_eq!(
                (received.verdict, &received.frame_out[12..]),
                (XdpAction::Pass, &forwarded[12..]),
                "{tunnel:?} {backend}"
            );
        }
    }
}

/// Nodes of different releases must choose the same slot, so the hash has a copy in user space.
#[test]
fn backend_selection_matches_the_userspace_ring() {
    for client_affinity in [false, true] {
        let mut balancer = balancer(&[(BACKENDS[0], 3), (BACKENDS[1], 1)]);
        balancer.options.client_affinity = client_affinity;
        let node = Node::balancer(&plan_of(&balancer), hop(), &[]);
        let rings = repair_all(&Rings::new(), &balancer, &BTreeSet::new());
        let ring = &rings[&Vip { address: ip(VIP_V4), port: 8000, protocol: 6 }];
        let mut chosen = BTreeSet::new();
        for (source_port, destination_port) in (1024..1224).zip((8000..8100).cycle()) {
            let backend = node.backend_of(
                run(&node.loaded, &to_vip().frame(&tcp(source_port, destination_port, ACK))).trace.target,
            );
            let flow = Flow {
                source: ip(V4.source),
                source_port,
                destination: ip(VIP_V4),
                destination_port,
                protocol: 6,
            };
            assert_eq!(
                Some(backend),
                ring.backend(&if client_affinity { flow.with_client_affinity() } else { flow })
            );
            chosen.insert(backend);
        }
        assert_eq!(chosen.len(), if client_affinity { 1 } else { 2 });
    }
}

#[test]
fn icmp_errors_and_fragments_reach_the_backend_of_their_flow() {
    let node = Node::balancer(&plan(), hop(), &[]);
    let target = |frame: &[u8]| {
        let outcome = run(&node.loaded, frame);
        assert_eq!(outcome.verdict, XdpAction::Tx);
        outcome.trace.target
    };
    for client in 1024..1088 {
        let answer = V4 { source: VIP_V4, destination: V4.source, ..V4 }.packet(&tcp(80, client, ACK));
        let error =
            V4 { source: "192.0.2.99", protocol: 1, ..to_vip() }.frame(&[icmp(3, 4), answer].concat());
        assert_eq!(target(&error), target(&to_vip().frame(&tcp(client, 80, ACK))), "from {client}");

        let datagram = |fragment, payload: &[u8]| V4 { protocol: 17, fragment, ..to_vip() }.frame(payload);
        let whole = target(&datagram(0, &udp(client, 53, &[0; 8])));
        assert_eq!(
            [target(&datagram(MORE_FRAGMENTS, &udp(client, 53, &[0; 8]))), target(&datagram(2, &[0xff; 16]))],
            [whole; 2]
        );
    }
    let datagram = |offset, payload: &[u8]| {
        V6 { next: 44, ..to_vip_v6() }.frame(&fragment(17, offset, offset == 0, payload))
    };
    assert_eq!(
        run(&node.loaded, &datagram(2, &[0; 16])).verdict,
        XdpAction::Drop,
        "its first fragment is unknown"
    );
    assert_eq!(target(&datagram(0, &udp(4711, 53, &[0; 8]))), target(&datagram(2, &[0; 16])));
}

#[test]
fn a_thousand_fragmented_datagrams_are_tracked_at_once() {
    let node = Node::balancer(&plan(), hop(), &[]);
    for (fragment, payload) in [(MORE_FRAGMENTS, udp(4711, 53, &[0; 8])), (2, vec![0xff; 16])] {
        let frame = V4 { protocol: 17, fragment, ..to_vip() }.frame(&payload);
        for id in 0..1000u16 {
            let frame = [&frame[..18], &id.to_be_bytes(), &frame[20..]].concat();
            assert_eq!(run(&node.loaded, &frame).verdict, XdpAction::Tx, "datagram {id}");
        }
    }
}

#[test]
fn a_vip_offers_its_listed_ports_only() {
    let unlisted = [
        to_vip().frame(&tcp(1, 22, SYN)),
        to_vip().frame(&tcp(1, 7999, SYN)),
        to_vip().frame(&tcp(1, 8100, SYN)),
        V4 { protocol: 17, ..to_vip() }.frame(&udp(1, 80, b"")),
        V4 { protocol: 47, ..to_vip() }.frame(&[0; 8]),
        V4 { excess: 1, ..to_vip() }.frame(&tcp(1, 80, SYN)),
    ];
    for node in [Node::balancer(&plan(), hop(), &[]), Node::backend(&plan(), &[BACKENDS[0]])] {
        for frame in &unlisted {
            let outcome = run(&node.loaded, frame);
            assert_eq!(
                (outcome.verdict, stage(&outcome.trace)),
                (XdpAction::Drop, Stage::Balancer),
                "{frame:02x?}"
            );
        }
        assert_eq!(node.counted(VIP_V4, Counted::Drop), unlisted.len() as u64);
        for frame in [
            V4.frame(&tcp(1, 80, SYN)),
            V6 { destination: "::ffff:203.0.113.10", ..V6 }.frame(&tcp(1, 80, SYN)),
        ] {
            let outcome = run(&node.loaded, &frame);
            assert_eq!(
                (outcome.verdict, stage(&outcome.trace), outcome.frame_out),
                (XdpAction::Pass, Stage::None, frame)
            );
        }
    }
    let unconcerned = Node::backend(&plan(), &[]);
    assert_eq!(run(&unconcerned.loaded, &unlisted[0]).verdict, XdpAction::Pass);
}

#[test]
fn an_undeliverable_packet_is_dropped_and_counted() {
    let frame = to_vip().frame(&tcp(1, 80, SYN));
    let expect = |node: &Node, frame: &[u8], stat| {
        let outcome = run(&node.loaded, frame);
        assert_eq!((outcome.verdict, stage(&outcome.trace)), (XdpAction::Drop, Stage::Balancer), "{stat:?}");
        assert_eq!((node.stat(stat), node.stat(Stat::Transmitted)), (1, 0), "{stat:?}");
        assert_eq!(outcome.frame_out, frame, "{stat:?}");
        outcome.trace.target
    };
    let empty = Node::balancer(&plan_of(&balancer(&[(BACKENDS[0], 0)])), hop(), &[]);
    assert_eq!(expect(&empty, &frame, Stat::NoBackend), NO_TARGET);
    assert_eq!(empty.counted(&format!("{}/TCP", SocketAddr::new(ip(VIP_V4), 80)), Counted::Drop), 1);

    let unresolved = Node::balancer(&plan(), NextHop { state: HopState::Unresolved as u8, ..hop() }, &[]);
    let backend = unresolved.backend_of(expect(&unresolved, &frame, Stat::NoNextHop));
    assert_eq!(unresolved.counted(&format!("{VIP_V4}:80/TCP>{backend}"), Counted::Drop), 1);

    let last_hop = V4 { ttl: 1, ..to_vip() }.frame(&tcp(1, 80, SYN));
    expect(&Node::balancer(&plan(), hop(), &[]), &last_hop, Stat::HopLimitExceeded);
}

#[test]
fn a_backend_on_this_node_gets_the_packet_unchanged() {
    let node = Node::balancer(&plan(), hop(), &BACKENDS);
    let frame = to_vip().frame(&tcp(1, 80, SYN));
    let outcome = run(&node.loaded, &frame);
    assert_eq!(
        (outcome.verdict, stage(&outcome.trace), outcome.frame_out),
        (XdpAction::Pass, Stage::Balancer, frame)
    );
}

#[test]
fn every_one_of_64_port_ranges_is_found() {
    for count in [2, 5, 33, 64] {
        let mut balancer = balancer(&[(BACKENDS[0], 1)]);
        let range = |first| sluice_policy::VipPort {
            name: format!("p{first}"),
            protocol: 6,
            port: first,
            end_port: Some(first + 1),
        };
        balancer.ports = (1..=count).rev().map(|number| range(3 * number)).collect();
        let node = Node::balancer(&plan_of(&balancer), hop(), &[]);
        for port in 0..200 {
            let is_listed = (3..3 * count + 2).contains(&port) && port % 3 != 2;
            assert_eq!(
                run(&node.loaded, &to_vip().frame(&tcp(1, port, SYN))).verdict == XdpAction::Tx,
                is_listed,
                "{port} of {count}"
            );
        }
    }
}

#[test]
fn a_ring_of_4096_backends_uses_all_of_them() {
    let addresses: Vec<String> =
        (0..4096).map(|number| format!("10.1.{}.{}", number / 256, number % 256)).collect();
    let mut balancer = balancer(&addresses.iter().map(|address| (address.as_str(), 1)).collect::<Vec<_>>());
    (balancer.slots, balancer.addresses) = (65_536, vec![ip(VIP_V4)]);
    let node = Node::balancer(&plan_of(&balancer), hop(), &[]);
    let targets: BTreeSet<u32> = (1..=u16::MAX)
        .map(|port| run(&node.loaded, &to_vip().frame(&tcp(port, 80, SYN))).trace.target)
        .collect();
    assert_eq!(targets.len(), 4096);
}
