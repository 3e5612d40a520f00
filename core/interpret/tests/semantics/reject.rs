use sluice_frames::{icmp, patched};
use sluice_interpret::{Counted, Rejection, Stage, Verdict};
use sluice_policy::{Action, Filter, Match, Mode};

use crate::build::*;

const SYN: u8 = 0x02;
const RST: u8 = 0x04;
const ACK: u8 = 0x10;
const MORE_FRAGMENTS: u16 = 0x2000;

fn for_all(action: Action) -> Filter {
    filter("f", vec![rule("all", action, Match::default())])
}

/// Asserts that a filter which rejects everything drops the frame, and returns its answer.
fn answer(frame: &[u8]) -> Option<Rejection> {
    let world = world(vec![Filter { default_action: Action::Reject, ..for_all(Action::Reject) }]);
    let outcome = on_eth0(&world, frame);
    assert_eq!(outcome.verdict, Verdict::Drop, "{frame:02x?}");
    outcome.rejection
}

#[test]
fn tcp_gets_a_reset_and_other_protocols_an_error() {
    for flags in [SYN, ACK, SYN | ACK] {
        assert_eq!(answer(&V4::default().frame(6, &tcp(1, 2, flags))), Some(Rejection::Reset));
        assert_eq!(answer(&V6::default().frame(6, &tcp(1, 2, flags))), Some(Rejection::Reset));
    }
    for frame in [
        V4::default().frame(17, &udp(1, 2)),
        V6::default().frame(17, &udp(1, 2)),
        V4 { fragment: MORE_FRAGMENTS, ..V4::default() }.frame(17, &udp(1, 2)),
        V4::default().frame(1, &icmp(8, 0)),
        V6::default().frame(58, &icmp(128, 0)),
        V4::default().frame(47, &[0; 4]),
    ] {
        assert_eq!(answer(&frame), Some(Rejection::PortUnreachable), "{frame:02x?}");
    }
}

#[test]
fn errors_fragments_broken_packets_and_groups_get_no_answer() {
    let datagram = udp(1, 2);
    for frame in [
        V4::default().frame(6, &tcp(1, 2, RST)),
        V4::default().frame(1, &icmp(3, 3)),
        V6::default().frame(58, &icmp(1, 4)),
        V6::default().frame(58, &icmp(137, 0)),
        V4 { fragment: 100, ..V4::default() }.frame(17, &datagram),
        V4 { fragment: MORE_FRAGMENTS, ..V4::default() }.frame(6, &tcp(1, 2, SYN)),
        V4::default().frame(17, &datagram[..4]),
        V4 { source: "0.0.0.0", ..V4::default() }.frame(17, &datagram),
        V4 { source: "127.0.0.1", ..V4::default() }.frame(17, &datagram),
        V4 { destination: "255.255.255.255", ..V4::default() }.frame(17, &datagram),
        V6 { source: "::", ..V6::default() }.frame(17, &datagram),
        V6 { destination: "ff02::1", ..V6::default() }.frame(17, &datagram),
        patched(V4::default().frame(17, &datagram), 0, &[0xff; 6]),
        ethernet(0x8847, &[0; 46]),
    ] {
        assert_eq!(answer(&frame), None, "{frame:02x?}");
    }
}

#[test]
fn the_default_action_rejects_and_counts_a_drop() {
    let world = world(vec![Filter { default_action: Action::Reject, ..filter("f", Vec::new()) }]);
    let outcome = on_eth0(&world, &V4::default().frame(6, &tcp(1, 2, SYN)));
    assert_eq!((outcome.verdict, outcome.stage), (Verdict::Drop, Stage::Default));
    assert_eq!(outcome.rejection, Some(Rejection::Reset));
    assert_eq!(outcome.matched[0].counted, Counted::Drop);
}

#[test]
fn an_audited_reject_sends_nothing_even_if_a_later_filter_drops() {
    let audited =
        Filter { mode: Mode::Audit, priority: 1, object: object("audited"), ..for_all(Action::Reject) };
    let world = world(vec![audited, for_all(Action::Drop)]);
    let outcome = on_eth0(&world, &V4::default().frame(6, &tcp(1, 2, SYN)));
    assert_eq!((outcome.verdict, outcome.rejection), (Verdict::Drop, None));
    assert_eq!(outcome.audited.unwrap().policy.name, "audited");
}
