//! Turns an anomaly into a finding. This is the expensive step, so it borrows nothing and can run on another thread.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use sluice_address_set::AddressSet;
use sluice_plan::protocol::TCP;
use sluice_policy::Defence;

use crate::detect::baseline::Snapshot;
use crate::detect::captured::{CapturedPacket, MAX_EVIDENCE};
use crate::detect::rate::Rate;
use crate::detect::sample::Witness;
use crate::detect::sources::Sources;
use crate::detect::summary::summary;
use crate::mine::{Analysis, DNS_PORT, Options, Packet, Pattern, Reaction, has_recurring_senders};
use crate::tuning::TUNING;

/// A mitigation may take this many of a node's 32 payload entries.
const MAX_PAYLOAD_ENTRIES: usize = 4;
/// A finding for a prefix is narrowed to one host if that host gets this share of the flood.
const ONE_HOST: f64 = 0.98;
/// Fewer samples of other witnesses confirm nothing, whatever rate they stand for.
const CONFIRMING_SAMPLES: usize = 10;

pub(crate) struct AttackSample {
    pub packet: Packet,
    pub captured: CapturedPacket,
    pub witness: Witness,
    /// Its sender was still warming up.
    pub is_early: bool,
    /// Its node has armed or proposed a rule for it.
    pub is_defended: bool,
}

impl AttackSample {
    /// An answered datagram may as well come from a crowd. A handshake that never completes does not.
    pub fn is_unwanted(&self) -> bool {
        self.packet.reaction() != Reaction::Answered || self.packet.protocol() == TCP
    }
}

/// A target with unusually much traffic that it does not want, and the samples that are needed to describe it.
pub struct Suspect {
    pub(crate) target: IpNet,
    pub(crate) lasted_ms: i64,
    pub(crate) rate: Rate,
    /// The usual rate of all traffic, and of its unwanted part.
    pub(crate) usual: Rate,
    pub(crate) usual_unwanted: Rate,
    /// Wanted packets per second above the usual.
    pub(crate) surge: f64,
    /// The protection's threshold, and the lower one that holds while the target has a mitigation.
    pub(crate) floor: Rate,
    pub(crate) current_floor: Rate,
    pub(crate) excess_share: f64,
    pub(crate) attack: Vec<AttackSample>,
    /// The samples that a node has answered since the anomaly began.
    pub(crate) answered: Vec<AttackSample>,
    pub(crate) baseline: Snapshot,
    pub(crate) never_drop: Vec<Arc<AddressSet>>,
    /// Whether the anomaly has lasted long enough to be reported without a pattern.
    pub(crate) is_lasting: bool,
    pub(crate) guards_uplink: bool,
    pub(crate) disabled_defences: Vec<Defence>,
    pub(crate) has_enough_samples: bool,
}

/// A flood.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Finding {
    pub target: IpNet,
    /// Empty if no pattern is safe.
    pub patterns: Vec<Pattern>,
    /// Why a part of the flood has no pattern.
    pub remainder: Option<String>,
    /// The time since it began.
    pub lasted_ms: i64,
    pub rate: Rate,
    pub usual: Rate,
    pub evidence: Vec<CapturedPacket>,
    /// Set if no second witness confirms the flood.
    pub sole_witness: Option<Witness>,
    pub sources: Sources,
    /// It has no pattern, and real senders could cause the same traffic.
    pub is_doubtful: bool,
}

