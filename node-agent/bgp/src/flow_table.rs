//! Tracks the FlowSpec rules of one family that a peer has been sent, and computes the UPDATEs for a change.

use std::collections::{BTreeMap, BTreeSet};

use rustbgpd_wire::{FlowSpecRule, UpdateMessage};
use sluice_plan::FlowRule;

use crate::unsent::UnsentSummary;
use crate::wire::update::Path;
use crate::wire::{Family, flow};

pub struct FlowTable {
    pub family: Family,
    /// Different rules can have the same encoding, which stays announced until the last of them is removed.
    sent: BTreeMap<FlowSpecRule, Vec<FlowRule>>,
    sent_path: Option<Path>,
}

impl FlowTable {
    pub fn new(family: Family) -> Self {
        Self { family, sent: BTreeMap::new(), sent_path: None }
    }

    pub fn rules(&self) -> impl Iterator<Item = &FlowRule> {
        self.sent.values().flatten()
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
        let mut wanted = BTreeMap::<FlowSpecRule, Vec<FlowRule>>::new();
        let mut announcements = Vec::new();
        for rule in rules.iter().filter(|rule| Family::of_rule(rule) == self.family) {
            match flow::announce(rule, &path) {
                Ok((nlri, update)) => {
                    if resend_all || !self.sent.contains_key(&nlri) {
                        announcements.push(update);
                    }
                    wanted.entry(nlri).or_default().push(rule.clone());
                }
                Err(reason) => unsent.add_rule(rule, &reason),
            }
        }
        // Withdrawals come first, so that replacing a rule does not exceed the router's limit and end the session.
        self.sent.retain(|nlri, _| !wanted.contains_key(nlri));
        let mut updates = self.withdraw_all();
        updates.extend(announcements);
        (self.sent, self.sent_path) = (wanted, Some(path));
        updates
    }

    pub fn withdraw_all(&mut self) -> Vec<UpdateMessage> {
        std::mem::take(&mut self.sent).into_keys().map(|nlri| flow::withdraw(self.family, nlri)).collect()
    }
}
