//! The steps in which a guard consults a defence. Each module in `defences` implements those that it needs.
//!
//! ```text
//! sample ─► observe ─► suspect ─► wait for the node's reaction ─► learn ─► load ─► excess trips ─► narrow ─► propose ─► check
//! ```

use std::collections::BTreeSet;
use std::net::IpAddr;

use sluice_abi::packet_class;
use sluice_plan::protocol::UDP;

use super::armed::{Armed, Ending};
use super::excess::{Excess, Excesses};
use super::knowledge::Knowledge;
use super::node::{Node, NodeSample, Treatment};
use super::proposal::Proposal;
use super::rule::Rule;
use super::senders::Senders;
use super::traffic::Traffic;
use super::waiting::Wait;
use crate::mine::{Reaction, ranked};
use crate::tuning::TUNING;

pub(super) trait Defence {
    /// Sees every sample as it arrives. A defence that needs no reaction adds to its excess here.
    fn observe(&mut self, _arrival: &Arrival, _context: &mut Context) {}

    /// Claims a sample that may belong to this defence's flood. The first defence that claims it gets it.
    fn suspect(&self, _arrival: &Arrival, _knowledge: &Knowledge, _node: &dyn Node) -> Option<Suspicion> {
        None
    }

    /// Sees every sample that has waited, with the node's reaction.
    fn learn(&mut self, _judged: &Judged, _context: &mut Context) {}

    /// Returns what a claimed sample adds to its excess, in seconds at the threshold. By default it counts if the node has not replied.
    fn load(&mut self, sample: &NodeSample, _excess: &mut Excess, knowledge: &Knowledge, _now: i64) -> f64 {
        match sample.packet.reaction() {
            // The node has only forwarded the packet.
            Reaction::Unknown => 0.0,
            reaction if reaction.is_reply() => 0.0,
            _ => knowledge.load_of(sample),
        }
    }

    /// Returns the share of the threshold above which an excess trips, unless that is the usual one.
    fn threshold_share(&self, _wide: &Rule, _armed: &[Rule]) -> Option<f64> {
        None
    }

    /// Returns the excess that ordinary bursts may reach, in seconds at the rule's threshold.
    fn burst_seconds(&self, _wide: &Rule, _knowledge: &Knowledge) -> f64 {
        TUNING.excess_seconds
    }

    /// Restricts the traffic of an excess to the port that its samples have, and removes the other samples if it must.
    fn narrow(&self, wide: Traffic, _samples: &mut Vec<NodeSample>) -> Traffic {
        wide
    }

    /// Whether known one-way senders can cause this traffic.
    fn spares_one_way_senders(&self, _rule: &Rule) -> bool {
        true
    }

    /// Returns the known clients that the rule would hold back.
    fn clients_to_spare(&self, _rule: &Rule, _senders: &Senders) -> BTreeSet<IpAddr> {
        BTreeSet::new()
    }

    /// Returns the rule for an excess that has tripped, unless that rule could drop clients.
    ///
    /// Every rule ends with its flood. Its trickle lifts it, unless the defence passes a check of its own to [`Armed::ended_by`].
    fn propose(&self, case: &mut Case) -> Option<Armed>;

    /// Returns a reason to end an armed rule that its own samples do not show.
    fn check(
        &self,
        _armed: &Armed,
        _knowledge: &mut Knowledge,
        _node: &dyn Node,
        _now: i64,
    ) -> Option<Ending> {
        None
    }

    /// Runs once per second.
    fn tidy(&mut self, _knowledge: &mut Knowledge, _node: &dyn Node, _now: i64) {}
}

/// The parts of the guard that a defence may change while it looks at a sample.
pub(super) struct Context<'a> {
    pub knowledge: &'a mut Knowledge,
    pub excesses: &'a mut Excesses,
    pub armed: &'a mut [Armed],
    pub node: &'a dyn Node,
    pub now: i64,
}

pub(super) struct Arrival<'a> {
    pub sample: &'a NodeSample,
    /// One of [`packet_class`].
    pub class: u8,
    /// An armed rule has tested the packet.
    pub is_tested: bool,
}

impl Arrival<'_> {
    /// Whether it is of this class, and has passed although the node had not sent on its flow.
    pub fn has_passed_as(&self, class: u8) -> bool {
        self.class == class && self.sample.treatment == Treatment::Passed
    }

    /// Returns the destination port of a UDP datagram.
    pub fn udp_port(&self) -> Option<u16> {
        let packet = &self.sample.packet;
        let is_datagram = self.class == packet_class::OTHER && packet.protocol() == UDP;
        if is_datagram { packet.destination_port() } else { None }
    }

    /// Returns the destination port of a UDP datagram that has passed although the node had not sent on its flow.
    pub fn passed_udp_port(&self) -> Option<u16> {
        if self.sample.treatment == Treatment::Passed { self.udp_port() } else { None }
    }
}

/// A defence's claim on a sample, which then waits for the node's reaction.
pub(super) struct Suspicion {
    /// The widest rule for its flood, which names the excess. `None` if the guard only learns from the sample.
    pub wide: Option<Rule>,
    pub wait: Wait,
    /// How long its UDP port had been silent, where that matters.
    pub silence_ms: i64,
}

impl Suspicion {
    pub fn of(wide: Rule, wait: Wait) -> Suspicion {
        Suspicion { wide: Some(wide), wait, silence_ms: 0 }
    }

    pub fn only_to_learn(wait: Wait) -> Suspicion {
        Suspicion { wide: None, wait, silence_ms: 0 }
    }
}

/// A sample whose wait is over. Its packet has the node's reaction.
pub(super) struct Judged<'a> {
    pub sample: &'a NodeSample,
    /// The traffic of the defence that has claimed it.
    pub suspected: Option<Traffic>,
    pub wait: Wait,
    pub arrived: i64,
    /// An armed rule has admitted the packet.
    pub is_tested: bool,
}

impl Judged<'_> {
    pub fn udp_port(&self) -> Option<u16> {
        let packet = &self.sample.packet;
        if packet.protocol() == UDP { packet.destination_port() } else { None }
    }
}

/// An excess that has tripped.
pub(super) struct Case<'a> {
    pub proposal: Proposal,
    pub excess: &'a Excess,
    pub knowledge: &'a mut Knowledge,
    pub node: &'a dyn Node,
    /// The rules that are already armed or proposed.
    pub armed: &'a [Armed],
    pub now: i64,
}

impl Case<'_> {
    /// Whether the server ignores the flood by choice. A crowd at a stalled server must lose nothing once the server is back.
    pub fn is_server_running(&self) -> bool {
        self.excess.is_ignored_by_choice() || self.knowledge.requests.differs(&self.proposal)
    }

    /// Returns the proposal's rule with the default settings.
    pub fn armed_rule(&self) -> Armed {
        Armed::new(&self.proposal, self.now)
    }
}

/// Returns the value that most samples have.
pub(super) fn main_value<T: Ord + Copy>(
    samples: &[NodeSample],
    value_of: impl Fn(&NodeSample) -> Option<T>,
) -> Option<T> {
    let (value, count) = *ranked(samples.iter().filter_map(value_of)).first()?;
    (count as f64 >= TUNING.dominant_share * samples.len() as f64).then_some(value)
}

pub(super) fn main_port(samples: &[NodeSample]) -> Option<u16> {
    main_value(samples, |sample| sample.packet.destination_port())
}
