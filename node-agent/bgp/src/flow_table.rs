//! Tracks the FlowSpec rules of one family that a peer has been sent, and computes the UPDATEs for a change.

use std::collections::{BTreeMap, BTreeSet};

use rustbgpd_wire::{FlowSpecRule, UpdateMessage};
use sluice_plan::FlowRule;

use crate::unsent::UnsentSummary;
use crate::wire::update::Path;
use crate::wire::{Family, flow};

pub struct FlowTable {
    pub family: Family,
    pub rules: Vec<FlowRule>,
    /// The encoded parts of `rules`. A part that several rules share stays announced until the last of them is removed.
    sent: BTreeSet<FlowSpecRule>,
    sent_path: Option<Path>,
}

impl FlowTable {
    pub fn new(family: Family) -> Self {
        Self { family, rules: Vec::new(), sent: BTreeSet::new(), sent_path: None }
    }

    /// Makes the next update announce all rules again.
    pub fn refresh(&mut self) {
        self.sent_path = None;
    }

    /// Returns the messages that leave the peer with this family's valid `rules`.
    pub fn update(
        &mut self,
        rules: &BTreeSet<FlowRule>,
        path: Path,
        unsent: &mut UnsentSummary,
    ) -> Vec<UpdateMessage> {
        let resend_all = self.sent_path.as_ref() != Some(&path);
        let mut valid = Vec::new();
        let mut wanted = BTreeMap::new();
        for rule in rules.iter().filter(|rule| Family::of_rule(rule) == self.family) {
            match flow::announce(rule, &path) {
                Ok(parts) => {
                    wanted.extend(parts);
                    valid.push(rule.clone());
                }
                Err(reason) => unsent.add_rule(rule, &reason),
            }
        }

        let previous = std::mem::replace(&mut self.sent, wanted.keys().cloned().collect());
        wanted.retain(|nlri, _| resend_all || !previous.contains(nlri));
        self.rules = valid;
        self.sent_path = Some(path);

        // Withdrawals come first, so that replacing a rule does not exceed the router's limit and end the session.
        let withdrawals =
            previous.difference(&self.sent).map(|nlri| flow::withdraw(self.family, nlri.clone()));
        withdrawals.chain(wanted.into_values()).collect()
    }

    pub fn withdraw_all(&mut self) -> Vec<UpdateMessage> {
        self.rules.clear();
        std::mem::take(&mut self.sent).into_iter().map(|nlri| flow::withdraw(self.family, nlri)).collect()
    }
}
