//! Follows the floods that already have patterns: their rates, their witnesses, and the node's reaction to what gets through.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;

use crate::detect::flow_spec::FlowSpecVerdict;
use crate::detect::rate::{Interval, Meter, Rate};
use crate::detect::regulars::Regulars;
use crate::detect::sample::{Fate, SAMPLE_DELAY_MS, Sample, Witness};
use crate::mine::{MAX_EXCEPTIONS, Name, Packet, Pattern, Reaction};
use crate::tuning::TUNING;

/// A rule is wrong if the node takes up this many of the last 32 packets that got through. Below the threshold, fewer are enough.
const ACCEPTED: u32 = 8;
const ACCEPTED_WITHOUT_FLOOD: u32 = 3;
/// The retry test admits clients on purpose, and they can hide its trickle. It is wrong only below this many ignored samples per second.
const IGNORED_BY_DEFENCE: f64 = 10.0;
/// The failsafe is worth a mention if it passes this share of a flood.
const FAILSAFE_SHARE: f64 = 0.1;

/// A flood that already has patterns. Its packets count neither towards anomalies nor towards the baseline.
#[derive(Clone, Debug)]
pub struct KnownFlood {
    pub name: String,
    pub target: IpNet,
    pub patterns: Vec<Pattern>,
    /// Set until a second witness has confirmed the flood.
    pub sole_witness: Option<Witness>,
    pub kind: RuleKind,
}

/// The leader judges only mined rules. It measures the floods of the rules that nodes have armed or proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RuleKind {
    Mined,
    Armed,
    Proposed,
}

impl KnownFlood {
    pub(crate) fn pattern_of(&self, packet: &Packet, is_defended: bool) -> Option<&Pattern> {
        let applies = match self.kind {
            RuleKind::Mined => true,
            RuleKind::Armed => is_defended,
            RuleKind::Proposed => !packet.reaction().is_welcome(),
        };
        let patterns = (applies && self.target.contains(&packet.destination())).then_some(&self.patterns)?;
        patterns.iter().find(|pattern| pattern.matches(packet))
    }

    pub(crate) fn overlaps(&self, net: &IpNet) -> bool {
        self.target.contains(net) || net.contains(&self.target)
    }
}

/// The current state of a known flood, estimated from samples.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FloodReport {
    pub rate: Rate,
    /// The part that reaches the nodes. A switch may also sample what a router drops.
    pub at_nodes: Rate,
    /// The time since its last packets, if there have been any.
    pub quiet_ms: Option<i64>,
    /// Another witness than the sole one sees it.
    pub is_confirmed: bool,
    /// The failsafe passes a notable part of it.
    pub is_overridden: bool,
    pub mistake: Option<Mistake>,
    /// Real senders that its defence holds back.
    pub regulars: Vec<IpAddr>,
    /// Names that its rules match although the server knows them.
    pub existing_names: BTreeSet<Name>,
    /// One for each pattern.
    pub flow_spec: Vec<FlowSpecVerdict>,
}

/// Why a flood's rules turn out to be wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// The node takes up the packets that get through.
    Accepted,
    /// The node used to reject the packets, and now something receives them.
    NoLongerRejected,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct FloodWatch {
    pub flow_spec: Vec<FlowSpecVerdict>,
    all: Meter,
    of_nodes: Meter,
    of_other_witnesses: Meter,
    of_failsafe: Meter,
    /// The clients that a defence has let in.
    of_clients: Meter,
    /// Counts the samples that got through and were not taken up, each as one packet.
    ignored_samples: Meter,
    has_new_reactions: bool,
    /// The last interval had too few matching packets for a flood.
    is_quiet: bool,
    flooded_seconds: f64,
    quiet_ms: Option<i64>,
    is_defence: bool,
    regulars: Regulars,
    existing_names: BTreeSet<Name>,
    /// One bit for each of the last packets that got through.
    accepted: u32,
    no_longer_rejected: u32,
}

impl FloodWatch {
    /// Whether the miner still gets the flood's samples, in order to refine a node's rule.
    pub fn awaits_miner(&self, kind: RuleKind) -> bool {
        kind != RuleKind::Mined && self.flooded_seconds < TUNING.mining_seconds
    }

    /// Takes a sample of another witness than the sole one.
    pub fn add_confirmation(&mut self, sample: &Sample) {
        self.of_other_witnesses.add(sample.packets(), sample.length);
    }

