//! The state that only one kind of armed rule has.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::Range;

use crate::standby::limit::Limit;
use crate::standby::signs::Warning;

pub enum ArmedKind {
    /// The rule treats all unknown flows alike.
    Plain,
    /// The rule applies only to these sources.
    Ban(BTreeSet<IpAddr>),
    /// The rule admits the senders that retry.
    RetryTest {
        /// IP packets of these lengths need no retry.
        passed_lengths: Range<u16>,
    },
    Truncation(Truncation),
    /// The rule enforces a capacity. Its traffic may be clients, so a proposal is only a doubt.
    Limit(Limit),
}

pub struct Truncation {
    pub queries: Truncated,
    /// The queries of stub resolvers are not truncated.
    pub passes_stubs: bool,
    /// The SYNs to the same port need a challenge too.
    pub needs_challenge: bool,
    /// The oldest first.
    pub(in crate::standby) repeaters: Vec<Repeater>,
    pub(in crate::standby) warning: Option<Warning>,
}

/// Which queries the data plane truncates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Truncated {
    /// A trial, so that a real crowd stays on UDP.
    Few,
    /// The trial waits for its sources.
    None,
    /// The queries of all sources that have not proved their address.
    Unknown,
    /// Resolvers cannot reach the server over TCP. Their first queries get no answer, so that they repeat them.
    Silenced,
}

/// A new source that got in by repeating a truncated query. Forged ones do so only by chance, and once.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::standby) struct Repeater {
    pub source: IpAddr,
    /// Some stub resolvers have no TCP.
    pub is_stub: bool,
}

impl Truncation {
    /// Whether it truncates only a few queries, to see whether their sources come back over TCP.
    pub(in crate::standby) fn is_trial(&self) -> bool {
        matches!(self.queries, Truncated::Few | Truncated::None)
    }
}

impl ArmedKind {
    pub fn limit(&self) -> Option<&Limit> {
        if let ArmedKind::Limit(limit) = self { Some(limit) } else { None }
    }

    pub fn truncation(&self) -> Option<&Truncation> {
        if let ArmedKind::Truncation(truncation) = self { Some(truncation) } else { None }
    }

    pub fn truncated(&self) -> Option<Truncated> {
        Some(self.truncation()?.queries)
    }

    pub fn passes_stubs(&self) -> bool {
        self.truncation().is_some_and(|truncation| truncation.passes_stubs)
    }

    pub fn banned(&self) -> &BTreeSet<IpAddr> {
        static NONE: BTreeSet<IpAddr> = BTreeSet::new();
        if let ArmedKind::Ban(sources) = self { sources } else { &NONE }
    }

    pub fn passed_lengths(&self) -> Range<u16> {
        if let ArmedKind::RetryTest { passed_lengths } = self { passed_lengths.clone() } else { 0..0 }
    }
}