impl Suspect {
    /// Returns `None` if there is no safe pattern and the anomaly is not worth a report.
    pub fn analyse(mut self) -> Option<Finding> {
        self.remove_known_senders()?;
        self.discount_silence();
        let (patterns, mut remainder) = self.mine();
        let is_flood = |sample: &&AttackSample| match &patterns[..] {
            // The node reports what it drops by itself.
            [] => !sample.is_defended && sample.is_unwanted(),
            patterns => patterns.iter().any(|pattern| pattern.matches(&sample.packet)),
        };
        let flood: Vec<&AttackSample> = self.attack.iter().filter(is_flood).collect();
        let (share, is_early) = (self.share(flood.len()), self.is_early());
        let rate = self.rate.scaled(share);
        let is_worth_it = if patterns.is_empty() {
            self.is_lasting
                && !is_early
                && rate.exceeds(self.floor)
                && rate.packets_per_second > TUNING.surge_factor * self.surge
        } else {
            // Any busy target looks abnormal while its usual rate is unknown, so the patterns must stand out on their own.
            !is_early || (share >= 0.5 && rate.exceeds(self.floor))
        };
        if !is_worth_it {
            return None;
        }
        if let Some(reason) = remainder.as_mut().filter(|_| patterns.is_empty()) {
            reason.extend(summary(flood.iter().map(|sample| &sample.packet)).map(|text| format!(". {text}")));
            reason.extend(self.disabled_defences.first().map(|_| ". spec.defences turns some defences off"));
        }
        let target = main_host(flood.iter().map(|sample| sample.packet.destination()).collect())
            .map_or(self.target, IpNet::from);
        let spread = flood.iter().step_by(flood.len().div_ceil(MAX_EVIDENCE).max(1));
        let (evidence, sole_witness) =
            (spread.map(|sample| sample.captured.clone()).collect(), self.sole_witness(&flood));
        let packets = Vec::from_iter(flood.iter().map(|sample| &sample.packet));
        let sources = Sources::of(&packets, &patterns);
        let is_mostly =
            |holds: fn(&&&Packet) -> bool| packets.iter().filter(holds).count() * 2 > packets.len();
        // Clients retry at a server that restarts, and the nodes have found no reason for a defence.
        let are_retries = self.disabled_defences.is_empty()
            && self.floor == self.current_floor
            && is_mostly(|packet| packet.reaction().is_visible())
            && has_recurring_senders(&packets);
        let may_be_real =
            is_mostly(|packet| packet.protocol() != TCP && packet.reaction() != Reaction::Rejected);
        let is_doubtful = patterns.is_empty() && !self.guards_uplink && (may_be_real || are_retries);
        Some(Finding {
            is_doubtful,
            target,
            patterns,
            remainder,
            lasted_ms: self.lasted_ms,
            rate,
            usual: self.usual,
            evidence,
            sole_witness,
            sources,
        })
    }

    /// Removes the samples of senders that used the same one-way service before. Returns `None` if they were the anomaly.
    fn remove_known_senders(&mut self) -> Option<()> {
        let (known, before) = (self.baseline.one_way_senders(), self.attack.len());
        self.attack.retain(|sample| !known.contains(&sample.packet));
        let share = self.attack.len() as f64 / before as f64;
        (self.rate, self.excess_share) = (self.rate.scaled(share), (self.excess_share / share).min(1.0));
        (share > 0.9 || self.rate.exceeds(self.current_floor.max(self.usual_unwanted))).then_some(())
    }

    /// A target from which the nodes never send anything may answer by another way, as a server behind IPVS in direct routing mode
    /// does. Its silence is no evidence.
    fn discount_silence(&mut self) {
        let has_reactions = self.attack.iter().any(|sample| sample.packet.reaction().is_visible());
        if !has_reactions && !self.baseline.has_reactions_at(&self.target) {
            for sample in &mut self.attack {
                sample.packet = sample.packet.clone().with_reaction(Reaction::Unknown);
            }
        }
    }