    pub fn add(&mut self, sample: &Sample, witness: &Witness, packet: &Packet, pattern: &Pattern) {
        let before = pattern.evidence().reactions.unwrap_or_default().typical();
        self.is_defence = pattern.defence().is_some();
        let was_ignored = matches!(before, Reaction::Unanswered | Reaction::Rejected);
        let existing = pattern.existing_name(packet);
        let is_accepted = existing.is_some()
            || (packet.name_exists != Some(false)
                && (sample.reaction == Reaction::Accepted
                    || (was_ignored && sample.reaction == Reaction::Answered)));
        let has_room = self.existing_names.len() < MAX_EXCEPTIONS;
        self.existing_names.extend(existing.filter(|_| has_room));
        let has_passed = !matches!(sample.fate, Fate::Dropped | Fate::Defended);
        let meters = [
            (&mut self.all, true),
            (&mut self.of_nodes, *witness != Witness::Switches),
            // A defence applies at the failsafe too.
            (&mut self.of_failsafe, sample.fate == Fate::Failsafe && !self.is_defence),
            (&mut self.of_clients, self.is_defence && is_accepted && has_passed),
        ];
        for (meter, _) in meters.into_iter().filter(|(_, applies)| *applies) {
            meter.add(sample.packets(), sample.length);
        }
        if pattern.admits_retries() {
            self.regulars.add(packet, sample.packets(), is_accepted && has_passed, pattern);
        }
        // Between two pulses, only clients pass the retry test. Their reactions say nothing about the flood.
        let admits_only_clients = self.is_quiet && pattern.admits_retries();
        if !has_passed || sample.reaction == Reaction::Unknown || admits_only_clients {
            return;
        }
        self.has_new_reactions = true;
        self.ignored_samples.add(f64::from(!is_accepted), 0);
        let is_received = before == Reaction::Rejected && sample.reaction != Reaction::Rejected;
        self.accepted = self.accepted << 1 | u32::from(is_accepted);
        self.no_longer_rejected = self.no_longer_rejected << 1 | u32::from(is_received);
    }

    /// `floor` is the protection's threshold.
    pub fn tick(&mut self, interval: Interval, floor: Rate) {
        self.is_quiet = !self.all.latest(interval).exceeds(floor.scaled(TUNING.release_share));
        self.flooded_seconds += if self.is_quiet { 0.0 } else { interval.seconds };
        [
            &mut self.all,
            &mut self.of_nodes,
            &mut self.of_other_witnesses,
            &mut self.of_failsafe,
            &mut self.of_clients,
        ]
        .into_iter()
        .for_each(|meter| meter.tick(interval));
        let is_flooded = !self.is_quiet && self.all.rate.exceeds(floor.scaled(TUNING.release_share));
        let longer = self.quiet_ms.map(|quiet| quiet + (interval.seconds * 1e3) as i64);
        self.quiet_ms = is_flooded.then_some(SAMPLE_DELAY_MS).or(longer);
        // The reactions pause while an agent waits for slow answers.
        if std::mem::take(&mut self.has_new_reactions) {
            self.ignored_samples.tick(interval);
        }
        self.regulars.tick(interval.seconds);
    }

    /// `floor` is the protection's threshold.
    pub fn report(&self, floor: Rate, kind: RuleKind) -> FloodReport {
        if kind != RuleKind::Mined {
            // A pattern makes a narrower FlowSpec rule, so the miner goes first.
            let flow_spec = if self.awaits_miner(kind) { Vec::new() } else { self.flow_spec.clone() };
            let (rate, at_nodes) = (self.all.rate, self.of_nodes.rate);
            return FloodReport {
                rate,
                at_nodes,
                flow_spec,
                quiet_ms: self.quiet_ms,
                ..FloodReport::default()
            };
        }
        // A defence has dropped one packet of each client before it let the next one in.
        let rate = self.all.rate.plus(self.of_clients.rate.scaled(-2.0)).max(Rate::default());
        let (accepted, ignored) = (self.accepted.count_ones(), self.ignored_samples.rate.packets_per_second);
        let is_accepted = match self.is_defence {
            false => accepted >= if rate.exceeds(floor) { ACCEPTED } else { ACCEPTED_WITHOUT_FLOOD },
            true => {
                f64::from(accepted) >= TUNING.false_positive_share * f64::from(u32::BITS)
                    && ignored < IGNORED_BY_DEFENCE
            }
        };
        let mistake = if is_accepted {
            Some(Mistake::Accepted)
        } else {
            (self.no_longer_rejected == u32::MAX).then_some(Mistake::NoLongerRejected)
        };
        FloodReport {
            rate,
            at_nodes: self.of_nodes.rate.min(rate),
            is_confirmed: self.of_other_witnesses.rate.exceeds(floor.scaled(TUNING.confirmation_share)),
            is_overridden: self.of_failsafe.rate.packets_per_second
                > rate.packets_per_second * FAILSAFE_SHARE,
            mistake,
            quiet_ms: self.quiet_ms,
            existing_names: self.existing_names.clone(),
            flow_spec: self.flow_spec.clone(),
            regulars: self.regulars.found(self.all.rate.packets_per_second),
        }
    }
}
