//! A possible pattern during the search.

use std::rc::Rc;

use crate::mine::condition::{Condition, Conditions};
use crate::mine::packet::Packet;
use crate::mine::reaction::ReactionCounts;

/// The reason to suspect the packets of a seed. It decides how much further evidence a pattern needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// Replies of a reflection vector, restricted to the kind that ordinary clients do not ask for.
    Amplified,
    /// Any packets from the port of a reflection vector.
    ReflectorPort,
    /// Packets that no ordinary client sends.
    Abnormal,
    /// A side effect of an accepted pattern, such as its later fragments.
    SideEffect,
    /// Packets that are only frequent.
    Frequent,
}

impl Origin {
    /// Whether the packets come from the attacker, and not by way of a reflector.
    pub fn is_direct(self) -> bool {
        matches!(self, Origin::Frequent | Origin::Abnormal)
    }

    /// Whether clients may send such packets too, so that only a baseline can make a pattern safe.
    pub fn needs_baseline(self) -> bool {
        matches!(self, Origin::Frequent | Origin::ReflectorPort)
    }
}

/// The starting point of a search.
#[derive(Debug)]
pub(crate) struct Seed {
    pub origin: Origin,
    pub conditions: Conditions,
    /// The vector's name, if the seed determines it.
    pub name: Option<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct Candidate<'a> {
    pub seed: Rc<Seed>,
    pub conditions: Conditions,
    /// The attack samples that match and that no earlier pattern covers.
    pub members: Vec<&'a Packet>,
}

impl<'a> Candidate<'a> {
    pub fn new(seed: Seed, uncovered: &[&'a Packet]) -> Candidate<'a> {
        let conditions = seed.conditions.clone();
        let members = uncovered.iter().copied().filter(|packet| conditions.holds(packet)).collect();
        Candidate { seed: Rc::new(seed), conditions, members }
    }

    /// Adds a condition, which must not be wider than one that it replaces.
    pub fn narrow(&mut self, condition: Condition) {
        self.members.retain(|packet| condition.holds(packet));
        self.conditions.insert(condition);
    }

    pub fn narrowed(&self, condition: Condition) -> Candidate<'a> {
        let mut narrower = self.clone();
        narrower.narrow(condition);
        narrower
    }

    pub fn reactions(&self) -> ReactionCounts {
        self.members.iter().map(|packet| packet.reaction).collect()
    }

    /// True if the condition is one of the seed's, and was not learned from the sample.
    pub fn is_seeded(&self, condition: &Condition) -> bool {
        self.seed.conditions.get(condition.field) == Some(condition)
    }
}
