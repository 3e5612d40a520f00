//! Guards, the detector and the ledger in simulated time. Packets go to the nodes in turn.

use std::collections::VecDeque;
use std::net::IpAddr;

use serde_json::Value;
use sluice_flood::detect::{Capacity, CapturedPacket, Detector, Fate, Reaction, Settings};
use sluice_flood::mine::Packet;
use sluice_flood::mitigation::{Ledger, MitigationPhase, Observation};
use sluice_flood::standby::{Guard, NodeSample, Report, Traffic, Treatment};
use sluice_policy::{Protection, StandbyDecisions};

use crate::detection::world::{CLIENT_SAMPLES, CLIENTS, Sampled, client, scattered};
use crate::ledger::protection;
use crate::standby::world::{Facts, NODE};

const NAMES: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];
const TICK: i64 = 50;
/// An agent waits this long for a reaction before it sends a sample.
const DELAY: i64 = 250;

pub struct Fleet {
    pub guards: Vec<Guard>,
    pub facts: Facts,
    pub ledger: Ledger,
    pub protection: Protection,
    pub now: i64,
    detector: Detector,
    in_flight: VecDeque<(i64, Sampled)>,
    number: u64,
}

impl Fleet {
    pub fn new(nodes: usize, spec: Value) -> Fleet {
        let mut fleet = Fleet {
            guards: (0..nodes).map(|_| Guard::default()).collect(),
            facts: Facts { sockets: [53, 514, 9000].into(), has_leader: true, ..Facts::default() },
            ledger: Ledger::default(),
            protection: protection(spec),
            now: 0,
            detector: Detector::new(Settings::default(), Capacity::FLEET, 0),
            in_flight: VecDeque::new(),
            number: 0,
        };
        fleet.commit();
        fleet
    }

    pub fn with_baseline(nodes: usize, spec: Value) -> Fleet {
        let mut fleet = Fleet::new(nodes, spec);
        fleet.idle(10_000);
        fleet
    }

    pub fn idle(&mut self, milliseconds: i64) {
        self.run(milliseconds, 0, |_, _| unreachable!());
    }

    /// Runs the clients, and `per_second` more packets. The default threshold is 20,000.
    pub fn run(&mut self, milliseconds: i64, per_second: u64, traffic: impl Fn(u64, IpAddr) -> Sampled) {
        for _ in 0..milliseconds / TICK {
            self.now += TICK;
            let mut samples = vec![Vec::new(); self.guards.len()];
            for at in 0..per_second / 400 + CLIENT_SAMPLES / 2 {
                self.number += 1;
                let (number, node) = (scattered(self.number), self.number as usize % samples.len());
                let is_client = at >= per_second / 400;
                let sent = if is_client {
                    client(number, CLIENTS, NODE.into())
                } else {
                    traffic(number, NODE.into())
                };
                let sample = self.receive(node, sent, samples[node].len() < 2);
                samples[node].push(sample);
            }
            for ((guard, samples), name) in self.guards.iter_mut().zip(samples).zip(NAMES) {
                guard.tick(samples.iter(), &self.facts, TICK, self.now);
                for report in guard.take_reports(4, self.now).into_iter().filter(|_| self.facts.has_leader) {
                    self.ledger.adopt(
                        &self.protection,
                        name,
                        &Report::decode(&report.encode()).unwrap(),
                        self.now,
                    );
                }
            }
            if self.facts.has_leader {
                self.lead();
            } else {
                self.in_flight.clear();
            }
        }
    }

    /// Returns the vectors of the active records in this phase, sorted.
    pub fn vectors(&self, phase: MitigationPhase) -> Vec<String> {
        let records =
            self.ledger.records().iter().filter(|record| record.is_active() && record.phase == phase);
        let mut vectors = Vec::from_iter(records.map(|record| record.vector()));
        vectors.sort();
        vectors
    }

    /// Returns the share of unseen packets that a rule would test.
    pub fn tested(&self, traffic: impl Fn(u64, IpAddr) -> Sampled) -> f64 {
        let is_tested = |number: &u64| {
            let frame = traffic(scattered(*number), NODE.into()).frame;
            let packet = Packet::parse(&frame, frame.len() as u32).unwrap();
            self.rule_for(*number as usize % self.guards.len(), &packet).is_some()
        };
        (1 << 30..(1 << 30) + 1_000).filter(is_tested).count() as f64 / 1e3
    }

