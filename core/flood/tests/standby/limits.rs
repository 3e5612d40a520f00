//! Tests a guard together with the leader's records: which limit a service gets, and for how long.

use serde_json::{Value, json};
use sluice_flood::mine::Reaction::{Accepted, Answered};
use sluice_flood::mitigation::MitigationPhase::{Doubtful, Enforced, Rejected};
use sluice_flood::mitigation::{Ledger, Mitigation};
use sluice_flood::shares::Shares;
use sluice_flood::standby::{Connection, Guard, LoadReport, Report, Traffic, Treatment};
use sluice_frames::tcp;
use sluice_plan::Load;
use sluice_policy::{Protection, StandbyDecisions};

use super::world::*;
use crate::ledger::{decisions, protection};

const NEW_FLOWS: Traffic = Traffic::NewFlows { protocol: 6, port: 443 };
const REQUESTS: Traffic = Traffic::Requests { protocol: 6, port: 443 };
const VISITORS: Stream = Stream { per_second: 1_000, reaction: (Accepted, 50), ..SYNS };
const CONNECTING_BOTS: Stream = Stream { sources: 10, per_second: 20_000, ..VISITORS };
const ASKING_BOTS: Stream =
    Stream { header: |number| segment(number, 0x18, 80), treatment: Treatment::Wanted, ..CONNECTING_BOTS };

fn segment(number: u32, flags: u8, length: usize) -> Vec<u8> {
    [tcp(50_000 + (number % 4) as u16, 443, flags), vec![7; length]].concat()
}

fn automatic() -> Value {
    json!({"defences": {"fairShare": "Auto"}, "holdDown": "10s"})
}

fn dropped(stream: Stream) -> Stream {
    Stream { treatment: Treatment::OverCapacity, ..stream }
}

struct Site {
    world: World,
    ledger: Ledger,
    protection: Protection,
}

impl Site {
    /// Returns a site that has had its visitors for a while.
    fn new(spec: Value) -> Site {
        let mut site = Site { world: World::new(), ledger: Ledger::default(), protection: protection(spec) };
        site.commit();
        site.run(&[VISITORS], 8_000);
        site
    }

    fn run(&mut self, streams: &[Stream], milliseconds: i64) {
        for _ in 0..milliseconds / 250 {
            self.world.run(streams, 250);
            for report in self.world.guard.take_reports(4, self.world.now) {
                let report = Report::decode(&report.encode()).unwrap();
                self.ledger.adopt(&self.protection, "a", &report, self.world.now);
            }
            self.ledger.advance(&[&self.protection], self.world.now);
            self.commit();
        }
    }

    fn commit(&mut self) {
        let settings = self.protection.standby(0, decisions(&self.ledger));
        self.world.guard.configure(&settings, self.world.now);
    }

    fn restart_agent(&mut self) {
        self.world.guard = Guard::default();
        self.commit();
    }

    fn limits(&self) -> Vec<(Traffic, u32)> {
        let rules = self.world.guard.rules();
        rules.map(|armed| (armed.rule.traffic, armed.kind.limit().unwrap().rate.per_second)).collect()
    }

    fn only_record(&self) -> &Mitigation {
        let [record] = self.ledger.records() else { panic!("not one record: {:#?}", self.ledger.records()) };
        record
    }

    fn decide(&mut self, approve: bool) {
        self.ledger.decide(&self.only_record().name.clone(), approve).unwrap();
        self.commit();
    }
}

#[test]
fn auto_enforces_the_rate_at_which_the_node_takes_notice_within_two_seconds() {
    // The visitors open 1,000 connections per second. The lowest limit is a twentieth of the threshold.
    for (bots, traffic, rate) in [(CONNECTING_BOTS, NEW_FLOWS, 4_000), (ASKING_BOTS, REQUESTS, 1_000)] {
        let mut site = Site::new(automatic());
        site.run(&[VISITORS, bots], 1_000);
        let [(armed, per_second)] = site.limits()[..] else { panic!("{:?}", site.limits()) };
        assert!(armed == traffic && (rate..=rate + 100).contains(&per_second), "{armed:?}: {per_second}");
        site.run(&[VISITORS, dropped(bots)], 2_000);
        assert_eq!(site.only_record().phase, Enforced);
    }
}

