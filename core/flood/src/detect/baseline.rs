//! A reservoir of ordinary packets. A sample that the node may not want enters it only after a quarantine, so that the start of a
//! flood is not learned.

mod snapshot;

use std::collections::VecDeque;
use std::sync::Arc;

use ipnet::IpNet;
use rand::RngExt;
use rand::rngs::SmallRng;
use snapshot::Learned;

use crate::detect::rate::Interval;
use crate::mine::{Packet, Reaction};
pub(crate) use snapshot::Snapshot;

const QUARANTINE_MS: i64 = 3_000;
/// Once the reservoir is full, this many samples per second replace random ones. It then spans about ten minutes.
const REPLACEMENTS_PER_SECOND: f64 = 100.0;

/// The result of a sample's quarantine.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    Ordinary,
    /// Its class was growing fast, so it may belong to a flood that ramps up.
    Doubtful,
    /// It arrived during an anomaly or an attack, and is not learned.
    Tainted,
}

pub(crate) struct Baseline {
    samples: Vec<Arc<Learned>>,
    quarantine: VecDeque<Quarantined>,
    /// The probability that an offered sample is taken.
    admission: f64,
    /// The number of samples that were offered since the last tick.
    offered: u64,
    capacity: usize,
}

struct Quarantined {
    arrived: i64,
    packet: Packet,
}

impl Baseline {
    pub fn new(capacity: usize) -> Baseline {
        Baseline { samples: Vec::new(), quarantine: VecDeque::new(), admission: 1.0, offered: 0, capacity }
    }

    pub fn len(&self) -> usize {
        self.samples.len()
    }

    /// Returns the samples that are certainly no part of a flood, except those that the node has rejected.
    pub fn ordinary(&self) -> impl Iterator<Item = &Packet> {
        let certain = self.samples.iter().filter(|sample| !sample.is_doubtful).map(|sample| &sample.packet);
        certain.filter(|packet| packet.reaction() != Reaction::Rejected)
    }

    pub fn offer(&mut self, packet: Packet, now: i64, random: &mut SmallRng) {
        let is_admitted = self.draw_admission(random);
        if is_admitted && self.quarantine.len() < self.capacity {
            self.quarantine.push_back(Quarantined { arrived: now, packet });
        }
    }

    /// Like [`Baseline::offer`], without the quarantine.
    pub fn offer_wanted(&mut self, packet: Packet, random: &mut SmallRng) {
        let is_admitted = self.draw_admission(random);
        if is_admitted {
            self.insert(Learned { is_doubtful: false, packet }, random);
        }
    }

    /// Counts an offered sample, and decides at random whether the reservoir takes it.
    fn draw_admission(&mut self, random: &mut SmallRng) -> bool {
        self.offered += 1;
        random.random::<f64>() < self.admission
    }

    fn insert(&mut self, sample: Learned, random: &mut SmallRng) {
        if self.samples.len() < self.capacity {
            self.samples.push(Arc::new(sample));
        } else {
            self.samples[random.random_range(0..self.capacity)] = Arc::new(sample);
        }
    }

    /// Discards the target's samples that are still in quarantine.
    pub fn discard_recent(&mut self, target: &IpNet) {
        self.quarantine.retain(|sample| !target.contains(&sample.packet.destination()));
    }

    /// Ends the quarantine of the samples that are old enough. `standing_of` gets each packet with the time of its arrival.
    pub fn tick(
        &mut self,
        now: i64,
        interval: Interval,
        random: &mut SmallRng,
        standing_of: impl Fn(i64, &Packet) -> Standing,
    ) {
        let is_due = |sample: &mut Quarantined| now - sample.arrived >= QUARANTINE_MS;
        while let Some(Quarantined { arrived, packet }) = self.quarantine.pop_front_if(is_due) {
            let standing = standing_of(arrived, &packet);
            if standing != Standing::Tainted {
                self.insert(Learned { is_doubtful: standing == Standing::Doubtful, packet }, random);
            }
        }

        let offered = std::mem::take(&mut self.offered).max(1) as f64;
        let has_room = self.samples.len() < self.capacity;
        self.admission = if has_room { 1.0 } else { REPLACEMENTS_PER_SECOND * interval.seconds / offered };
    }

    pub fn snapshot(&self, random: &mut SmallRng) -> Snapshot {
        Snapshot { samples: self.samples.clone(), seed: random.random() }
    }
}