    /// Returns the patterns, and the reason why they do not cover everything.
    fn mine(&self) -> (Vec<Pattern>, Option<String>) {
        let is_exempt = |packet: &Packet| self.never_drop.iter().any(|set| set.contains(packet.source()));
        let packets = self.attack.iter().map(|sample| &sample.packet);
        // Exempt sources may be the whole excess. The other samples are then ordinary traffic.
        let droppable_share = self.share(packets.filter(|packet| !is_exempt(packet)).count());
        let excess = self.excess_share - (1.0 - droppable_share);
        let refused = |reason: &str| (Vec::new(), Some(reason.to_owned()));
        if droppable_share < 0.5 && excess <= droppable_share / 2.0 {
            return refused("the flood comes from neverDrop addresses");
        }
        if !self.has_enough_samples {
            return refused("too few samples: raise the sampling budget in the fleet configuration");
        }
        let options = Options {
            excess_share: Some(excess.max(0.0) / droppable_share),
            max_payload_entries: Some(MAX_PAYLOAD_ENTRIES),
            uses_reactions: true,
            ..Options::default()
        };
        // Early traffic may be steady traffic of any kind. Without reactions, only reflection and abnormal packets get a pattern.
        let for_miner = |sample: &AttackSample| {
            sample.packet.clone().with_reaction(if sample.is_early {
                Reaction::Unknown
            } else {
                sample.packet.reaction()
            })
        };
        let for_miner: Vec<Packet> =
            self.attack.iter().map(for_miner).filter(|packet| !is_exempt(packet)).collect();
        let Analysis { patterns, remainder, .. } = self.baseline.mine(&self.target, &for_miner, &options);
        // Patterns with the retry test have a mitigation of their own. The next analysis finds the others again.
        let refined = patterns.into_iter().filter_map(|pattern| self.within_defence(pattern));
        let (mut tested, plain): (Vec<_>, Vec<_>) = refined.partition(Pattern::admits_retries);
        tested.truncate(1);
        let patterns = if plain.is_empty() { tested } else { plain };
        let reason = || "a pattern could drop clients, and no node has found a safe defence".to_owned();
        let remainder = remainder.or(patterns.is_empty().then(reason));
        (patterns, remainder)
    }

    /// Keeps a pattern from dropping what the node's own rule would spare. Only the node knows which of its ports are open.
    fn within_defence(&self, mut pattern: Pattern) -> Option<Pattern> {
        // Resolvers do not retry. Nor may a trickle reach a server that takes up the flood's requests.
        let is_truncated = pattern.service().1 == Some(DNS_PORT)
            && !self.disabled_defences.contains(&Defence::DnsTruncation);
        let matches_requests =
            || is_truncated || self.answered.iter().any(|sample| pattern.matches(&sample.packet));
        match pattern.refines().filter(|defence| !self.disabled_defences.contains(defence)) {
            Some(Defence::UnrequestedUdp) if !matches_requests() => return Some(pattern.admitting_retries()),
            Some(Defence::UnrequestedUdp | Defence::NoReceiver) => pattern.is_for_routers = true,
            _ => {}
        }
        (self.guards_uplink || !pattern.is_for_routers).then_some(pattern)
    }

    fn is_early(&self) -> bool {
        self.share(self.attack.iter().filter(|sample| sample.is_early).count()) > 0.5
    }

    fn sole_witness(&self, flood: &[&AttackSample]) -> Option<Witness> {
        let mut samples = BTreeMap::<&Witness, usize>::new();
        flood.iter().for_each(|sample| *samples.entry(&sample.witness).or_default() += 1);
        let (largest, own) = samples.into_iter().max_by_key(|(_, samples)| *samples)?;
        let others = flood.len() - own;
        let is_confirmed = others >= CONFIRMING_SAMPLES
            && self.rate.scaled(self.share(others)).exceeds(self.floor.scaled(TUNING.confirmation_share));
        (!is_confirmed).then(|| largest.clone())
    }

    fn share(&self, samples: usize) -> f64 {
        samples as f64 / self.attack.len() as f64
    }
}

/// Returns the destination of nearly all packets, if there is one.
fn main_host(mut destinations: Vec<IpAddr>) -> Option<IpAddr> {
    destinations.sort_unstable();
    let median = *destinations.get(destinations.len() / 2)?;
    let count = destinations.iter().filter(|destination| **destination == median).count();
    (count as f64 >= ONE_HOST * destinations.len() as f64).then_some(median)
}
