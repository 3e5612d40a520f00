//! Tests decapsulation on a backend.

use sluice_abi::{EntryAction, Stage, Stat, dimension::*};
use sluice_datapath::load::Loaded;
use sluice_datapath::test_run::XdpAction;
use sluice_plan::NodePlan;

use super::balancer_node::{self, BACKENDS, Node, VIP_V4 as VIP, VIP_V6, hop, plan};
use super::frames::*;
use super::tables::Tables;
use super::{run, stage};

const BALANCER: &str = balancer_node::BALANCER[0];
const BALANCER_V6: &str = balancer_node::BALANCER[1];
const BACKEND: &str = BACKENDS[0];
const BACKEND_V6: &str = BACKENDS[2];

/// A backend with one filter, which drops port 22 and passes the rest by an entry.
fn backend() -> Loaded {
    let filtering = Tables::new(&[(EntryAction::Drop, 0), (EntryAction::Pass, 0)])
        .searched(DESTINATION_PORT, &[(0, &[1]), (22, &[0, 1]), (23, &[1])], &[1], &[1])
        .plan();
    Node::backend(&NodePlan { filters: filtering.filters, ..plan() }, &[BACKEND, BACKEND_V6]).loaded
}

fn outer() -> V4 {
    V4 { source: BALANCER, destination: BACKEND, protocol: 4, ..V4 }
}

fn inner() -> V4 {
    V4 { destination: VIP, ..V4 }
}

#[test]
fn the_inner_packet_is_decapsulated_and_filtered() {
    let backend = backend();
    for tags in [&[][..], &[(0x8100, 7)], &[(0x88a8, 7), (0x8100, 8)]] {
        for options in [0, 8] {
            let packet = inner().packet(&tcp(4711, 80, ACK));
            let frame = ethernet(tags, 0x0800, &V4 { options, ..outer() }.packet(&packet));
            let outcome = run(&backend, &frame);
            assert_eq!((outcome.verdict, outcome.trace.entry), (XdpAction::Pass, 1));
            assert_eq!(outcome.frame_out, ethernet(tags, 0x0800, &packet));
        }
    }
    let v6 = V6 { destination: VIP_V6, ..V6 }.packet(&tcp(4711, 80, ACK));
    let tunnel = V6 { source: BALANCER_V6, destination: BACKEND_V6, next: 41, ..V6 };
    assert_eq!(run(&backend, &tunnel.frame(&v6)).frame_out, ethernet(&[], 0x86dd, &v6));
    let refused = run(&backend, &outer().frame(&inner().packet(&tcp(4711, 22, SYN))));
    assert_eq!(
        (refused.verdict, stage(&refused.trace), refused.trace.entry),
        (XdpAction::Drop, Stage::Filter, 0)
    );
    assert_eq!(backend.staged_stat(Stat::Decapsulated).expect("a statistic"), 8);
    assert_eq!(backend.staged_stat(Stat::DecapRefused).expect("a statistic"), 0);
}

#[test]
fn other_tunnels_are_not_decapsulated() {
    let backend = backend();
    let packet = inner().packet(&tcp(4711, 22, SYN));
    let cases = [
        ("another balancer", V4 { source: "10.0.0.101", ..outer() }.frame(&packet), 1),
        ("another backend", V4 { destination: "10.0.0.2", ..outer() }.frame(&packet), 0),
        ("another VIP", outer().frame(&V4 { destination: "203.0.113.11", ..V4 }.packet(&tcp(1, 22, SYN))), 0),
        ("a fragment", V4 { fragment: MORE_FRAGMENTS, ..outer() }.frame(&packet), 0),
        ("IPv4 labelled as IPv6", V4 { protocol: 41, ..outer() }.frame(&packet), 0),
        ("half an inner header", outer().frame(&packet[..19]), 0),
        ("IPv6 labelled as IPv4", outer().frame(&V6.packet(&tcp(1, 22, SYN))), 0),
    ];
    for (name, frame, refused) in cases {
        let before = backend.staged_stat(Stat::DecapRefused).expect("a statistic");
        let outcome = run(&backend, &frame);
        assert_eq!((outcome.verdict, outcome.trace.entry), (XdpAction::Pass, 1), "{name}");
        assert_eq!(outcome.frame_out, frame, "{name}");
        let after = backend.staged_stat(Stat::DecapRefused).expect("a statistic");
        assert_eq!(after - before, refused, "{name}");
    }
    assert_eq!(backend.staged_stat(Stat::Decapsulated).expect("a statistic"), 0);
}

#[test]
fn ecn_congestion_marks_propagate_to_the_inner_packet() {
    let backend = backend();
    // (outer ECN, inner ECN, ECN that comes out): RFC 6040, figure 4.
    for (outside, inside, out) in [(0, 2, 2), (2, 2, 2), (3, 2, 3), (3, 1, 3), (3, 3, 3), (3, 0, 0)] {
        let frame = V4 { class: outside, ..outer() }
            .frame(&V4 { class: 0xb8 | inside, ..inner() }.packet(&tcp(1, 80, ACK)));
        let packet = &run(&backend, &frame).frame_out[14..];
        assert_eq!(
            (packet[1], checksum(&packet[..20])),
            (0xb8 | out, 0),
            "{outside} outside, {inside} inside"
        );
        let inner = V6 { destination: VIP_V6, class: 0xb8 | inside, ..V6 }.packet(&tcp(1, 80, ACK));
        let tunnel = V6 { source: BALANCER_V6, destination: BACKEND_V6, next: 41, class: outside, ..V6 };
        let packet = &run(&backend, &tunnel.frame(&inner)).frame_out[14..];
        assert_eq!((packet[0] << 4) | packet[1] >> 4, 0xb8 | out, "{outside} outside, {inside} inside, IPv6");
    }
}

#[test]
fn a_decapsulated_packet_is_not_balanced_again() {
    let Node { loaded, .. } = Node::balancer(&plan(), hop(), &[BACKEND]);
    let mut packets = (1..100).map(|port| inner().packet(&tcp(port, 80, SYN)));
    let is_forwarded =
        |packet: &Vec<u8>| run(&loaded, &ethernet(&[], 0x0800, packet)).verdict == XdpAction::Tx;
    let packet = packets.find(is_forwarded).expect("a flow of the other backend");
    let outcome = run(&loaded, &outer().frame(&packet));
    assert_eq!((outcome.verdict, outcome.frame_out), (XdpAction::Pass, ethernet(&[], 0x0800, &packet)));
}
