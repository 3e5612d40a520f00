//! The results of a history.

use std::collections::BTreeSet;
use std::fmt::{self, Write};

use crate::network::HostId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Symptom {
    /// A new connection has failed although the first rule applied.
    Unanswered,
    /// The same, while some node has been running without its agent for 15 s.
    UnansweredWithoutAgent,
    /// A TCP connection that the second rule protects was reset, or has stalled.
    BrokenTcp,
    /// A UDP session that the second rule protects has reached another pod, or has reached its pod from another node.
    BrokenUdp,
    /// A client with affinity has reached another pod, although the second rule protects its last connection.
    MovedClient,
    /// A slot is still unsettled long after the last connection.
    Unsettled,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub symptom: Symptom,
    pub description: String,
}

/// The connections of one protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub opened: u64,
    /// Those that the second rule has protected until their end, and how many of these have broken.
    pub protected: u64,
    pub broken: u64,
    pub unprotected_broken: u64,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// The first failure of each kind.
    pub failures: Vec<Failure>,
    pub tcp: Counts,
    pub udp: Counts,
    /// UDP senders that get no answers. The second rule does not cover them.
    pub one_way: Counts,
    /// The new connections to which the first rule has applied.
    pub judged_attempts: u64,
    /// The backends that still had a connection when another host reset it. The second rule allows some such resets.
    pub reset_holders: BTreeSet<HostId>,
    pub trace: String,
}

impl Outcome {
    pub fn failure(&self, symptom: Symptom) -> Option<&Failure> {
        self.failures.iter().find(|failure| failure.symptom == symptom)
    }

    pub(crate) fn fail(&mut self, symptom: Symptom, description: String) {
        if self.failure(symptom).is_none() {
            self.failures.push(Failure { symptom, description });
        }
    }
}

impl Counts {
    pub fn add(&mut self, other: Counts) {
        self.opened += other.opened;
        self.protected += other.protected;
        self.broken += other.broken;
        self.unprotected_broken += other.unprotected_broken;
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Counts { opened, protected, broken, unprotected_broken } = *self;
        let percent = 100.0 * broken as f64 / protected.max(1) as f64;
        write!(
            f,
            "{broken} of {protected} protected broke ({percent:.3} %), and {unprotected_broken} of {} others",
            opened - protected
        )
    }
}

/// The timeline, if one is wanted.
pub struct Trace(pub Option<String>);

impl Trace {
    pub fn note(&mut self, now: u64, text: fmt::Arguments) {
        if let Some(lines) = &mut self.0 {
            writeln!(lines, "{now:>7} {text}").expect("a string takes any text");
        }
    }
}
