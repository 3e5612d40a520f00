use std::net::IpAddr;

use sluice_interpret::{AtVip, Limits, NodeContext, Service, Stage, Verdict, evaluate_at};
use sluice_policy::{Action, Backend, Balancer, Match, Mode, VipPort};

use crate::build::*;

const FOUR: &str = "203.0.113.10";
const SIX: &str = "2001:db8::10";

fn backend(address: &str, weight: u16) -> Backend {
    Backend { address: address.parse().unwrap(), weight }
}

fn node() -> NodeContext {
    let balancer = Balancer {
        object: object("web"),
        created: 0,
        nodes: Default::default(),
        interfaces: eth0(),
        addresses: vec![FOUR.parse().unwrap(), SIX.parse().unwrap()],
        ports: vec![VipPort { name: "http".into(), protocol: 6, port: 80, end_port: None }],
        backends: vec![
            backend("10.0.0.1", 1),
            backend("10.0.0.2", 0),
            backend("10.0.0.3", 5),
            backend("fd00::1", 1),
        ],
        slots: 256,
        health_check: None,
        options: Default::default(),
    };
    NodeContext { services: vec![Service::all_healthy(balancer)], ..NodeContext::default() }
}

fn to_vip(port: u16) -> Vec<u8> {
    V4 { destination: FOUR, ..V4::default() }.frame(6, &tcp(40000, port, 2))
}

fn addresses(texts: &[&str]) -> Vec<IpAddr> {
    texts.iter().map(|text| text.parse().unwrap()).collect()
}

#[test]
fn a_vip_goes_to_backends_of_its_family_that_have_weight() {
    let world = node();
    let outcome = on_eth0(&world, &to_vip(80));
    assert_eq!((outcome.verdict, outcome.stage), (Verdict::Tx, Stage::LoadBalancer));
    assert_eq!(outcome.policy.unwrap().name, "web");
    assert_eq!(outcome.backends, addresses(&["10.0.0.1", "10.0.0.3"]));
    let six = V6 { destination: SIX, ..V6::default() }.frame(6, &tcp(40000, 80, 2));
    assert_eq!(on_eth0(&world, &six).backends, addresses(&["fd00::1"]));
}

#[test]
fn unlisted_ports_are_dropped_and_other_addresses_are_untouched() {
    let world = node();
    let mut too_long = to_vip(80);
    too_long[17] += 1;
    for (frame, at_vip) in [
        (to_vip(81), AtVip::UnlistedPort),
        (V4 { destination: FOUR, ..V4::default() }.frame(17, &udp(40000, 80)), AtVip::UnlistedPort),
        (V4 { destination: FOUR, fragment: 99, ..V4::default() }.frame(6, &tcp(40000, 80, 2)), AtVip::NoFlow),
        (too_long, AtVip::NoFlow),
    ] {
        let outcome = on_eth0(&world, &frame);
        assert_eq!((outcome.verdict, outcome.at_vip), (Verdict::Drop, Some(at_vip)));
    }
    let outcome = on_eth0(&world, &V4::default().frame(6, &tcp(40000, 80, 2)));
    assert_eq!((outcome.verdict, outcome.stage, outcome.policy), (Verdict::Pass, Stage::Default, None));
}

#[test]
fn a_port_range_includes_both_ends() {
    let mut world = node();
    world.services[0].balancer.ports[0].end_port = Some(90);
    let verdicts = [79, 80, 90, 91].map(|port| on_eth0(&world, &to_vip(port)).verdict);
    assert_eq!(verdicts, [Verdict::Drop, Verdict::Tx, Verdict::Tx, Verdict::Drop]);
}

#[test]
fn icmp_errors_follow_the_quoted_connection() {
    let world = node();
    let error = |icmp_type, source, port| {
        let answer = V4 { source, destination: "192.0.2.1", ..V4::default() }.frame(6, &tcp(port, 40000, 16));
        let quoting = [&[icmp_type, 4, 0, 0, 0, 0, 5, 0], &answer[14..]].concat();
        on_eth0(&world, &V4 { source: "192.0.2.99", destination: FOUR, ..V4::default() }.frame(1, &quoting))
    };
    let told = error(3, FOUR, 80);
    assert_eq!((told.verdict, told.backends), (Verdict::Tx, addresses(&["10.0.0.1", "10.0.0.3"])));
    assert_eq!(error(3, FOUR, 81).at_vip, Some(AtVip::UnlistedPort));
    assert_eq!(error(3, "198.51.100.1", 80).at_vip, Some(AtVip::NoFlow));
}

#[test]
fn ping_is_answered() {
    let world = node();
    let outcome =
        on_eth0(&world, &V4 { destination: FOUR, ..V4::default() }.frame(1, &[8, 0, 0, 0, 0, 1, 0, 1]));
    assert_eq!((outcome.verdict, outcome.at_vip), (Verdict::Tx, Some(AtVip::Ping)));
}

#[test]
fn later_fragments_follow_the_first() {
    let (world, mut limits) = (node(), Limits::default());
    let mut send = |fragment| {
        let frame = V4 { destination: FOUR, fragment, ..V4::default() }.frame(6, &tcp(40000, 80, 2));
        let outcome = evaluate_at(&world, "eth0", &frame, Default::default(), &mut limits);
        (outcome.verdict, outcome.at_vip)
    };
    assert_eq!(send(99), (Verdict::Drop, Some(AtVip::NoFlow)));
    let first = send(0x2000);
    assert_eq!((first.0, send(99)), (Verdict::Tx, first));
}

#[test]
fn a_packet_at_its_last_hop_enters_no_tunnel() {
    let world = node();
    for (ttl, verdict) in [(0, Verdict::Drop), (1, Verdict::Drop), (2, Verdict::Tx)] {
        let frame = V4 { destination: FOUR, ttl, ..V4::default() }.frame(6, &tcp(40000, 80, 2));
        let outcome = on_eth0(&world, &frame);
        assert_eq!((outcome.verdict, outcome.stage), (verdict, Stage::LoadBalancer), "TTL {ttl}");
    }
}

#[test]
fn without_a_healthy_backend_the_packet_is_dropped() {
    let mut world = node();
    world.services[0].healthy = addresses(&["10.0.0.2", "fd00::1"]);
    let outcome = on_eth0(&world, &to_vip(80));
    assert_eq!((outcome.verdict, outcome.stage), (Verdict::Drop, Stage::LoadBalancer));
    assert!(outcome.backends.is_empty());
}

#[test]
fn pass_reaches_the_balancer_and_drop_does_not() {
    for (action, mode, verdict) in [
        (Action::Pass, Mode::Enforce, Verdict::Tx),
        (Action::Next, Mode::Enforce, Verdict::Tx),
        (Action::Drop, Mode::Enforce, Verdict::Drop),
        (Action::Drop, Mode::Audit, Verdict::Tx),
    ] {
        let mut world = node();
        let mut rule = rule("all", action, Match::default());
        rule.mode = mode;
        world.filters = vec![filter("f", vec![rule])];
        let outcome = on_eth0(&world, &to_vip(80));
        assert_eq!(outcome.verdict, verdict, "{action:?} {mode:?}");
        assert_eq!(outcome.stage == Stage::LoadBalancer, verdict == Verdict::Tx);
        assert_eq!(outcome.audited.is_some(), mode == Mode::Audit);
    }
}
