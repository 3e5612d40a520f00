//! Tests which sources get a fair share.

use sluice_flood::mine::Reaction::{Accepted, Answered};
use sluice_flood::standby::{Traffic, Treatment};
use sluice_frames::{tcp, udp_carrying, udp_of};
use sluice_plan::{Approval, Rejection, Standby, StandbyDefence};

use super::world::*;

const VISITORS: Stream = Stream { per_second: 1_000, reaction: (Accepted, 50), ..SYNS };
pub const BOTS: Stream = Stream { sources: 10, per_second: 10_000, ..VISITORS };
const REQUESTS: Stream = Stream { header: |_| segment(0x18, 80), treatment: Treatment::Wanted, ..BOTS };
const QUERIES: Stream = Stream {
    header: |number| udp_carrying(50_000, 7777, &[&b"query number "[..], &number.to_be_bytes()].concat()),
    ..PLAYERS
};
const UDP_BOTS: Stream = Stream { sources: 10, per_second: 10_000, treatment: Treatment::Wanted, ..QUERIES };

fn segment(flags: u8, length: usize) -> Vec<u8> {
    [tcp(50_000, 443, flags), vec![7; length]].concat()
}

fn automatic() -> Standby {
    let (mut settings, defence) = (settings(), StandbyDefence::HeavySources);
    let (target, vector) = ("0.0.0.0/0".parse().unwrap(), "heavy-sources".into());
    settings.guard.approvals.push(Approval { target, defence, vector, destination_port: None });
    settings
}

/// Returns a node that knows its visitors.
pub fn visited(settings: &Standby) -> World {
    let mut world = World::with(settings);
    world.facts.sockets.insert(7777);
    world.run(&[VISITORS, QUERIES], 8_000);
    world
}

#[test]
fn bots_get_a_visitors_share_within_two_seconds() {
    for (bots, protocol, port) in [(BOTS, 6, 443), (REQUESTS, 6, 443), (UDP_BOTS, 17, 7777)] {
        let mut world = visited(&automatic());
        world.run(&[VISITORS, QUERIES, bots], 1_500);
        assert_eq!(world.armed(), [Traffic::FairShare { protocol, port }]);
        let armed = world.guard.rules().next().unwrap();
        assert_eq!((armed.banned.len(), armed.share), (10, Some(1)));
        world.run(&[VISITORS, QUERIES], 12_000);
        assert_eq!(world.armed(), []);
    }
}

#[test]
fn by_default_the_share_is_the_only_proposal() {
    let mut world = visited(&settings());
    assert_eq!(world.run(&[VISITORS, Stream { per_second: 3 * THRESHOLD, ..BOTS }], 4_000), None);
    let [report] = &world.guard.take_reports(9, world.now)[..] else { panic!("not one report") };
    assert!(report.is_doubtful() && report.share.is_some() && report.banned.len() == 10);
}

#[test]
fn traffic_that_resembles_bots_gets_no_share() {
    let bulk = Stream { header: |_| segment(0x10, 1_400), ..REQUESTS };
    let acknowledgments = Stream { header: |_| segment(0x10, 0), per_second: 320_000, ..REQUESTS };
    let media = |number| udp_carrying(50_000, 7777, &[&[0x80, 0x60][..], &u32::to_be_bytes(number)].concat());
    let cases: [(&str, &[Stream]); 9] = [
        ("uploads", &[bulk, REQUESTS]),
        ("downloads with window updates", &[acknowledgments, REQUESTS]),
        ("uploads over UDP", &[Stream { header: |_| udp_of(50_000, 7777, 1_300), ..UDP_BOTS }]),
        (
            "tunnels without a header",
            &[Stream {
                header: |number| {
                    udp_carrying(50_000, 7777, &number.wrapping_mul(2_654_435_761).to_be_bytes())
                },
                ..UDP_BOTS
            }],
        ),
        ("a session with a database", &[Stream { sources: 1, ..REQUESTS }]),
        ("calls", &[Stream { header: media, ..UDP_BOTS }]),
        (
            "offices in a crowd",
            &[Stream { per_second: 3_000, ..BOTS }, VISITORS, VISITORS, VISITORS, VISITORS],
        ),
        ("a new proxy that doubles the traffic", &[Stream { sources: 1, ..VISITORS }]),
        ("forged SYNs", &[Stream { reaction: (Answered, 0), ..BOTS }]),
    ];
    for (name, streams) in cases {
        let mut world = visited(&automatic());
        assert_eq!(world.run(&[&[VISITORS, QUERIES], streams].concat(), 4_000), None, "{name}");
    }
}

#[test]
fn known_exempt_and_rejected_sources_are_spared() {
    let mut world = visited(&automatic());
    world.run(&[VISITORS, Stream { per_second: 1_000, ..BOTS }], 8_000);
    assert_eq!(world.run(&[VISITORS, Stream { per_second: 15_000, ..BOTS }], 3_000), None);

    let mut world = visited(&Standby { never_drop: vec!["198.0.0.0/24".parse().unwrap()], ..automatic() });
    assert_eq!(world.run(&[VISITORS, BOTS], 3_000), None);

    let rejection =
        Rejection { target: "0.0.0.0/0".parse().unwrap(), protocol: None, destination_port: None };
    let mut world = visited(&automatic());
    assert!(world.run(&[VISITORS, BOTS], 2_000).is_some());
    world.guard.configure(&Standby { rejections: vec![rejection], ..automatic() }, world.now);
    world.run(&[VISITORS, BOTS], 2_000);
    let mut approved = automatic();
    world.guard.configure(&approved, world.now);
    assert_eq!(world.run(&[VISITORS, BOTS], 3_000), None);
    approved.guard.approvals[0].destination_port = Some(443);
    world.guard.configure(&approved, world.now);
    assert!(world.run(&[VISITORS, BOTS], 500).is_some());
}

#[test]
fn more_players_of_the_usual_kind_get_no_share() {
    let (mut world, players) = (visited(&automatic()), Stream { per_second: 1_000, ..UDP_BOTS });
    world.run(&[QUERIES, players], 8_000);
    assert_eq!(world.run(&[QUERIES, Stream { sources: 50, per_second: 15_000, ..players }], 4_000), None);
}