#[test]
fn by_default_the_node_only_proposes_the_limit_and_names_the_heaviest_sources() {
    let mut site = Site::new(json!({}));
    site.run(&[VISITORS, Stream { sources: 1, ..CONNECTING_BOTS }], 4_000);
    let record = site.only_record();
    assert_eq!((site.limits(), record.phase), (vec![], Doubtful));
    let heaviest = record.breakdown.heaviest[0];
    assert_eq!((heaviest.prefix.to_string(), heaviest.per_second), ("198.0.0.0/32".to_owned(), 20_000));
    assert!((3_000..3_200).contains(&record.breakdown.equal_share.unwrap()), "{:?}", record.breakdown);
    let proposed = record.kind.limit().unwrap().rate.per_second;
    site.decide(true);
    assert_eq!(site.limits(), [(NEW_FLOWS, proposed)]);
}

#[test]
fn a_limit_and_its_record_last_while_it_drops_anything() {
    let mut site = Site::new(automatic());
    site.run(&[VISITORS, CONNECTING_BOTS], 1_000);
    let limits = site.limits();
    let backing_off = dropped(Stream { per_second: 1_000, ..CONNECTING_BOTS });
    site.run(&[VISITORS, backing_off], 30_000);
    assert_eq!((site.limits(), site.only_record().phase), (limits, Enforced));
    site.run(&[VISITORS], 15_000);
    assert!(site.limits().is_empty() && !site.only_record().is_active());
}

#[test]
fn a_limit_survives_an_agents_restart() {
    for (spec, needs_approval) in [(automatic(), false), (json!({}), true)] {
        let mut site = Site::new(spec);
        site.run(&[VISITORS, CONNECTING_BOTS], 4_000);
        if needs_approval {
            site.decide(true);
        }
        site.run(&[VISITORS, dropped(CONNECTING_BOTS)], 2_000);
        let limits = site.limits();
        assert_eq!(limits.len(), 1);
        site.restart_agent();
        site.run(&[VISITORS, CONNECTING_BOTS], 500);
        site.run(&[VISITORS, dropped(CONNECTING_BOTS)], 20_000);
        assert_eq!((site.limits(), site.only_record().phase), (limits, Enforced));
    }
}

#[test]
fn a_limit_follows_its_service_to_another_node() {
    let mut site = Site::new(automatic());
    site.run(&[VISITORS, CONNECTING_BOTS], 1_000);
    site.run(&[VISITORS, dropped(CONNECTING_BOTS)], 2_000);
    let limits = site.limits();
    let mut other_node = World::new();
    other_node.run(&[], 60_000);
    other_node.guard.configure(site.world.guard.settings(), other_node.now);
    other_node.run(&[VISITORS, CONNECTING_BOTS], 500);
    site.world = other_node;
    assert_eq!((limits.len(), site.limits()), (1, limits));
}

#[test]
fn a_service_that_has_just_moved_to_a_node_gets_no_automatic_limit() {
    let mut site = Site::new(automatic());
    site.run(&[], 30_000);
    site.run(&[Stream { to: POD, per_second: 5_000, ..VISITORS }], 15_000);
    assert_eq!((site.limits(), site.only_record().phase), (vec![], Doubtful));
}

#[test]
fn requests_count_at_a_port_whose_clients_are_far_away() {
    let mut site = Site::new(automatic());
    site.run(&[Stream { to: POD, reaction: (Accepted, 300), ..VISITORS }], 5_500);
    site.run(&[Stream { to: POD, ..ASKING_BOTS }], 500);
    assert_eq!(site.limits(), [(REQUESTS, 1_000)]);
}

#[test]
fn a_rejection_ends_an_automatic_limit_and_leaves_the_defences_on() {
    let mut site = Site::new(automatic());
    site.run(&[VISITORS, CONNECTING_BOTS], 1_000);
    site.run(&[VISITORS, dropped(CONNECTING_BOTS)], 1_000);
    site.decide(false);
    site.run(&[VISITORS, CONNECTING_BOTS], 15_000);
    assert_eq!((site.limits(), site.only_record().phase), (vec![], Rejected));
    site.run(&[SYNS], 500);
    assert_eq!(site.world.armed(), [Traffic::Syns { port: Some(443) }]);
}

#[test]
fn beside_a_stated_rate_the_other_load_gets_only_a_proposal() {
    for (field, other, load) in [
        ("newFlowsPerSecond", ASKING_BOTS, Load::Requests),
        ("requestsPerSecond", CONNECTING_BOTS, Load::NewFlows),
    ] {
        let service = json!({"protocol": "TCP", "port": 443, "capacity": {field: 10_000}});
        let mut site = Site::new(json!({"services": [service], "defences": {"fairShare": "Auto"}}));
        site.run(&[VISITORS, other], 4_000);
        assert_eq!(
            (site.limits(), site.only_record().phase, site.only_record().load()),
            (vec![], Doubtful, load)
        );
    }
}

