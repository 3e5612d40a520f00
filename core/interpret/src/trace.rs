//! Records the evaluated rules and the result of each field.

use sluice_policy::{Filter, Rule};

use crate::context::Sets;
use crate::matching::{Checked, fields};
use crate::packet::Packet;

/// A rule that was evaluated for a packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Considered<'w> {
    pub filter: &'w Filter,
    pub rule: &'w Rule,
    /// The result of each field that the rule restricts. The rule matches if all of them do.
    pub checked: Vec<Checked>,
}

impl Considered<'_> {
    pub fn matches(&self) -> bool {
        self.checked.iter().all(|checked| checked.fits)
    }
}

/// Evaluates rules, and optionally records the results for `explain`.
pub(crate) enum Watch<'w> {
    Off,
    Keep(Vec<Considered<'w>>),
}

impl<'w> Watch<'w> {
    /// Returns whether the rule matches the packet.
    pub fn evaluate(&mut self, sets: &Sets, filter: &'w Filter, rule: &'w Rule, packet: &Packet) -> bool {
        let mut checked = fields(rule, packet, sets);
        match self {
            Watch::Off => checked.all(|checked| checked.fits),
            Watch::Keep(rules) => {
                let considered = Considered { filter, rule, checked: checked.collect() };
                let matches = considered.matches();
                rules.push(considered);
                matches
            }
        }
    }
}
