//! Turns an anomaly into a finding. This is the expensive step, so it borrows nothing and can run on another thread.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use sluice_address_set::AddressSet;
use sluice_plan::protocol::TCP;
use sluice_policy::Defence;

use crate::detect::baseline::Snapshot;
use crate::detect::captured::CapturedPacket;
use crate::detect::known::{CONFIRMING, FAILSAFE_SHARE};
use crate::detect::rate::Rate;
use crate::detect::sample::Witness;
use crate::detect::sources::Sources;
use crate::detect::summary::summary;
use crate::mine::{Analysis, Options, Packet, Pattern, Reaction, Situation, defend};

/// A mitigation may take this many of a node's 32 payload entries.
const MAX_PAYLOAD_ENTRIES: usize = 4;
/// Packets that a finding keeps as evidence.
const EVIDENCE: usize = 64;
/// A finding for a prefix is narrowed to one host if that host gets this share of the flood.
const ONE_HOST: f64 = 0.98;
/// Fewer samples of other witnesses confirm nothing, whatever rate they stand for.
const CONFIRMING_SAMPLES: usize = 10;
/// A surge brings unwanted packets with it, such as the SYNs of distant clients or a switch's view of the same flows. An anomaly
/// without a pattern is therefore reported only if it exceeds the growth of the wanted traffic by this factor.
const BEYOND_SURGE: f64 = 1.5;

pub(crate) struct AttackSample {
    pub packet: Packet,
    pub captured: CapturedPacket,
    pub witness: Witness,
    /// Its sender was still warming up.
    pub is_early: bool,
    pub is_at_failsafe: bool,
    /// A defence that its node has armed dropped it.
    pub is_defended: bool,
}

/// A target with unusually much traffic that it does not want, and the samples that are needed to describe it.
pub struct Suspect {
    pub(crate) target: IpNet,
    /// When the flood began.
    pub(crate) start: i64,
    pub(crate) rate: Rate,
    /// The usual rate of all traffic, and of its unwanted part.
    pub(crate) usual: Rate,
    pub(crate) usual_unwanted: Rate,
    /// Wanted packets per second above the usual.
    pub(crate) surge: f64,
    /// The protection's threshold, and the lower one that holds while the target has a mitigation.
    pub(crate) floor: Rate,
    pub(crate) current_floor: Rate,
    /// The least rate of one vector.
    pub(crate) vector_floor: Rate,
    pub(crate) excess_share: f64,
    pub(crate) attack: Vec<AttackSample>,
    pub(crate) baseline: Snapshot,
    pub(crate) never_drop: Vec<Arc<AddressSet>>,
    /// Whether the anomaly has lasted long enough to be reported without a pattern.
    pub(crate) is_lasting: bool,
    pub(crate) may_defend: bool,
    pub(crate) guards_uplink: bool,
    pub(crate) disabled_defences: Vec<Defence>,
    pub(crate) has_enough_samples: bool,
}

