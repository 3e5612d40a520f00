//! Tests the description of an attack against the traffic that the nodes have sampled.

use std::net::IpAddr;

use ipnet::IpNet;
use serde_json::json;
use sluice_flood::detect::{
    Capacity, CapturedPacket, Detector, Dropper, FloodKind, PacketGroup, Rate, Sample, Sender, Settings,
    Tally, Vector,
};
use sluice_flood::mitigation::{Attack, Filtered, Ledger, MitigationPhase, Observation, Outcome};
use sluice_frames::floods::Flood;
use sluice_policy::Protection;

use super::{FLOODING, finding, protection};

const STEP_MS: i64 = 500;
const NTP: Vector = Vector { kind: FloodKind::Reflection { source_port: 123 }, port: None };
const QUERIES: Vector = Vector { kind: FloodKind::DnsQueries, port: Some(53) };

/// A leader that gets a tally every half second.
struct Leader {
    ledger: Ledger,
    protection: Protection,
    now: i64,
}

#[derive(Clone)]
struct Stream {
    host: u8,
    vector: Vector,
    dropper: Option<Dropper>,
    per_second: f64,
}

fn passing(vector: Vector, per_second: f64) -> Stream {
    Stream { host: 10, vector, dropper: None, per_second }
}

fn dropped(dropper: Dropper, per_second: f64) -> Stream {
    Stream { dropper: Some(dropper), ..passing(NTP, per_second) }
}

impl Leader {
    fn new() -> Leader {
        Leader { ledger: Ledger::default(), protection: protection(json!({})), now: 0 }
    }

    fn start_mitigation(&mut self) {
        let mut finding = finding(Flood::Ntp);
        let frame = |number| Flood::Ntp.frame(number, finding.target.addr());
        let evidence = (0..32).map(|number| CapturedPacket { length: 490, bytes: frame(number) });
        finding.evidence = evidence.collect();
        self.ledger.add(&self.protection, finding, self.now);
    }

    fn run(&mut self, seconds: i64, streams: &[Stream]) {
        for _ in 0..seconds * 1_000 / STEP_MS {
            self.now += STEP_MS;
            let mut tally = Tally { seconds: STEP_MS as f64 / 1e3, ..Tally::default() };
            for Stream { host, vector, dropper, per_second } in streams.iter().cloned() {
                let destination = IpNet::from(IpAddr::from([203, 0, 113, host]));
                let group =
                    PacketGroup { destination, prefix: "203.0.113.0/24".parse().unwrap(), vector, dropper };
                let rate = Rate { packets_per_second: per_second, bits_per_second: 800.0 * per_second };
                tally.add(group, rate.scaled(tally.seconds));
            }
            self.ledger.measure(&self.protection, tally, &[], self.now);
            let mined = self.ledger.records().iter().filter(|record| record.kind.filtered().is_none());
            for name in Vec::from_iter(mined.map(|record| record.name.clone())) {
                self.ledger.observe(
                    &self.protection,
                    &name,
                    Observation { rate: FLOODING, dropped: 0 },
                    self.now,
                );
            }
            self.ledger.advance(&[&self.protection], self.now);
        }
    }

    fn attack(&self) -> &Attack {
        self.ledger.records()[0].certain_attack().unwrap()
    }

    fn rates(&self) -> [i64; 2] {
        let throughput = self.attack().measurement.unwrap().throughput;
        [throughput.arriving, throughput.passing].map(|rate| rate.packets_per_second.round() as i64)
    }

    fn shown_phase(&self) -> MitigationPhase {
        self.ledger.records()[0].shown_phase()
    }
}

#[test]
fn the_outcome_and_the_phase_follow_the_measured_rates() {
    let mut leader = Leader::new();
    leader.start_mitigation();
    leader.run(5, &[dropped(Dropper::Mitigation, 99_950.0), passing(NTP, 50.0)]);
    assert_eq!(leader.rates(), [100_000, 50]);
    assert_eq!(leader.attack().outcome(), Some(Outcome::Stopped));

    leader.run(4, &[dropped(Dropper::Mitigation, 50_000.0), passing(NTP, 50_000.0)]);
    assert_eq!(leader.attack().outcome(), Some(Outcome::PartlyStopped));
    assert_eq!(leader.shown_phase(), MitigationPhase::Enforced);

    leader.run(4, &[passing(NTP, 100_000.0)]);
    assert_eq!(leader.attack().outcome(), Some(Outcome::Passing));
    assert_eq!(leader.shown_phase(), MitigationPhase::Unmitigated);
    assert!(leader.attack().summary().contains("100000 pass; the rules let the flood pass"));
    assert!(leader.ledger.records()[0].is_on_nodes(), "the nodes keep the rules");

    leader.run(4, &[dropped(Dropper::Mitigation, 100_000.0)]);
    assert_eq!(leader.shown_phase(), MitigationPhase::Enforced);
    leader.run(8, &[]);
    assert!(leader.attack().is_over && leader.attack().measurement.is_none());
}

#[test]
fn usual_traffic_and_other_vectors_are_no_part_of_the_flood() {
    let clients = [passing(NTP, 30_000.0), passing(QUERIES, 40_000.0)];
    let mut leader = Leader::new();
    leader.run(20, &clients);
    leader.start_mitigation();
    let more_queries = passing(QUERIES, 40_000.0);
    leader.run(120, &[&clients[..], &[dropped(Dropper::Mitigation, 100_000.0), more_queries]].concat());
    assert_eq!(leader.rates(), [100_000, 0]);
}

