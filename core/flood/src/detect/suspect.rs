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
use crate::mine::{
    Analysis, DNS_PORT, Options, Packet, Pattern, Reaction, has_recurring_senders, holds_for_most,
};
use crate::tuning::TUNING;

/// A mitigation may take this many of a node's 32 payload entries.
const MAX_PAYLOAD_ENTRIES: usize = 4;
/// A finding for a prefix is narrowed to one host if that host gets this share of the flood.
const MAIN_HOST_SHARE: f64 = 0.98;
/// Fewer samples of other witnesses confirm nothing, whatever rate they stand for.
const CONFIRMING_SAMPLES: usize = 10;
/// If more than this share of the samples is left without the known senders, those did not cause the anomaly.
const UNKNOWN_SENDERS_SHARE: f64 = 0.9;
/// During a warm-up, the patterns must match this share of the anomaly.
const MIN_EARLY_SHARE: f64 = 0.5;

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
    /// Whether the node does not want the packet. An answered datagram may come from a crowd, but an unfinished handshake does not.
    pub fn is_unwanted(&self) -> bool {
        self.packet.reaction() != Reaction::Answered || self.packet.protocol() == TCP
    }

    /// Returns the packet, without its reaction if its sender was warming up.
    ///
    /// Such traffic may have been there all along. Without reactions, only reflection and abnormal packets get a pattern.
    fn packet_for_miner(&self) -> Packet {
        let packet = self.packet.clone();
        if self.is_early { packet.with_reaction(Reaction::Unknown) } else { packet }
    }
}

/// A target with unusually much traffic that it does not want, and the samples that are needed to describe it.
pub struct Suspect {
    pub(crate) target: IpNet,
    pub(crate) lasted_ms: i64,
    pub(crate) rate: Rate,
    /// The usual rate of all traffic.
    pub(crate) usual: Rate,
    pub(crate) usual_unwanted: Rate,
    /// Wanted packets per second above the usual.
    pub(crate) surge: f64,
    /// The protection's threshold.
    pub(crate) floor: Rate,
    /// The target's threshold, which is lower while it has a mitigation.
    pub(crate) current_floor: Rate,
    /// The share of the affected packets that is above the usual rate.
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
        let remaining_share = self.remove_known_senders();
        let is_still_anomalous = remaining_share > UNKNOWN_SENDERS_SHARE
            || self.rate.exceeds(self.current_floor.max(self.usual_unwanted));
        if !is_still_anomalous {
            return None;
        }
        self.discount_silence();

        let (patterns, mut remainder) = self.mine();
        let flood = self.flood_samples(&patterns);
        let flood_share = self.share(flood.len());
        if !self.is_worth_reporting(&patterns, flood_share) {
            return None;
        }

