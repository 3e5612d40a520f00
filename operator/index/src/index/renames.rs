//! Treats a deleted filter as the previous version of a new one that continues it.
//!
//! Two independent rollouts would leave some nodes with neither filter.

use sluice_policy::{Action, Filter, Rule};

use super::Index;
use crate::desired::Desired;
use crate::entry::{IndexEntry, Policy};

impl Index {
    pub(super) fn follow_renames(&mut self, desired: &Desired) {
        let absent = self.state.entries.iter().filter(|(key, _)| !desired.names(key));
        let absent: Vec<_> =
            absent.filter_map(|(key, entry)| Some((key.clone(), entry.settled()?.clone()))).collect();
        for (key, old) in absent {
            let mut present = self.state.entries.iter_mut().filter(|(key, _)| desired.names(key));
            if let Some((_, heir)) =
                present.find(|(_, entry)| arriving(entry).is_some_and(|new| continues(new, &old)))
            {
                heir.roll_out_from(&old);
                self.state.retain(|other, _| *other != key);
            }
        }
    }
}

/// Returns a new filter that some nodes may still lack, because it has a rollout or waits for a set.
fn arriving(entry: &IndexEntry) -> Option<&Filter> {
    let Some(Policy::Filter(filter)) = &entry.last_valid else { return None };
    (entry.settled().is_none() && (filter.rollout.is_some() || filter.sets().next().is_some()))
        .then_some(filter)
}

/// The filters must share a rule or a default drop. A shared rule name is enough if the deletion would take its time anyway.
fn continues(new: &Filter, old: &Filter) -> bool {
    let is_same = |one: &Rule, other: &Rule| {
        one.action == other.action
            && (one.matches == other.matches || (one.name == other.name && old.rollout.is_some()))
    };
    let shares_rule =
        old.spec_rules().iter().any(|one| new.spec_rules().iter().any(|other| is_same(one, other)));
    let both_drop = [old, new].iter().all(|filter| filter.default_action == Action::Drop);
    (&new.nodes, new.hook) == (&old.nodes, old.hook) && (shares_rule || both_drop)
}