#[test]
fn large_requests_are_noticed() {
    let header = |number: u32| sluice_frames::patched(segment(number, 0x18, 1_430), 8, &number.to_be_bytes());
    let mut site = Site::new(json!({}));
    site.run(&[VISITORS, Stream { header, ..ASKING_BOTS }], 4_000);
    assert_eq!(site.only_record().load(), Load::Requests);
}

#[test]
fn each_port_of_a_range_has_the_capacity() {
    let service =
        json!({"protocol": "TCP", "port": 400, "endPort": 1_400, "capacity": {"requestsPerSecond": 5_000}});
    let mut site = Site::new(json!({"services": [service]}));
    site.run(&[ASKING_BOTS], 1_000);
    assert_eq!(site.limits(), [(REQUESTS, 5_000)]);
}

#[test]
fn a_ports_own_capacity_overrides_that_of_its_range() {
    let range =
        json!({"protocol": "TCP", "port": 400, "endPort": 1_400, "capacity": {"requestsPerSecond": 1_000}});
    let port = json!({"protocol": "TCP", "port": 443, "capacity": {"requestsPerSecond": 5_000}});
    let mut site = Site::new(json!({"services": [range, port]}));
    site.run(&[ASKING_BOTS], 1_000);
    assert_eq!(site.limits(), [(REQUESTS, 5_000)]);
}

#[test]
fn a_source_keeps_its_older_connections_up_to_its_limit() {
    let connection =
        |host: u8, port| Connection { client: ([198, 0, 0, host], port).into(), server: (NODE, 443).into() };
    let syns = Stream { sources: 1, ..VISITORS };
    for (mode, is_enforced) in [("Auto", true), ("Observe", false)] {
        let service = json!({"protocol": "TCP", "port": 443, "capacity": {"connectionsPerSource": 3}});
        let mut site = Site::new(json!({"mode": mode, "services": [service]}));
        site.world.facts.connections = vec![connection(0, 8), connection(0, 9), connection(1, 1)];
        site.run(&[syns], 500);
        assert!(site.world.armed().is_empty() && site.ledger.records().is_empty());

        site.world.facts.connections.extend([connection(0, 1), connection(0, 2)]);
        site.world.run(&[syns], 100);
        let excess = site.world.guard.take_excess_connections();
        assert_eq!(excess, Vec::from_iter(is_enforced.then_some(connection(0, 2))));
        site.run(&[], 1_500);
        assert_eq!(
            (site.world.locks_out(&syns), site.only_record().vector().as_str()),
            (is_enforced, "open-connections")
        );

        site.world.facts.connections.clear();
        site.run(&[], 750);
        assert!(!site.world.locks_out(&syns));
    }
}

#[test]
fn the_highest_rate_leaves_out_a_surge_and_outlasts_an_idle_night() {
    let mut site = Site::new(json!({}));
    site.run(&[Stream { per_second: 2_000, ..VISITORS }], 3_000);
    site.run(&[VISITORS], 4_000);
    site.run(&[VISITORS, CONNECTING_BOTS], 10_000);
    for idle_ms in [0, 400_000] {
        site.run(&[], idle_ms);
        let report = site.world.guard.take_load_report(site.world.now).unwrap();
        assert_eq!(
            Vec::from_iter(report.loads.iter().map(|load| (load.rule.traffic, load.highest))),
            [(NEW_FLOWS, 2_000)]
        );
    }
}

