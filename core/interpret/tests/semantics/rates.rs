use std::time::Duration;

use sluice_interpret::{Counted, Limits, NodeContext, Verdict, evaluate, evaluate_at};
use sluice_policy::*;

use crate::build::*;

/// Length of the test frame in bytes.
const FRAME: u64 = 46;

fn limited(rate: Rate, burst: u64, per: LimitKey) -> Rule {
    rule("limit", Action::RateLimit(RateLimit { rate, burst, per, ban_seconds: None }), Match::default())
}

fn packets(per_second: u64, burst: u64, per: LimitKey) -> NodeContext {
    world(vec![filter("f", vec![limited(Rate::PacketsPerSecond(per_second), burst, per)])])
}

fn from(source: &'static str) -> Vec<u8> {
    V4 { source, ..V4::default() }.frame(17, &udp(1, 2))
}

/// Sends `count` packets at intervals of `gap`, and returns the number that pass.
fn passed(world: &NodeContext, limits: &mut Limits, frame: &[u8], count: u32, gap: Duration) -> u32 {
    let verdicts = (0..count).map(|number| evaluate_at(world, "eth0", frame, gap * number, limits).verdict);
    verdicts.filter(|verdict| *verdict == Verdict::Pass).count() as u32
}

const AT_ONCE: Duration = Duration::ZERO;

#[test]
fn limit_allows_the_burst_and_then_the_rate() {
    let world = packets(10, 5, LimitKey::Rule);
    let frame = from("192.0.2.1");
    assert_eq!(passed(&world, &mut Limits::default(), &frame, 100, AT_ONCE), 5);
    // At 100 packets per second for ten seconds, the burst and the refilled tokens pass.
    assert_eq!(passed(&world, &mut Limits::default(), &frame, 1000, Duration::from_millis(10)), 5 + 99);
    assert_eq!(
        passed(&world, &mut Limits::default(), &frame, 50, Duration::from_millis(100)),
        50,
        "at the rate"
    );
}

#[test]
fn byte_rate_counts_the_frame_length() {
    let frame = from("192.0.2.1");
    assert_eq!(frame.len() as u64, FRAME);
    let world = world(vec![filter("f", vec![limited(Rate::BytesPerSecond(1), 3 * FRAME, LimitKey::Rule)])]);
    assert_eq!(passed(&world, &mut Limits::default(), &frame, 9, AT_ONCE), 3);
}

#[test]
fn at_the_tc_hooks_a_packet_longer_than_the_burst_passes_at_the_rate() {
    let frame = from("192.0.2.1");
    let limit = limited(Rate::BytesPerSecond(FRAME), FRAME / 2, LimitKey::Rule);
    for (hook, expected) in [(Hook::Xdp, 0), (Hook::TcIngress, 10), (Hook::TcEgress, 10)] {
        let filter = Filter { hook, ..filter("f", vec![limit.clone()]) };
        let world = NodeContext { hook, ..world(vec![filter]) };
        let passed = passed(&world, &mut Limits::default(), &frame, 100, Duration::from_millis(100));
        assert_eq!(passed, expected, "{hook:?}");
    }
}

#[test]
fn each_key_has_its_own_rate() {
    let [a, b, c] = ["192.0.2.1", "192.0.2.200", "192.0.3.1"].map(from);
    let v6 = V6 { source: "2001:db8::1", ..V6::default() }.frame(17, &udp(1, 2));
    let near = V6 { source: "2001:db8:0:ff::1", ..V6::default() }.frame(17, &udp(1, 2));
    let same_network = V6 { source: "2001:db8::8000:0:0:2", ..V6::default() }.frame(17, &udp(1, 2));
    let mut mac = a.clone();
    mac[6] ^= 4;
    let prefix = LimitKey::SourcePrefix { v4: 24, v6: 56 };
    let cases: [(LimitKey, &[&[u8]], u32); 10] = [
        (LimitKey::Rule, &[&a, &c, &v6], 1),
        (LimitKey::Source, &[&a, &b, &c, &a], 3),
        (LimitKey::Source, &[&a, &v6, &near], 3),
        (LimitKey::Source, &[&v6, &same_network], 1),
        (LimitKey::SourcePrefix { v4: 32, v6: 128 }, &[&v6, &same_network], 2),
        (prefix, &[&a, &b, &c], 2),
        (prefix, &[&v6, &near, &a], 2),
        (LimitKey::Destination, &[&a, &b, &c, &v6], 2),
        (LimitKey::SourceMac, &[&a, &b, &mac], 2),
        (LimitKey::Source, &[&ethernet(0x88b5, b"one"), &ethernet(0x88b6, b"two")], 1),
    ];
    for (per, frames, expected) in cases {
        let (world, mut limits) = (packets(1, 1, per), Limits::default());
        let passed: u32 = frames.iter().map(|frame| passed(&world, &mut limits, frame, 1, AT_ONCE)).sum();
        assert_eq!(passed, expected, "{per:?}");
    }
}

#[test]
fn excess_packets_are_dropped_and_others_continue() {
    let rules = vec![
        limited(Rate::PacketsPerSecond(1), 1, LimitKey::Rule),
        rule("then", Action::Pass, Match::default()),
    ];
    let world = world(vec![filter("f", rules)]);
    let (frame, mut limits) = (from("192.0.2.1"), Limits::default());
    let seen = |limits: &mut Limits| {
        let outcome = evaluate_at(&world, "eth0", &frame, AT_ONCE, limits);
        let matched = outcome.matched.iter().map(|matched| (matched.entry.name, matched.counted));
        (outcome.verdict, outcome.rule, matched.collect::<Vec<_>>())
    };
    let within = vec![("limit", Counted::Continue), ("then", Counted::Pass)];
    assert_eq!(seen(&mut limits), (Verdict::Pass, Some("then"), within));
    assert_eq!(seen(&mut limits), (Verdict::Drop, Some("limit"), vec![("limit", Counted::Drop)]));
    // `evaluate` has no state, so the packet is within all rate limits.
    assert_eq!(evaluate(&world, "eth0", &frame).rule, Some("then"));
}

#[test]
fn audit_mode_records_excess_packets_without_dropping() {
    let limit = limited(Rate::PacketsPerSecond(1), 1, LimitKey::Rule);
    let rule_in_audit = filter("f", vec![Rule { mode: Mode::Audit, ..limit.clone() }]);
    let filter_in_audit = Filter { mode: Mode::Audit, ..filter("f", vec![limit]) };
    for filter in [rule_in_audit, filter_in_audit] {
        let (world, mut limits) = (world(vec![filter]), Limits::default());
        let found = [(); 2].map(|()| {
            let outcome = evaluate_at(&world, "eth0", &from("192.0.2.1"), AT_ONCE, &mut limits);
            (outcome.verdict, outcome.matched[0].counted, outcome.audited.map(|audited| audited.name))
        });
        let expected =
            [(Verdict::Pass, Counted::Continue, None), (Verdict::Pass, Counted::Audited, Some("limit"))];
        assert_eq!(found, expected);
    }
}
