//! The baseline as one analysis sees it.

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use rand::seq::IteratorRandom;
use sluice_plan::protocol::TCP;

use crate::mine::{Analysis, Options, Packet, Pattern, Reaction, mine};

/// The miner gets this many samples: the target's own first, and at least some of the others.
const FOR_MINING: usize = 8_000;
const OWN_FOR_MINING: usize = 6_000;
/// The miner runs at most this often for one analysis. Each run adds at most this many samples for the next.
const RUNS: usize = 3;
const COUNTEREXAMPLES: usize = 500;

pub(super) struct Learned {
    pub is_doubtful: bool,
    pub packet: Packet,
}

pub(crate) struct Snapshot {
    pub(super) samples: Vec<Arc<Learned>>,
    pub(super) seed: u64,
}

/// The senders that use a service without getting answers, as syslog clients do.
pub(crate) struct OneWaySenders(HashSet<Use>);

/// A source, a destination, a protocol and a destination port.
type Use = (IpAddr, IpAddr, u8, Option<u16>);

impl OneWaySenders {
    pub fn contains(&self, packet: &Packet) -> bool {
        one_way_use(packet).is_some_and(|found| self.0.contains(&found))
    }
}

fn one_way_use(packet: &Packet) -> Option<Use> {
    let is_one_way =
        packet.protocol() != TCP && matches!(packet.reaction(), Reaction::Unanswered | Reaction::Unknown);
    is_one_way.then(|| (packet.source(), packet.destination(), packet.protocol(), packet.destination_port()))
}

impl Snapshot {
    fn ordinary(&self) -> impl Iterator<Item = &Packet> {
        self.samples.iter().filter(|sample| !sample.is_doubtful).map(|sample| &sample.packet)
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
        let miner = |samples| Miner { samples, target, seed: self.seed }.mine(attack, options);
        let strict = miner(self.ordinary().collect());
        let is_unwanted =
            |packet: &&Packet| matches!(packet.reaction(), Reaction::Unanswered | Reaction::Rejected);
        let (unwanted, others): (Vec<_>, Vec<_>) = self.ordinary().partition(is_unwanted);
        if !strict.patterns.is_empty() || unwanted.is_empty() {
            return strict;
        }
        let own: Vec<&Packet> =
            unwanted.into_iter().filter(|packet| target.contains(&packet.destination())).collect();
        let mut bold = miner(others);
        bold.patterns =
            bold.patterns.into_iter().filter_map(|pattern| pattern.despite(&own, attack)).collect();
        if bold.patterns.is_empty() { strict } else { bold }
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
    /// The miner gets only a part, which bounds its time. If a pattern matches samples outside of that part, it runs again with them.
    fn mine(&self, attack: &[Packet], options: &Options) -> Analysis {
        let mut part = self.part();
        let mut analysis = mine(attack, &part, options);
        for _ in 1..RUNS {
            let matches = |packet: &&Packet| analysis.patterns.iter().any(|pattern| pattern.matches(packet));
            let before = part.len();
            part.extend(self.samples.iter().copied().filter(matches).take(COUNTEREXAMPLES).cloned());
            if part.len() == before {
                return self.verified(analysis);
            }
            analysis = mine(attack, &part, options);
        }
        let is_safe = |pattern: &Pattern| !self.samples.iter().any(|packet| pattern.matches(packet));
        if !analysis.patterns.iter().all(is_safe) {
            analysis.patterns.retain(is_safe);
            analysis.remainder =
                Some("every pattern for a part of the flood also matches ordinary traffic".to_owned());
        }
        self.verified(analysis)
    }

    fn verified(&self, mut analysis: Analysis) -> Analysis {
        analysis.patterns.iter_mut().for_each(|pattern| pattern.set_baseline_samples(self.samples.len()));
        analysis
    }

    fn part(&self) -> Vec<Packet> {
        let random = &mut SmallRng::seed_from_u64(self.seed);
        let of = |is_own| {
            self.samples
                .iter()
                .copied()
                .filter(move |packet| self.target.contains(&packet.destination()) == is_own)
        };
        let others = of(false).count().min(FOR_MINING - OWN_FOR_MINING);
        let mut chosen = of(true).sample(random, FOR_MINING - others);
        chosen.extend(of(false).sample(random, FOR_MINING - chosen.len()));
        chosen.into_iter().cloned().collect()
    }
}