    fn rule_for(&self, node: usize, packet: &Packet) -> Option<Treatment> {
        let records = self.ledger.records().iter();
        let mined =
            records.filter(|record| record.is_on_nodes() && record.phase == MitigationPhase::Enforced);
        if mined.flat_map(|record| &record.patterns).any(|pattern| pattern.matches(packet)) {
            return Some(Treatment::DroppedByMitigation);
        }
        let guard = &self.guards[node];
        let is_open = packet.destination_port().is_some_and(|port| guard.open_ports().contains(&port));
        let mut rules = guard
            .rules()
            .filter(|armed| !is_open || armed.rule.traffic != Traffic::ClosedPorts { port: None });
        let is_armed = rules.any(|armed| armed.matches(packet) && !armed.spared.contains(&packet.source()));
        is_armed.then_some(Treatment::DroppedByStandby)
    }

    /// Stands for the data plane and the sampler. A sender whose packet the node would accept passes every test.
    fn receive(&mut self, node: usize, mut sent: Sampled, may_trickle: bool) -> NodeSample {
        let (length, bytes) = (sent.frame.len() as u32, sent.frame[..sent.frame.len().min(128)].to_vec());
        let (packet, sample) = (Packet::parse(&bytes, length).unwrap(), &mut sent.sample);
        let rule = self.rule_for(node, &packet).filter(|_| !sample.reaction.is_welcome());
        let treatment = match rule {
            None if sample.reaction == Reaction::Wanted => Treatment::Wanted,
            None => Treatment::Passed,
            Some(_) if may_trickle => Treatment::Trickled,
            Some(dropped) => dropped,
        };
        let reaction = if Some(treatment) == rule { Reaction::Unanswered } else { sample.reaction };
        let (flow, rate) = (Some(self.facts.reactions.len() as u64), sample.rate);
        self.facts.reactions.push((reaction, 0, packet.is_syn()));
        (sample.fate, sample.reaction) = match treatment {
            Treatment::DroppedByStandby => (Fate::Defended, Reaction::Unknown),
            Treatment::DroppedByMitigation => (Fate::Dropped, reaction),
            _ if rule == Some(Treatment::DroppedByStandby) => (Fate::Defended, reaction),
            _ => (sample.fate, reaction),
        };
        self.in_flight.push_back((self.now + DELAY, Sampled { sender: NAMES[node], ..sent }));
        NodeSample {
            packet,
            captured: CapturedPacket { length, bytes },
            rate,
            flow,
            treatment,
            is_at_backend: false,
        }
    }

    /// Does what the operator's monitor and reconciler do.
    fn lead(&mut self) {
        let Fleet { detector, ledger, protection, now, .. } = self;
        while let Some((_, sample)) = self.in_flight.pop_front_if(|(due, _)| due <= now) {
            sample.send(detector, *now);
        }
        if *now % 100 == 0 {
            for finding in detector.tick(*now).into_iter().filter_map(|suspect| suspect.analyse()) {
                if !finding.patterns.is_empty() {
                    self.guards.iter_mut().for_each(|guard| guard.note_new_mitigation(*now));
                }
                ledger.add(protection, finding, *now);
            }
        }
        if *now % 500 == 0 {
            for (name, report) in detector.known_floods() {
                ledger.observe(protection, name, Observation { rate: report.rate, dropped: 0 }, *now);
                ledger.review(name, &report, *now);
            }
            ledger.advance(&[protection], *now);
        }
        if !ledger.take_changes().names.is_empty() || *now % 500 == 0 {
            self.commit();
        }
    }

    fn commit(&mut self) {
        let records = || self.ledger.records().iter();
        self.detector.configure(Settings {
            known: records().filter_map(|record| record.known_flood()).collect(),
            disabled_defences: self.protection.disabled_defences.clone(),
            ..Settings::default()
        });
        let mut decisions =
            StandbyDecisions { lowered: self.detector.lowered(), ..StandbyDecisions::default() };
        for record in records() {
            record.add_decisions(&mut decisions);
        }
        let settings = self.protection.standby(0, decisions);
        self.guards.iter_mut().for_each(|guard| guard.configure(&settings, self.now));
    }
}
