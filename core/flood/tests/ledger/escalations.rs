//! Tests FlowSpec and blackhole escalations in simulated time.

use std::net::IpAddr;

use sluice_flood::mitigation::Network;
use sluice_flood::standby::{Rule, Traffic};

use super::*;

/// Only the node `speaker` has a session, and 203.0.113.1 is its address.
struct Fleet;

impl Network for Fleet {
    fn is_infrastructure(&self, address: IpAddr) -> bool {
        address == IpAddr::from([203, 0, 113, 1])
    }

    fn is_speaker(&self, node: &str, _: &[String]) -> bool {
        node == "speaker"
    }
}

struct Attack {
    protection: Protection,
    flood: Finding,
    ledger: Ledger,
    now: i64,
    /// The router drops the flood while it has an announcement.
    router_obeys: bool,
    has_wanted_sample: bool,
}

fn flow_spec() -> Value {
    json!({"aboveBitsPerSecond": 100_000_000})
}

fn blackhole(mode: Option<&str>) -> Value {
    json!({"aboveBitsPerSecond": 200_000_000, "cidrs": ["203.0.113.0/24"], "mode": mode})
}

impl Attack {
    fn new(mut upstream: Value) -> Attack {
        (upstream["peers"], upstream["duration"]) = (json!(["border"]), json!("100s"));
        let (protection, flood) = (protection(json!({"upstream": upstream})), finding(Flood::Ntp));
        Attack {
            protection,
            flood,
            ledger: Ledger::default(),
            now: 0,
            router_obeys: true,
            has_wanted_sample: false,
        }
    }

    /// Sends a share of 400 Mbit/s, and returns the phases of all escalations.
    fn run(&mut self, seconds: i64, share: f64) -> Vec<MitigationPhase> {
        for _ in 0..seconds {
            self.now += 1_000;
            let Attack { protection, flood, ledger, now, .. } = self;
            let is_hidden = self.router_obeys && phases(ledger).contains(&Announced);
            let rate = FLOODING.scaled(if is_hidden { 0.0 } else { share });
            if rate.bits_per_second > 0.0 {
                ledger.add(protection, Finding { rate, ..flood.clone() }, *now);
            }
            for known in Vec::from_iter(ledger.records().iter().filter_map(|record| record.known_flood())) {
                let verdict = |pattern: &sluice_flood::mine::Pattern| {
                    if self.has_wanted_sample {
                        Err("wanted".to_owned())
                    } else {
                        Ok(pattern.flow_rules(known.target).unwrap())
                    }
                };
                let flow_spec = known.patterns.iter().map(verdict).collect();
                ledger.observe(protection, &known.name, Observation { rate, dropped: 0 }, *now);
                ledger.review(
                    &known.name,
                    &FloodReport { flow_spec, at_nodes: rate, ..FloodReport::default() },
                    *now,
                );
            }
            ledger.escalate(protection, &Fleet, *now);
            ledger.advance(&[protection], *now);
        }
        self.ledger
            .records()
            .iter()
            .filter(|record| record.kind.escalation().is_some())
            .map(|record| record.phase)
            .collect()
    }

    fn decide(&mut self, position: usize, approve: bool) {
        self.ledger.decide(&self.ledger.records()[position].name.clone(), approve).unwrap();
    }

    fn change_leader(&mut self) {
        let stored = self
            .ledger
            .records()
            .iter()
            .map(|record| serde_json::from_slice::<Mitigation>(&record.encode()).unwrap());
        self.ledger = Ledger::restore(stored, self.now);
    }

    fn obstacle(&self) -> String {
        self.ledger.records()[0].not_announced.clone().unwrap_or_default()
    }
}

#[test]
fn a_hidden_flood_is_announced_for_twice_as_long_each_time_that_it_returns() {
    let mut attack = Attack::new(json!({"flowSpec": flow_spec(), "blackhole": blackhole(Some("Auto"))}));
    assert_eq!(attack.run(30, 0.2), []);
    attack.run(150, 1.0);
    attack.change_leader();
    attack.run(3_000, 1.0);
    assert_eq!(phases(&attack.ledger)[0], Enforced, "the nodes keep their rules meanwhile");
    attack.run(2_000, 0.0);
    let seconds =
        attack.ledger.records()[1..].iter().map(|record| (record.ended.unwrap() - record.started) / 1_000);
    assert_eq!(seconds.collect::<Vec<_>>(), [100, 200, 400, 800, 1_600, 1_600]);
    assert_eq!(phases(&attack.ledger), [Expired; 7]);
}

