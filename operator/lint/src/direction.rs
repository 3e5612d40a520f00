//! The two directions in which filters see packets.

use sluice_policy::{Filter, Hook, Match, PrefixSet};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Incoming,
    Outgoing,
}

impl Direction {
    pub(crate) const ALL: [Direction; 2] = [Direction::Incoming, Direction::Outgoing];

    pub fn of(filter: &Filter) -> Direction {
        if filter.hook == Hook::TcEgress { Direction::Outgoing } else { Direction::Incoming }
    }

    pub(crate) fn opposite(self) -> Direction {
        if self == Direction::Incoming { Direction::Outgoing } else { Direction::Incoming }
    }

    /// Returns the address field that names the other machines.
    pub(crate) fn peers(self, matches: &Match) -> Option<&PrefixSet> {
        match self {
            Direction::Incoming => matches.sources.as_ref(),
            Direction::Outgoing => matches.destinations.as_ref(),
        }
    }

    pub(crate) fn without_peers(self, matches: &Match) -> Match {
        match self {
            Direction::Incoming => Match { sources: None, ..matches.clone() },
            Direction::Outgoing => Match { destinations: None, ..matches.clone() },
        }
    }
}

/// Returns the match for the same addresses and ports in the other direction.
pub(crate) fn reversed(matches: Match) -> Match {
    Match {
        sources: matches.destinations,
        destinations: matches.sources,
        source_ports: matches.destination_ports,
        destination_ports: matches.source_ports,
        ..matches
    }
}
