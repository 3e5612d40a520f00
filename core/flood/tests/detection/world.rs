//! A detector in simulated time, with generated clients.

use std::net::IpAddr;

use ipnet::IpNet;
use sluice_flood::detect::{
    Capacity, Detector, Finding, KnownFlood, Reaction, RuleKind, Sample, Sender, Settings,
};
use sluice_flood::mine::Packet;
use sluice_frames::clients;

pub const SERVER: &str = "203.0.113.10";
pub const SERVER6: &str = "2001:db8:100::10";
pub const TICK_MS: i64 = 100;
/// Clients send 8,000 packets per second, sampled at this rate.
pub const RATE: u32 = 20;
pub const CLIENT_SAMPLES: u64 = 40;
pub const CLIENTS: u32 = 2_000;

pub struct World {
    pub detector: Detector,
    pub settings: Settings,
    pub server: IpAddr,
    pub now: i64,
    number: u64,
    /// Each with the time at which it was made.
    pub findings: Vec<(i64, Finding)>,
}

impl World {
    pub fn new(server: &str, settings: Settings) -> World {
        let detector = Detector::new(settings.clone(), Capacity::FLEET, 0);
        World { detector, settings, server: server.parse().unwrap(), now: 0, number: 0, findings: Vec::new() }
    }

    pub fn with_baseline(server: &str, settings: Settings) -> World {
        let mut world = World::new(server, settings);
        world.run(20_000, 0, |_, _| unreachable!());
        world
    }

    /// Runs the clients, and `extra` more samples in each tick, which the node ignores.
    pub fn run(&mut self, milliseconds: i64, extra: u64, frame: impl Fn(u64, IpAddr) -> Vec<u8>) {
        self.run_with(milliseconds, extra, |number, server| {
            Sampled::of(frame(number, server), Reaction::Unanswered)
        });
    }

    /// Findings become known floods, as the operator makes them.
    pub fn run_with(&mut self, milliseconds: i64, extra: u64, sampled: impl Fn(u64, IpAddr) -> Sampled) {
        for _ in 0..milliseconds / TICK_MS {
            for at in 0..CLIENT_SAMPLES + extra {
                self.number += 1;
                let (number, is_client) =
                    (scattered(self.number), at * CLIENT_SAMPLES % (CLIENT_SAMPLES + extra) < CLIENT_SAMPLES);
                let packet = if is_client {
                    client(number, CLIENTS, self.server)
                } else {
                    sampled(number, self.server)
                };
                packet.send(&mut self.detector, self.now);
            }
            self.now += TICK_MS;
            for finding in self.detector.tick(self.now).into_iter().filter_map(|suspect| suspect.analyse()) {
                if !finding.patterns.is_empty() {
                    let Finding { target, patterns, sole_witness, .. } = finding.clone();
                    self.settings.known.push(KnownFlood {
                        kind: RuleKind::Mined,
                        name: self.now.to_string(),
                        target,
                        patterns,
                        sole_witness,
                    });
                    self.detector.configure(self.settings.clone());
                }
                self.findings.push((self.now, finding));
            }
        }
    }

    /// Returns the share of 3,000 unseen frames that the known floods match.
    pub fn dropped(&self, frame: impl Fn(u64, IpAddr) -> Vec<u8>) -> f64 {
        let is_dropped = |number: &u64| {
            let frame = frame(*number, self.server);
            let packet = Packet::parse(&frame, frame.len() as u32).unwrap();
            let mut known =
                self.settings.known.iter().filter(|flood| flood.target.contains(&packet.destination()));
            known.any(|flood| flood.patterns.iter().any(|pattern| pattern.matches(&packet)))
        };
        (1 << 50..(1 << 50) + 3_000).filter(is_dropped).count() as f64 / 3_000.0
    }

    pub fn clients_dropped(&self) -> f64 {
        self.dropped(|number, server| clients::frame(number, 1 << 20, server))
    }
}

/// One sample, with its frame and its sender.
#[derive(Clone)]
pub struct Sampled {
    pub frame: Vec<u8>,
    pub sample: Sample<'static>,
    pub sender: &'static str,
}

impl Sampled {
    pub fn of(frame: Vec<u8>, reaction: Reaction) -> Sampled {
        Sampled { frame, sample: Sample { rate: RATE, reaction, ..Sample::default() }, sender: "edge" }
    }

    pub fn send(&self, detector: &mut Detector, now: i64) {
        let (header, length) = (&self.frame[..self.frame.len().min(128)], self.frame.len() as u32);
        let sender = Sender { name: self.sender.into(), is_switch: self.sender.starts_with("switch") };
        detector.observe(&sender, &[Sample { header, length, ..self.sample }], now);
    }
}

/// Of each client's eight packets, the first opens a connection and the last two are single datagrams.
pub fn client(number: u64, clients: u32, server: IpAddr) -> Sampled {
    let reaction = match number % 8 {
        0 => Reaction::Accepted,
        6 | 7 => Reaction::Answered,
        _ => Reaction::Wanted,
    };
    Sampled::of(clients::frame(number, clients, server), reaction)
}

/// A sampler sees packets of unrelated flows.
pub fn scattered(number: u64) -> u64 {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 20
}

pub fn net(text: &str) -> IpNet {
    text.parse().unwrap()
}