#[test]
fn a_changing_outcome_is_announced_twice_a_minute_at_most() {
    let mut leader = Leader::new();
    leader.start_mitigation();
    for _ in 0..5 {
        leader.run(6, &[dropped(Dropper::Mitigation, 100_000.0)]);
        leader.run(6, &[passing(NTP, 100_000.0)]);
    }
    let outcomes = leader.ledger.take_changes().outcomes;
    assert_eq!(outcomes.len(), 2);
    assert!(
        outcomes[0]
            .attack
            .as_ref()
            .unwrap()
            .summary()
            .starts_with("Stopped: ntp-amplification to 203.0.113.10/32")
    );
}

#[test]
fn a_flood_that_a_filter_drops_gets_one_record_without_rules() {
    let firewall = |per_second| dropped(Dropper::Filter("firewall/_default".into()), per_second);
    let mut leader = Leader::new();
    leader.run(10, &[firewall(15_000.0), dropped(Dropper::Capacity, 50_000.0)]);
    assert!(leader.ledger.records().is_empty(), "neither is a flood above the threshold");

    leader.run(10, &[firewall(30_000.0)]);
    let [record] = leader.ledger.records() else { panic!("{:#?}", leader.ledger.records()) };
    assert_eq!(record.kind.filtered(), Some(&Filtered::Rule("firewall/_default".to_owned())));
    assert!(!record.is_on_nodes() && record.known_flood().is_none());
    assert_eq!(leader.shown_phase(), MitigationPhase::Enforced);
    assert_eq!(leader.rates(), [30_000, 0]);

    leader.run(70, &[]);
    assert_eq!(leader.shown_phase(), MitigationPhase::Expired);
    assert!(leader.ledger.records()[0].dropped.abs_diff(300_000) < 45_000, "{:#?}", leader.ledger.records());
}

#[test]
fn a_dropped_flood_at_many_hosts_is_recorded_for_their_prefix() {
    let at_host = |host| Stream { host, ..dropped(Dropper::Balancer, 1_000.0) };
    let mut leader = Leader::new();
    leader.run(5, &Vec::from_iter((0..50).map(at_host)));
    assert_eq!(leader.ledger.records().len(), 1);
    assert_eq!(leader.attack().target.to_string(), "203.0.113.0/24");
    assert_eq!(leader.rates(), [50_000, 0]);
}

#[test]
fn a_sample_of_the_trickle_stands_for_one_passed_packet() {
    let mut detector = Detector::new(Settings::default(), Capacity::FLEET, 0);
    let frame = Flood::Ntp.frame(0, IpAddr::from([203, 0, 113, 10]));
    let sample = Sample { header: &frame, length: 490, rate: 500, is_trickled: true, ..Sample::default() };
    detector.observe(&Sender { name: "edge".into(), is_switch: false }, &[sample], 0);
    let volumes = detector.take_tally(STEP_MS).volumes.into_iter();
    let mut packets =
        Vec::from_iter(volumes.map(|(group, volume)| (group.dropper, volume.packets_per_second as u32)));
    packets.sort();
    assert_eq!(packets, [(None, 1), (Some(Dropper::Mitigation), 499)]);
}

#[test]
fn an_attack_is_not_over_because_its_node_has_stopped_reporting() {
    for is_silent in [false, true] {
        let mut leader = Leader::new();
        leader.run(5, &[dropped(Dropper::Filter("firewall/_default".into()), 100_000.0)]);
        if is_silent {
            leader.ledger.set_silent_nodes([("edge-1".to_owned(), leader.now)].into());
        }
        leader.run(10, &[]);
        let attack = leader.attack();
        assert_eq!((attack.is_over, attack.outcome()), (!is_silent, None));
        assert_eq!(attack.summary().contains("node edge-1 has stopped reporting"), is_silent);
    }
}

#[test]
fn an_approval_does_not_announce_that_the_flood_passes() {
    let mut leader = Leader { protection: protection(json!({"mode": "Approve"})), ..Leader::new() };
    leader.start_mitigation();
    leader.run(10, &[passing(NTP, 100_000.0)]);
    let name = leader.ledger.records()[0].name.clone();
    leader.ledger.decide(&name, true).unwrap();
    leader.ledger.advance(&[&leader.protection], leader.now);
    leader.run(6, &[dropped(Dropper::Mitigation, 100_000.0)]);

    let announced = leader.ledger.take_changes().outcomes;
    let outcomes = announced.iter().map(|record| record.certain_attack().unwrap().outcome());
    assert_eq!(Vec::from_iter(outcomes), [Some(Outcome::Stopped)]);
}

#[test]
fn an_attack_is_not_over_because_the_leader_was_busy() {
    let mut leader = Leader::new();
    leader.start_mitigation();
    leader.run(6, &[passing(NTP, 100_000.0)]);
    for delay_ms in [100, 5_000] {
        leader.now += delay_ms;
        leader.ledger.advance(&[&leader.protection], leader.now);
        assert!(!leader.attack().is_over, "after {delay_ms} ms");
    }
    leader.run(5, &[]);
    assert!(leader.attack().is_over);
}