#[test]
fn a_visible_flood_keeps_one_announcement_and_gets_a_blackhole_only_after_approval() {
    let mut attack = Attack {
        router_obeys: false,
        ..Attack::new(json!({"flowSpec": flow_spec(), "blackhole": blackhole(None)}))
    };
    assert_eq!(attack.run(9, 1.0), [Announced]);
    attack.decide(0, true);
    assert_eq!(attack.run(500, 1.0), [Announced, AwaitingApproval]);
    attack.decide(2, true);
    assert_eq!(attack.run(99, 0.0)[1], Announced);
    assert_eq!(attack.run(1, 0.0), [Expired; 2]);
    assert_eq!(attack.run(20, 1.0)[2..], [Announced, AwaitingApproval]);
    assert_eq!(attack.run(61, 0.0)[3], Expired, "a proposal ends with its flood");
}

#[test]
fn a_rejection_withdraws_the_rule_for_the_rest_of_the_flood() {
    for (position, phase) in [(0, Expired), (1, Rejected)] {
        let mut attack = Attack::new(json!({"flowSpec": flow_spec()}));
        attack.run(5, 1.0);
        attack.decide(position, false);
        assert_eq!([attack.run(1, 1.0), attack.run(500, 1.0)], [[phase]; 2]);
    }
}

#[test]
fn a_new_leader_does_not_announce_a_rule_that_matched_a_wanted_flow() {
    let mut attack = Attack::new(json!({"flowSpec": flow_spec()}));
    attack.run(1, 1.0);
    attack.has_wanted_sample = true;
    assert_eq!(attack.run(1, 1.0), [Expired]);
    attack.has_wanted_sample = false;
    attack.change_leader();
    assert_eq!(attack.run(10, 1.0), [Expired]);
    assert_eq!(attack.obstacle(), "ntp-amplification: wanted");
}

#[test]
fn a_blackhole_is_only_for_a_listed_host_outside_the_cluster() {
    for (target, obstacle) in
        [("203.0.113.0/24", "prefix"), ("192.0.2.1/32", "cidrs"), ("203.0.113.1/32", "cluster")]
    {
        let mut attack = Attack::new(json!({"blackhole": blackhole(Some("Auto"))}));
        attack.flood.target = target.parse().unwrap();
        assert!(attack.run(20, 1.0).is_empty() && attack.obstacle().contains(obstacle), "{target}");
    }
}

#[test]
fn the_limits_hold_across_targets() {
    let flow_spec = json!({"aboveBitsPerSecond": 1, "maxRules": 1});
    let mut attack = Attack {
        router_obeys: false,
        ..Attack::new(json!({"flowSpec": flow_spec, "blackhole": blackhole(Some("Auto"))}))
    };
    attack.run(20, 1.0);
    attack.flood.target = "203.0.113.11/32".parse().unwrap();
    assert_eq!(attack.run(20, 1.0), [Announced; 2]);
    let obstacle = attack.ledger.records()[3].not_announced.clone().unwrap();
    assert!(obstacle.contains("maxRules") && obstacle.contains("maxRoutes"), "{obstacle}");
    attack.protection.upstream = None;
    assert_eq!(attack.run(1, 1.0), [Expired; 2]);
}

#[test]
fn weak_evidence_needs_approval() {
    let node = |name: &str| Witness::Node(name.into());
    for (witness, phase) in [(node("speaker"), Announced), (node("other"), AwaitingApproval)] {
        let mut attack = Attack::new(json!({"flowSpec": flow_spec(), "blackhole": blackhole(Some("Auto"))}));
        (attack.flood.sole_witness, attack.router_obeys) = (Some(witness), false);
        assert_eq!(attack.run(20, 1.0), [phase; 2]);
    }
    let mut surge = Attack::new(json!({"blackhole": blackhole(Some("Auto"))}));
    surge.flood.patterns.clear();
    assert_eq!(surge.run(20, 1.0), [AwaitingApproval]);
}

#[test]
fn traffic_that_could_be_retries_at_a_closed_port_needs_approval() {
    let packet = |number| {
        let frame = Flood::RandomUdp.frame(number, [203, 0, 113, 10].into());
        Packet::parse(&frame, frame.len() as u32)
            .unwrap()
            .with_reaction(sluice_flood::mine::Reaction::Rejected)
    };
    let rule = Rule {
        target: "203.0.113.10/32".parse().unwrap(),
        traffic: Traffic::ClosedPorts { port: Some(9000) },
    };
    let packets = Vec::from_iter((0..300).map(packet));
    let retries = rule.pattern(Vec::new(), &packets, packets.iter().map(Packet::reaction).collect());
    for (setting, expected) in [
        (None, &[Announced, AwaitingApproval, AwaitingApproval][..]),
        (Some("Auto"), &[Announced, AwaitingApproval]),
    ] {
        let flow_spec = json!({"aboveBitsPerSecond": 1, "uncertainRules": setting});
        let mut attack = Attack::new(json!({"flowSpec": flow_spec, "blackhole": blackhole(Some("Auto"))}));
        attack.flood.patterns.push(retries.clone());
        attack.router_obeys = false;
        assert_eq!(attack.run(20, 1.0), expected);
    }
}
