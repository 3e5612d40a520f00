//! The reasons for which an established session cannot carry a FlowSpec rule or a blackhole route.

use std::net::IpAddr;

use ipnet::IpNet;
use sluice_plan::FlowRule;

use crate::wire::Family;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unsent {
    #[error("the router did not negotiate {0}; enable that address family for this neighbour on the router")]
    NotNegotiated(Family),
    #[error("the node has no next hop for {0}; add an address of that family to the session's interface")]
    NoNextHop(Family),
    #[error("the communities do not fit into a BGP message; remove some")]
    TooManyCommunities,
    #[error("the source and the destination have different IP families; correct the source")]
    MixedFamilies,
    #[error("{0} has host bits; use {network}", network = .0.trunc())]
    HostBits(IpNet),
    #[error("the {name} range {first}-{last} is invalid; use an ascending range within 0-{max}")]
    Range { name: &'static str, first: u16, last: u16, max: u16 },
    #[error("a TCP flag must be both set and clear; remove one of the conditions")]
    ContradictoryFlags,
    #[error("the rule needs more than {0} FlowSpec routes; use fewer ports, lengths or other values")]
    TooManyParts(usize),
    #[error(
        "the router ended the last session over an UPDATE or its route limit while this rule was announced; check \
         the router's log, then reset the session on the router"
    )]
    Withheld,
    #[error("the encoded rule differs from the original; report this as a bug in Sluice")]
    Encoding,
}

/// Describes the first of an update's failures, and counts the others.
#[derive(Default)]
pub struct UnsentSummary {
    first: Option<String>,
    others: usize,
}

impl UnsentSummary {
    /// Names only the destination, because the text of a whole rule can have any length.
    pub fn add_rule(&mut self, rule: &FlowRule, reason: &Unsent) {
        self.add(format!("cannot announce a FlowSpec rule for {}: {reason}", rule.destination));
    }

    pub fn add_blackhole(&mut self, host: IpAddr, reason: &Unsent) {
        self.add(format!("cannot announce the blackhole route for {host}: {reason}"));
    }

    fn add(&mut self, message: String) {
        match self.first {
            Some(_) => self.others += 1,
            None => self.first = Some(message),
        }
    }

    pub fn into_message(self) -> Option<String> {
        let Self { first, others } = self;
        first.map(|first| if others == 0 { first } else { format!("{first} ({others} more not announced)") })
    }
}
