//! The baseline as one analysis sees it.

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use rand::seq::IteratorRandom;
use sluice_plan::protocol::TCP;

use crate::mine::{Analysis, MIN_BASELINE_SAMPLES, Options, Packet, Pattern, Reaction, mine};

/// The miner gets at most this many samples, which bounds its time.
const MAX_MINED_SAMPLES: usize = 8_000;
/// The target's samples have precedence up to this number. The rest of the room is for other destinations.
const MAX_TARGET_SAMPLES: usize = 6_000;
/// The miner runs at most this often in each analysis.
const MAX_RUNS: usize = 3;
/// Each run adds at most this many of the samples that its patterns match to the next run.
const MAX_COUNTEREXAMPLES: usize = 500;

pub(super) struct Learned {
    pub is_doubtful: bool,
    pub packet: Packet,
}

pub(crate) struct Snapshot {
    pub(super) samples: Vec<Arc<Learned>>,
    pub(super) seed: u64,
}

/// The senders that use a service without getting answers, as syslog clients do.
pub(crate) struct OneWaySenders(HashSet<ServiceUse>);

#[derive(PartialEq, Eq, Hash)]
struct ServiceUse {
    source: IpAddr,
    destination: IpAddr,
    protocol: u8,
    destination_port: Option<u16>,
}

impl OneWaySenders {
    pub fn contains(&self, packet: &Packet) -> bool {
        one_way_use(packet).is_some_and(|service_use| self.0.contains(&service_use))
    }
}

fn one_way_use(packet: &Packet) -> Option<ServiceUse> {
    let is_silent = matches!(packet.reaction(), Reaction::Unanswered | Reaction::Unknown);
    if packet.protocol() == TCP || !is_silent {
        return None;
    }
    Some(ServiceUse {
        source: packet.source(),
        destination: packet.destination(),
        protocol: packet.protocol(),
        destination_port: packet.destination_port(),
    })
}

impl Snapshot {
    fn ordinary(&self) -> impl Iterator<Item = &Packet> {
        self.samples.iter().filter(|sample| !sample.is_doubtful).map(|sample| &sample.packet)
    }

    /// Returns the samples that no pattern may match.
    ///
    /// After an idle time, all traffic has grown fast and is doubtful. It then stands in, because it can only rule patterns out.
    fn contrast(&self) -> impl Iterator<Item = &Packet> {
        let is_thin = self.ordinary().count() < MIN_BASELINE_SAMPLES;
        self.samples.iter().filter(move |sample| is_thin || !sample.is_doubtful).map(|sample| &sample.packet)
    }

    pub fn one_way_senders(&self) -> OneWaySenders {
        OneWaySenders(self.ordinary().filter_map(one_way_use).collect())
    }

    pub fn has_reactions_at(&self, target: &IpNet) -> bool {
        let mut packets = self.samples.iter().map(|sample| &sample.packet);
        packets.any(|packet| packet.reaction().is_visible() && target.contains(&packet.destination()))
    }

    /// Finds patterns that match no ordinary sample. Failing that, it finds patterns that match only a few unwanted samples, and spares
    /// their senders.
    pub fn mine(&self, target: &IpNet, attack: &[Packet], options: &Options) -> Analysis {
        let mine_against = |samples| Miner { samples, target, seed: self.seed }.mine(attack, options);
        let strict = mine_against(self.contrast().collect());
        let (mut ignored, others): (Vec<_>, Vec<_>) =
            self.contrast().partition(|packet| packet.reaction().is_ignored_or_rejected());
        if !strict.patterns.is_empty() || ignored.is_empty() {
            return strict;
        }

        ignored.retain(|packet| target.contains(&packet.destination()));
        let mut lenient = mine_against(others);
        lenient.patterns =
            lenient.patterns.into_iter().filter_map(|pattern| pattern.despite(&ignored, attack)).collect();
        if lenient.patterns.is_empty() { strict } else { lenient }
    }
}

struct Miner<'a> {
    samples: Vec<&'a Packet>,
    target: &'a IpNet,
    seed: u64,
}

impl Miner<'_> {
    /// Finds patterns that match none of the samples.
    ///
    /// The miner gets only a subset, which bounds its time. If a pattern matches samples outside of that subset, it runs again with them.
    fn mine(&self, attack: &[Packet], options: &Options) -> Analysis {
        let mut subset = self.random_subset();
        let mut analysis = mine(attack, &subset, options);
        for _ in 1..MAX_RUNS {
            let matches = |packet: &&Packet| analysis.patterns.iter().any(|pattern| pattern.matches(packet));
            let counterexamples = self.samples.iter().copied().filter(matches).take(MAX_COUNTEREXAMPLES);
            let size_before = subset.len();
            subset.extend(counterexamples.cloned());
            if subset.len() == size_before {
                return self.with_baseline_size(analysis);
            }
            analysis = mine(attack, &subset, options);
        }

        let is_safe = |pattern: &Pattern| !self.samples.iter().any(|packet| pattern.matches(packet));
        if !analysis.patterns.iter().all(is_safe) {
            analysis.patterns.retain(is_safe);
            analysis.remainder =
                Some("every pattern for a part of the flood also matches ordinary traffic".to_owned());
        }
        self.with_baseline_size(analysis)
    }

    fn with_baseline_size(&self, mut analysis: Analysis) -> Analysis {
        for pattern in &mut analysis.patterns {
            pattern.set_baseline_samples(self.samples.len());
        }
        analysis
    }

    fn random_subset(&self) -> Vec<Packet> {
        let random = &mut SmallRng::seed_from_u64(self.seed);
        let is_to_target = |packet: &&Packet| self.target.contains(&packet.destination());
        let to_target = self.samples.iter().copied().filter(is_to_target);
        let to_others = self.samples.iter().copied().filter(|packet| !is_to_target(packet));

        let reserved_for_others = to_others.clone().count().min(MAX_MINED_SAMPLES - MAX_TARGET_SAMPLES);
        let mut chosen = to_target.sample(random, MAX_MINED_SAMPLES - reserved_for_others);
        chosen.extend(to_others.sample(random, MAX_MINED_SAMPLES - chosen.len()));
        chosen.into_iter().cloned().collect()
    }
}
