//! A reservoir of ordinary packets. A sample enters it only after a quarantine, so that the start of a flood is not learned.

use std::collections::VecDeque;

use ipnet::IpNet;
use rand::Rng;
use rand::rngs::SmallRng;
use rand::seq::IteratorRandom;
use sluice_mine::Packet;

use crate::rate::Interval;

pub(crate) const QUARANTINE_MS: i64 = 3_000;
const CAPACITY: usize = 65_536;
/// Once the reservoir is full, this many samples per second replace random ones. It then spans about ten minutes.
const TURNOVER: f64 = 100.0;
/// What the miner gets: the target's own samples first, and at least some of the others.
const FOR_MINING: usize = 8_000;
const OWN_FOR_MINING: usize = 6_000;

pub(crate) struct Baseline {
    samples: Vec<Packet>,
    quarantine: VecDeque<(i64, Packet)>,
    /// Probability that an offered sample is taken.
    admission: f64,
    offered: u64,
}

impl Baseline {
    pub fn new() -> Baseline {
        Baseline { samples: Vec::new(), quarantine: VecDeque::new(), admission: 1.0, offered: 0 }
    }

    pub fn len(&self) -> usize {
        self.samples.len()
    }

    pub fn offer(&mut self, packet: Packet, now: i64, random: &mut SmallRng) {
        self.offered += 1;
        if self.quarantine.len() < CAPACITY && random.random::<f64>() < self.admission {
            self.quarantine.push_back((now, packet));
        }
    }

    /// Discards the target's samples that are still in quarantine.
    pub fn discard_recent(&mut self, target: &IpNet) {
        self.quarantine.retain(|(_, packet)| !target.contains(&packet.destination()));
    }

    /// Ends the quarantine of the samples that are old enough. `is_ordinary` gets each with the time of its arrival.
    pub fn tick(
        &mut self,
        now: i64,
        interval: Interval,
        random: &mut SmallRng,
        is_ordinary: impl Fn(i64, &Packet) -> bool,
    ) {
        while let Some((at, packet)) = self.quarantine.pop_front_if(|(at, _)| now - *at >= QUARANTINE_MS) {
            if !is_ordinary(at, &packet) {
                continue;
            }
            if self.samples.len() < CAPACITY {
                self.samples.push(packet);
            } else {
                self.samples[random.random_range(0..CAPACITY)] = packet;
            }
        }
        let offered = std::mem::take(&mut self.offered).max(1) as f64;
        self.admission =
            if self.samples.len() < CAPACITY { 1.0 } else { TURNOVER * interval.seconds / offered };
    }

    pub fn for_mining(&self, target: &IpNet, random: &mut SmallRng) -> Vec<Packet> {
        let of = |is_own| {
            self.samples.iter().filter(move |packet| target.contains(&packet.destination()) == is_own)
        };
        let others = of(false).count().min(FOR_MINING - OWN_FOR_MINING);
        let mut chosen = of(true).choose_multiple(random, FOR_MINING - others);
        chosen.extend(of(false).choose_multiple(random, FOR_MINING - chosen.len()));
        chosen.into_iter().cloned().collect()
    }
}