        let packets = Vec::from_iter(flood.iter().map(|sample| &sample.packet));
        if patterns.is_empty()
            && let Some(reason) = &mut remainder
        {
            self.append_details(reason, &packets);
        }
        Some(Finding {
            is_doubtful: patterns.is_empty() && !self.guards_uplink && self.may_be_real_senders(&packets),
            target: main_host(&packets).map_or(self.target, IpNet::from),
            sources: Sources::of(&packets, &patterns),
            patterns,
            remainder,
            lasted_ms: self.lasted_ms,
            rate: self.rate.scaled(flood_share),
            usual: self.usual,
            evidence: evidence_of(&flood),
            sole_witness: self.sole_witness(&flood),
        })
    }

    /// Returns the samples that a pattern matches. Without patterns, it returns the unwanted ones.
    fn flood_samples(&self, patterns: &[Pattern]) -> Vec<&AttackSample> {
        let is_flood = |sample: &&AttackSample| {
            if patterns.is_empty() {
                // The node reports what it drops by itself.
                !sample.is_defended && sample.is_unwanted()
            } else {
                patterns.iter().any(|pattern| pattern.matches(&sample.packet))
            }
        };
        self.attack.iter().filter(is_flood).collect()
    }

    fn is_worth_reporting(&self, patterns: &[Pattern], flood_share: f64) -> bool {
        let rate = self.rate.scaled(flood_share);
        if patterns.is_empty() {
            let exceeds_surge = rate.packets_per_second > TUNING.surge_factor * self.surge;
            return self.is_lasting && !self.is_early() && rate.exceeds(self.floor) && exceeds_surge;
        }
        // Any busy target looks abnormal while its usual rate is unknown, so the patterns must stand out on their own.
        !self.is_early() || (flood_share >= MIN_EARLY_SHARE && rate.exceeds(self.floor))
    }

    /// Extends the reason why a flood has no pattern.
    fn append_details(&self, reason: &mut String, packets: &[&Packet]) {
        if let Some(summary) = summary(packets) {
            reason.push_str(". ");
            reason.push_str(&summary);
        }
        if !self.disabled_defences.is_empty() {
            reason.push_str(". spec.defences turns some defences off");
        }
    }

    /// Whether the packets are datagrams that the node does not reject, or the retries of clients.
    fn may_be_real_senders(&self, packets: &[&Packet]) -> bool {
        let are_datagrams = holds_for_most(packets, |packet| {
            packet.protocol() != TCP && packet.reaction() != Reaction::Rejected
        });
        let has_mitigation = self.floor != self.current_floor;
        // Clients retry at a server that restarts, and the nodes have found no reason for a defence.
        let are_retries = self.disabled_defences.is_empty()
            && !has_mitigation
            && holds_for_most(packets, |packet| packet.reaction().is_visible())
            && has_recurring_senders(packets);
        are_datagrams || are_retries
    }

    /// Removes the samples of senders that used the same one-way service before. Returns the share of the samples that remains.
    fn remove_known_senders(&mut self) -> f64 {
        let known_senders = self.baseline.one_way_senders();
        let samples_before = self.attack.len();
        self.attack.retain(|sample| !known_senders.contains(&sample.packet));

        let remaining_share = self.attack.len() as f64 / samples_before as f64;
        self.rate = self.rate.scaled(remaining_share);
        self.excess_share = (self.excess_share / remaining_share).min(1.0);
        remaining_share
    }

    /// Removes the samples' reactions if the nodes never send anything from the target.
    ///
    /// Such a target may answer by another way, as a server behind IPVS in direct routing mode does. Its silence is no evidence.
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
        let refused = |reason: &str| (Vec::new(), Some(reason.to_owned()));

        // Exempt sources may be the whole excess. The other samples are then ordinary traffic.
        let droppable_share = self.share(self.droppable_samples().count());
        let droppable_excess = self.excess_share - (1.0 - droppable_share);
        let is_mostly_exempt = droppable_share < 0.5;
        let is_rest_ordinary = droppable_excess <= droppable_share / 2.0;
        if is_mostly_exempt && is_rest_ordinary {
            return refused("the flood comes from neverDrop addresses");
        }
        if !self.has_enough_samples {
            return refused("too few samples: raise the sampling budget in the fleet configuration");
        }

        let options = Options {
            excess_share: Some(droppable_excess.max(0.0) / droppable_share),
            max_payload_entries: Some(MAX_PAYLOAD_ENTRIES),
            uses_reactions: true,
            ..Options::default()
        };
        let packets: Vec<Packet> = self.droppable_samples().map(AttackSample::packet_for_miner).collect();
        let Analysis { patterns, remainder, .. } = self.baseline.mine(&self.target, &packets, &options);

        let patterns = self.patterns_for_mitigation(patterns);
        if patterns.is_empty() && remainder.is_none() {
            return refused("a pattern could drop clients, and no node has found a safe defence");
        }
        (patterns, remainder)
    }

    fn droppable_samples(&self) -> impl Iterator<Item = &AttackSample> {
        let is_exempt = |source| self.never_drop.iter().any(|set| set.contains(source));
        self.attack.iter().filter(move |sample| !is_exempt(sample.packet.source()))
    }

    /// Returns the safe patterns without the retry test, or else the first one with it.
    ///
    /// A pattern with the retry test has a mitigation of its own. The next analysis finds the omitted patterns again.
    fn patterns_for_mitigation(&self, mined: Vec<Pattern>) -> Vec<Pattern> {
        let safe = mined.into_iter().filter_map(|pattern| self.within_defence(pattern));
        let (mut with_retry_test, plain): (Vec<_>, Vec<_>) = safe.partition(Pattern::admits_retries);
        with_retry_test.truncate(1);
        if plain.is_empty() { with_retry_test } else { plain }
    }

    /// Keeps a pattern from dropping what the node's own rule would spare. It adds the retry test, or leaves the pattern to the routers,
    /// because only the node knows which of its ports are open. Returns `None` if no router would get it either.
    fn within_defence(&self, mut pattern: Pattern) -> Option<Pattern> {
        // Resolvers do not retry. Nor may a trickle reach a server that accepts the flood's requests.
        let (_, port) = pattern.service();
        let is_truncated =
            port == Some(DNS_PORT) && !self.disabled_defences.contains(&Defence::DnsTruncation);
        let matches_requests =
            || is_truncated || self.answered.iter().any(|sample| pattern.matches(&sample.packet));
        match pattern.refines().filter(|defence| !self.disabled_defences.contains(defence)) {
            Some(Defence::UnrequestedUdp) if !matches_requests() => return Some(pattern.admitting_retries()),
            Some(Defence::UnrequestedUdp | Defence::NoReceiver) => pattern.is_for_routers = true,
            _ => {}
        }
        if pattern.is_for_routers && !self.guards_uplink {
            return None;
        }
        Some(pattern)
    }

    /// Whether most samples come from senders that were still warming up.
    fn is_early(&self) -> bool {
        let early = self.attack.iter().filter(|sample| sample.is_early).count();
        self.share(early) > 0.5
    }

    /// Returns the witness with the most samples, unless the others confirm the flood.
    fn sole_witness(&self, flood: &[&AttackSample]) -> Option<Witness> {
        let mut by_witness = BTreeMap::<&Witness, usize>::new();
        for sample in flood {
            *by_witness.entry(&sample.witness).or_default() += 1;
        }
        let (main_witness, main_samples) = by_witness.into_iter().max_by_key(|(_, samples)| *samples)?;

        let other_samples = flood.len() - main_samples;
        let rate_of_others = self.rate.scaled(self.share(other_samples));
        let is_confirmed = other_samples >= CONFIRMING_SAMPLES
            && rate_of_others.exceeds(self.floor.scaled(TUNING.confirmation_share));
        if is_confirmed { None } else { Some(main_witness.clone()) }
    }

    fn share(&self, samples: usize) -> f64 {
        samples as f64 / self.attack.len() as f64
    }
}

/// Returns the destination of nearly all packets, if there is one.
fn main_host(packets: &[&Packet]) -> Option<IpAddr> {
    let mut destinations: Vec<IpAddr> = packets.iter().map(|packet| packet.destination()).collect();
    destinations.sort_unstable();
    let median = *destinations.get(destinations.len() / 2)?;
    let count = destinations.iter().filter(|destination| **destination == median).count();
    (count as f64 >= MAIN_HOST_SHARE * destinations.len() as f64).then_some(median)
}

/// Returns evenly spaced packets of the flood.
fn evidence_of(flood: &[&AttackSample]) -> Vec<CapturedPacket> {
    let step = flood.len().div_ceil(MAX_EVIDENCE).max(1);
    flood.iter().step_by(step).map(|sample| sample.captured.clone()).collect()
}