#[test]
fn backends_share_a_capacity_only_while_they_exceed_it_together() {
    let capacity = json!({"protocol": "TCP", "port": 443, "capacity": {"requestsPerSecond": 10_000}});
    let protection = protection(json!({"services": [capacity]}));
    for (rates, expected) in [
        ([8_000, 1_000], [None, None]),
        ([9_000, 3_000], [Some(7_000), None]),
        ([30_000, 30_000], [Some(5_000); 2]),
    ] {
        let mut shares = Shares::default();
        let mut nodes = [World::new(), World::new()];
        for _ in 0..24 {
            let divided_capacities = shares.divided().into_values().flatten().collect();
            let mut settings =
                protection.standby(0, StandbyDecisions { divided_capacities, ..StandbyDecisions::default() });
            for capacity in &mut settings.limits.requests {
                capacity.shares = vec![(NODE.into(), 5_000)];
            }
            for (node, per_second) in nodes.iter_mut().zip(rates) {
                node.guard.configure(&settings, node.now);
                node.run(&[Stream { per_second, ..ASKING_BOTS }], 250);
            }
            for (name, node) in ["a", "b"].into_iter().zip(&mut nodes) {
                if let Some(report) = node.guard.take_load_report(node.now) {
                    shares.observe(name, &LoadReport::decode(&report.encode()).unwrap(), node.now);
                }
            }
            shares.tick(nodes[0].now);
        }
        let limits = nodes
            .each_ref()
            .map(|node| node.guard.rules().next().map(|armed| armed.kind.limit().unwrap().rate.per_second));
        assert_eq!(limits, expected, "{rates:?}");
    }
}

#[test]
fn bursts_below_a_capacity_arm_nothing() {
    let capacity =
        json!({"services": [{"protocol": "TCP", "port": 443, "capacity": {"requestsPerSecond": 1_000}}]});
    let mut site = Site::new(capacity);
    for _ in 0..5 {
        site.world.run(&[Stream { per_second: 18_000, ..ASKING_BOTS }], 50);
        assert_eq!(site.world.run(&[], 950), None);
    }
}

#[test]
fn only_a_steady_overload_starts_a_limit_without_its_burst() {
    let capacity = json!({"protocol": "TCP", "port": 443, "capacity": {"requestsPerSecond": 1_000}});
    for (per_second, on_ms, off_ms, starts_exhausted) in [(20_000, 50, 950, false), (2_000, 1_000, 0, true)] {
        let mut site = Site::new(json!({"services": [capacity]}));
        for _ in 0..3 {
            site.world.run(&[Stream { per_second, ..ASKING_BOTS }], on_ms);
            site.world.run(&[], off_ms);
        }
        let limit = site.world.guard.rules().next().unwrap().kind.limit().cloned().unwrap();
        assert_eq!(limit.starts_exhausted, starts_exhausted, "{per_second} for {on_ms} ms");
    }
}

#[test]
fn transfers_and_forged_packets_get_no_automatic_limit() {
    let cases = [
        ("uploads", Stream { header: |number| segment(number, 0x18, 1_400), ..ASKING_BOTS }),
        ("downloads", Stream { header: |number| segment(number, 0x10, 0), ..ASKING_BOTS }),
        ("a session with a database", Stream { header: |_| segment(0, 0x18, 80), sources: 1, ..ASKING_BOTS }),
        ("the node's own connections", Stream { to: POD, ..ASKING_BOTS }),
        ("forged SYNs", Stream { reaction: (Answered, 0), per_second: 15_000, ..CONNECTING_BOTS }),
    ];
    for (name, stream) in cases {
        let mut site = Site::new(automatic());
        site.run(&[VISITORS, stream], 4_000);
        assert!(site.limits().is_empty() && site.ledger.records().is_empty(), "{name}");
    }
}

#[test]
fn ranks_apply_only_while_new_sources_use_up_the_limit() {
    for (sources, uses_ranks) in [(10, false), (1 << 20, true)] {
        let mut site = Site::new(automatic());
        site.run(&[VISITORS, Stream { sources, ..CONNECTING_BOTS }], 3_000);
        let armed = site.world.guard.rules().next().unwrap();
        assert_eq!(armed.kind.limit().unwrap().uses_ranks, uses_ranks);
    }
}

#[test]
fn an_approval_can_state_a_lower_limit_and_change_it_again() {
    for spec in [automatic(), json!({})] {
        let mut site = Site::new(spec);
        site.run(&[VISITORS, CONNECTING_BOTS], 1_000);
        site.run(&[VISITORS, CONNECTING_BOTS, dropped(CONNECTING_BOTS)], 3_000);
        let name = site.only_record().name.clone();
        for per_second in [1_500, 2_000] {
            assert_eq!(site.ledger.approve_limit(&name, per_second), Ok(Enforced));
            site.run(&[VISITORS, CONNECTING_BOTS, dropped(CONNECTING_BOTS)], 6_000);
            assert_eq!(site.limits(), [(NEW_FLOWS, per_second)]);
            assert_eq!(site.only_record().kind.limit().unwrap().rate.per_second, per_second);
        }
        let error = site.ledger.approve_limit(&name, 9_000).unwrap_err();
        assert!(error.to_string().contains("state a higher capacity"), "{error}");
    }
}
