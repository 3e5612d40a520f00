//! The detector's input.

use std::sync::Arc;

use sluice_plan::StandbyDefence;
use sluice_sflow::{Output, discard_reason};

use crate::detect::rate::SMOOTHING_SECONDS;
use crate::detect::tally::Dropper;
use crate::mine::Reaction;

/// An agent holds a sample for about this long, to learn the node's reaction.
pub(crate) const SAMPLE_DELAY_MS: i64 = 300;

#[derive(Clone, Copy, Debug, Default)]
pub struct Sample<'a> {
    /// The start of an Ethernet frame.
    pub header: &'a [u8],
    /// Length of the whole frame.
    pub length: u32,
    /// The sample stands for this many packets.
    pub rate: u32,
    pub fate: Fate,
    /// Set if the data plane has dropped the packet.
    pub discard: Option<Discard<'a>>,
    /// A rule has let the packet through only because it was sampled.
    pub is_trickled: bool,
    pub reaction: Reaction,
    /// Whether the node's answer was NXDOMAIN. `None` if the sender cannot tell.
    pub no_such_name: Option<bool>,
    /// The packet came out of a load balancer's tunnel.
    pub is_at_backend: bool,
    /// How much longer than usual the sample took to arrive, by its sender's clock.
    pub late_ms: u32,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Discard<'a> {
    /// One of [`discard_reason`].
    pub reason: u32,
    /// The counter of the drop, as `POLICY/NAME`.
    pub counter: Option<&'a str>,
}

/// The verdict of the sender's data plane.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Fate {
    #[default]
    Passed,
    /// The failsafe passed it before any rule.
    Failsafe,
    Dropped,
    /// A defence that the node has armed dropped it, or let it through to see the reaction.
    Defended,
    /// A load balancer sent it to a backend.
    Balanced,
}

impl Fate {
    pub fn of(output: Output, is_failsafe: bool, sender: &Sender) -> Fate {
        match output {
            Output::Discarded(_) => Fate::Dropped,
            Output::Interface(_) if !sender.is_switch => Fate::Balanced,
            _ if is_failsafe => Fate::Failsafe,
            _ => Fate::Passed,
        }
    }
}

/// Corrects the reaction to a packet that the data plane dropped, and that the node therefore could not answer.
///
/// A load balancer's drop counts as a closed port, and a filter's as silence. A rate limit also drops the packets of clients.
pub fn reaction_after(output: Output, reported: Reaction) -> Reaction {
    if !matches!(reported, Reaction::Unknown | Reaction::Unanswered) {
        return reported;
    }
    match output {
        Output::Discarded(discard_reason::UNKNOWN) => Reaction::Rejected,
        Output::Discarded(discard_reason::ACL) => Reaction::Unanswered,
        Output::Discarded(_) => Reaction::Unknown,
        _ => reported,
    }
}

impl Sample<'_> {
    /// Returns what has dropped the packet. `is_mitigated` says that a mitigation's rule matches it.
    pub(crate) fn dropper(&self, is_mitigated: bool) -> Option<Dropper> {
        let Discard { reason, counter } = self.discard?;
        let Some(counter) = counter else { return Some(Dropper::Mitigation) };
        let is_defended = self.fate == Fate::Defended;
        let is_of_capacity =
            counter.rsplit_once('/').is_some_and(|(_, name)| name == StandbyDefence::Capacity.counter());
        Some(if is_defended && is_of_capacity {
            Dropper::Capacity
        } else if is_defended || is_mitigated {
            Dropper::Mitigation
        } else if reason == discard_reason::UNKNOWN {
            Dropper::Balancer
        } else {
            Dropper::Filter(counter.into())
        })
    }

    /// Returns the packets that it adds to a current rate. A late sample adds only what would be left of it if it had come on time.
    pub(crate) fn packets(&self) -> f64 {
        if self.late_ms == 0 {
            return f64::from(self.rate);
        }
        let weight = (f64::from(self.late_ms) / -1e3 / SMOOTHING_SECONDS).exp();
        f64::from(self.rate) * weight
    }
}

/// A node or a switch.
#[derive(Clone, Debug)]
pub struct Sender {
    pub name: Arc<str>,
    pub is_switch: bool,
}

impl Sender {
    pub(crate) fn witness(&self) -> Witness {
        if self.is_switch { Witness::Switches } else { Witness::Node(self.name.clone()) }
    }
}

/// A source of samples that can confirm a flood. All switches count as one, because anyone near them can forge their addresses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Witness {
    Node(Arc<str>),
    Switches,
}

impl Witness {
    pub fn node(&self) -> Option<&str> {
        if let Witness::Node(name) = self { Some(name) } else { None }
    }
}
