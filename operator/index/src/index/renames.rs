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
            let present = self.state.entries.iter_mut().filter(|(key, _)| desired.names(key));
            let heirs = present.filter_map(|(_, entry)| Some((resemblance(arriving(entry)?, &old)?, entry)));
            if let Some((_, heir)) = heirs.max_by_key(|(resemblance, _)| *resemblance) {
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

/// Returns the number of equal rules, and then that of weaker similarities. Returns `None` if `new` does not continue `old`.
///
/// A shared default drop is a weaker similarity. So is a shared rule name, if the deletion would take its time anyway.
fn resemblance(new: &Filter, old: &Filter) -> Option<(usize, usize)> {
    let shared = |is_same: fn(&Rule, &Rule) -> bool| {
        let is_kept = |one: &&Rule| {
            new.spec_rules().iter().any(|other| one.action == other.action && is_same(one, other))
        };
        old.spec_rules().iter().filter(is_kept).count()
    };
    let names = if old.rollout.is_some() { shared(|one, other| one.name == other.name) } else { 0 };
    let both_drop = [old, new].iter().all(|filter| filter.default_action == Action::Drop);
    let counts = (shared(|one, other| one.matches == other.matches), names + usize::from(both_drop));
    ((&new.nodes, new.hook) == (&old.nodes, old.hook) && counts != (0, 0)).then_some(counts)
}
