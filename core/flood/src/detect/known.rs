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

/// A rule is wrong if the node accepts this many of the last 32 packets that got through.
const MIN_ACCEPTED_DURING_FLOOD: u32 = 8;
/// While the flood is below the threshold, this many are enough.
const MIN_ACCEPTED_WITHOUT_FLOOD: u32 = 3;
/// The retry test admits clients on purpose, and they can hide its trickle. It is wrong only below this many ignored samples per second.
const MAX_IGNORED_PER_SECOND: f64 = 10.0;
/// A defence has dropped one packet of each client before it let the next one in.
const PACKETS_PER_CLIENT: f64 = 2.0;
/// The length of a sample in a meter of which only the packets matter.
const NO_LENGTH: u32 = 0;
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
    /// Returns the pattern that makes the packet a part of this flood. `is_defended` says that a node's own rule has met the packet.
    pub(crate) fn pattern_of(&self, packet: &Packet, is_defended: bool) -> Option<&Pattern> {
        let applies = match self.kind {
            RuleKind::Mined => true,
            RuleKind::Armed => is_defended,
            RuleKind::Proposed => !packet.reaction().is_welcome(),
        };
        if !applies || !self.target.contains(&packet.destination()) {
            return None;
        }
        self.patterns.iter().find(|pattern| pattern.matches(packet))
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
    /// The node accepts the packets that get through.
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
    /// Counts the samples that got through and were not accepted, each as one packet.
    ignored_samples: Meter,
    has_new_reactions: bool,
    /// The last interval had too few matching packets for a flood.
    is_quiet: bool,
    flooded_seconds: f64,
    quiet_ms: Option<i64>,
    is_defence: bool,
    regulars: Regulars,
    existing_names: BTreeSet<Name>,
    /// One bit for each of the last 32 packets that got through, set if the node accepted it.
    accepted: u32,
    /// One bit for each of the same packets, set if the node did not reject it although it rejected the flood at first.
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
        self.is_defence = pattern.defence().is_some();
        let reaction_before_rule = pattern.evidence().reactions.unwrap_or_default().typical();
        let existing_name = pattern.existing_name(packet);
        let is_accepted = existing_name.is_some() || is_accepted(sample, packet, reaction_before_rule);
        if let Some(name) = existing_name
            && self.existing_names.len() < MAX_EXCEPTIONS
        {
            self.existing_names.insert(name);
        }

        let has_passed = !matches!(sample.fate, Fate::Dropped | Fate::Defended);
        let is_from_client = is_accepted && has_passed;
        self.add_to_meters(sample, witness, is_from_client);
        if pattern.admits_retries() {
            self.regulars.add(packet, sample.packets(), is_from_client, pattern);
        }

        // Between two pulses, only clients pass the retry test. Their reactions say nothing about the flood.
        let admits_only_clients = self.is_quiet && pattern.admits_retries();
        if has_passed && sample.reaction != Reaction::Unknown && !admits_only_clients {
            let is_no_longer_rejected =
                reaction_before_rule == Reaction::Rejected && sample.reaction != Reaction::Rejected;
            self.add_reaction(is_accepted, is_no_longer_rejected);
        }
    }

    fn add_to_meters(&mut self, sample: &Sample, witness: &Witness, is_from_client: bool) {
        let packets = sample.packets();
        self.all.add(packets, sample.length);
        if *witness != Witness::Switches {
            self.of_nodes.add(packets, sample.length);
        }
        // A defence applies at the failsafe too.
        if sample.fate == Fate::Failsafe && !self.is_defence {
            self.of_failsafe.add(packets, sample.length);
        }
        if self.is_defence && is_from_client {
            self.of_clients.add(packets, sample.length);
        }
    }

    /// Takes the node's reaction to a packet that got through.
    fn add_reaction(&mut self, is_accepted: bool, is_no_longer_rejected: bool) {
        self.has_new_reactions = true;
        if !is_accepted {
            self.ignored_samples.add(1.0, NO_LENGTH);
        }
        self.accepted = self.accepted << 1 | u32::from(is_accepted);
        self.no_longer_rejected = self.no_longer_rejected << 1 | u32::from(is_no_longer_rejected);
    }

    /// Ends an interval, and updates the flood's rates. `floor` is the protection's threshold.
    pub fn tick(&mut self, interval: Interval, floor: Rate) {
        let release_rate = floor.scaled(TUNING.release_share);
        self.is_quiet = !self.all.latest(interval).exceeds(release_rate);
        if !self.is_quiet {
            self.flooded_seconds += interval.seconds;
        }

        self.all.tick(interval);
        self.of_nodes.tick(interval);
        self.of_other_witnesses.tick(interval);
        self.of_failsafe.tick(interval);
        self.of_clients.tick(interval);

        if !self.is_quiet && self.all.rate.exceeds(release_rate) {
            self.quiet_ms = Some(SAMPLE_DELAY_MS);
        } else if let Some(quiet_ms) = &mut self.quiet_ms {
            *quiet_ms += (interval.seconds * 1e3) as i64;
        }

        // The reactions pause while an agent waits for slow answers.
        if std::mem::take(&mut self.has_new_reactions) {
            self.ignored_samples.tick(interval);
        }
        self.regulars.tick(interval.seconds);
    }

    /// Returns the flood's current state. Only mined rules are judged. `floor` is the protection's threshold.
    pub fn report(&self, floor: Rate, kind: RuleKind) -> FloodReport {
        if kind != RuleKind::Mined {
            // A pattern makes a narrower FlowSpec rule, so the miner goes first.
            let flow_spec = if self.awaits_miner(kind) { Vec::new() } else { self.flow_spec.clone() };
            return FloodReport {
                rate: self.all.rate,
                at_nodes: self.of_nodes.rate,
                flow_spec,
                quiet_ms: self.quiet_ms,
                ..FloodReport::default()
            };
        }

        let rate_without_clients = self.all.rate.plus(self.of_clients.rate.scaled(-PACKETS_PER_CLIENT));
        let rate = rate_without_clients.max(Rate::default());
        FloodReport {
            rate,
            at_nodes: self.of_nodes.rate.min(rate),
            is_confirmed: self.of_other_witnesses.rate.exceeds(floor.scaled(TUNING.confirmation_share)),
            is_overridden: self.of_failsafe.rate.packets_per_second
                > rate.packets_per_second * FAILSAFE_SHARE,
            mistake: self.mistake(rate.exceeds(floor)),
            quiet_ms: self.quiet_ms,
            existing_names: self.existing_names.clone(),
            flow_spec: self.flow_spec.clone(),
            regulars: self.regulars.sources_to_spare(self.all.rate.packets_per_second),
        }
    }

    fn mistake(&self, is_above_threshold: bool) -> Option<Mistake> {
        let accepted = self.accepted.count_ones();
        let accepts_too_many = if self.is_defence {
            f64::from(accepted) >= TUNING.false_positive_share * f64::from(u32::BITS)
                && self.ignored_samples.rate.packets_per_second < MAX_IGNORED_PER_SECOND
        } else if is_above_threshold {
            accepted >= MIN_ACCEPTED_DURING_FLOOD
        } else {
            accepted >= MIN_ACCEPTED_WITHOUT_FLOOD
        };

        let rejects_none = self.no_longer_rejected == u32::MAX;
        if accepts_too_many {
            Some(Mistake::Accepted)
        } else if rejects_none {
            Some(Mistake::NoLongerRejected)
        } else {
            None
        }
    }
}

/// Whether the node treats the packet as a client's. A single answer counts if the node ignored or rejected the flood at first.
fn is_accepted(sample: &Sample, packet: &Packet, reaction_before_rule: Reaction) -> bool {
    // The answer NXDOMAIN does not accept a query.
    if packet.name_exists == Some(false) {
        return false;
    }
    match sample.reaction {
        Reaction::Accepted => true,
        Reaction::Answered => reaction_before_rule.is_ignored_or_rejected(),
        _ => false,
    }
}