/// A flood.
#[derive(Clone, Debug, PartialEq)]
pub struct Finding {
    pub target: IpNet,
    /// Empty if no pattern is safe.
    pub patterns: Vec<Pattern>,
    /// Why a part of the flood has no pattern.
    pub remainder: Option<String>,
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
            [] if sample.is_defended && !self.guards_uplink => false,
            // A datagram that was answered may as well come from a crowd. A handshake that never completes does not.
            [] => sample.packet.reaction() != Reaction::Answered || sample.packet.protocol() == TCP,
            patterns => patterns.iter().any(|pattern| pattern.matches(&sample.packet)),
        };
        let flood: Vec<&AttackSample> = self.attack.iter().filter(is_flood).collect();
        let (share, is_early) = (self.share(flood.len()), self.is_early());
        let rate = self.rate.scaled(share);
        let is_worth_it = if patterns.is_empty() {
            self.is_lasting
                && !is_early
                && rate.exceeds(self.floor)
                && rate.packets_per_second > BEYOND_SURGE * self.surge
        } else {
            // Any busy target looks abnormal while its usual rate is unknown, so the patterns must stand out on their own.
            !is_early || (share >= 0.5 && rate.exceeds(self.floor))
        };
        if !is_worth_it {
            return None;
        }
        if let Some(reason) = remainder.as_mut().filter(|_| patterns.is_empty()) {
            reason.extend(summary(flood.iter().map(|sample| &sample.packet)).map(|text| format!(". {text}")));
        }
        let target = main_host(flood.iter().map(|sample| sample.packet.destination()).collect())
            .map_or(self.target, IpNet::from);
        let spread = flood.iter().step_by(flood.len().div_ceil(EVIDENCE).max(1));
        let (evidence, sole_witness) =
            (spread.map(|sample| sample.captured.clone()).collect(), self.sole_witness(&flood));
        let sources = Sources::of(&flood.iter().map(|sample| &sample.packet).collect::<Vec<_>>(), &patterns);
        let may_be_real = |sample: &&&AttackSample| {
            sample.packet.protocol() != TCP && sample.packet.reaction() != Reaction::Rejected
        };
        let is_doubtful = patterns.is_empty()
            && !self.guards_uplink
            && flood.iter().filter(may_be_real).count() * 2 > flood.len();
        Some(Finding {
            is_doubtful,
            target,
            patterns,
            remainder,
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
        let droppable: Vec<Packet> = packets.filter(|packet| !is_exempt(packet)).cloned().collect();
        // Exempt sources may be the whole excess. The other samples are then ordinary traffic.
        let droppable_share = self.share(droppable.len());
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
        self.choose(&droppable, patterns, remainder)
    }

    /// Chooses between the miner's result and a defence.
    fn choose(
        &self,
        droppable: &[Packet],
        patterns: Vec<Pattern>,
        remainder: Option<String>,
    ) -> (Vec<Pattern>, Option<String>) {
        let disabled = &self.disabled_defences[..];
        // The failsafe overrides a pattern, and not a defence.
        if patterns.is_empty() || self.is_at_failsafe() {
            if !self.may_defend {
                return (Vec::new(), remainder);
            }
            if let Some(defence) = self.defend(droppable, &patterns, disabled) {
                return (vec![defence], None);
            }
        }
        match &patterns[..] {
            [] if !disabled.is_empty() => {
                let reason = |defence: Pattern| {
                    format!("{} would stop it, but spec.defences turns that off", defence.vector())
                };
                (patterns, self.defend(droppable, &[], &[]).map(reason).or(remainder))
            }
            _ if !disabled.contains(&Defence::UnrequestedUdp) => (admitting_retries(patterns), remainder),
            _ => (patterns, remainder),
        }
    }

    /// Returns a defence if the packets that it covers are a notable vector.
    fn defend(&self, droppable: &[Packet], patterns: &[Pattern], disabled: &[Defence]) -> Option<Pattern> {
        let [baseline, recent] = self.baseline.of_target(&self.target, self.start);
        let situation = Situation {
            baseline: &baseline,
            recent: &recent,
            usual_rate: self.usual.packets_per_second,
            disabled,
            is_lasting: self.is_lasting,
            is_early: self.is_early(),
            is_at_failsafe: self.is_at_failsafe(),
            has_pattern: droppable
                .iter()
                .any(|packet| packet.is_syn() && patterns.iter().any(|one| one.matches(packet))),
        };
        let defence = defend(droppable, &situation)?;
        let covered = self.share(droppable.iter().filter(|packet| defence.matches(packet)).count());
        let rate = self.rate.scaled(covered);
        (rate.exceeds(self.vector_floor) && rate.packets_per_second > BEYOND_SURGE * self.surge)
            .then_some(defence)
    }

    fn is_early(&self) -> bool {
        self.share(self.attack.iter().filter(|sample| sample.is_early).count()) > 0.5
    }

    fn is_at_failsafe(&self) -> bool {
        self.share(self.attack.iter().filter(|sample| sample.is_at_failsafe).count()) > FAILSAFE_SHARE
    }

    fn sole_witness(&self, flood: &[&AttackSample]) -> Option<Witness> {
        let mut samples = BTreeMap::<&Witness, usize>::new();
        flood.iter().for_each(|sample| *samples.entry(&sample.witness).or_default() += 1);
        let (largest, own) = samples.into_iter().max_by_key(|(_, samples)| *samples)?;
        let others = flood.len() - own;
        let is_confirmed = others >= CONFIRMING_SAMPLES
            && self.rate.scaled(self.share(others)).exceeds(self.floor.scaled(CONFIRMING));
        (!is_confirmed).then(|| largest.clone())
    }

    fn share(&self, samples: usize) -> f64 {
        samples as f64 / self.attack.len() as f64
    }
}

/// Adds the retry test to the patterns that need it. That makes them defences, and a defence is a mitigation of its own. The plain
/// patterns therefore come first, and the next analysis finds the rest again.
fn admitting_retries(patterns: Vec<Pattern>) -> Vec<Pattern> {
    let (mut defences, plain): (Vec<_>, Vec<_>) =
        patterns.into_iter().map(Pattern::admitting_retries).partition(Pattern::admits_retries);
    defences.truncate(1);
    if plain.is_empty() { defences } else { plain }
}

/// Returns the destination of nearly all packets, if there is one.
fn main_host(mut destinations: Vec<IpAddr>) -> Option<IpAddr> {
    destinations.sort_unstable();
    let median = *destinations.get(destinations.len() / 2)?;
    let count = destinations.iter().filter(|destination| **destination == median).count();
    (count as f64 >= ONE_HOST * destinations.len() as f64).then_some(median)
}
