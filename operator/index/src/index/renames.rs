//! Lets a deleted object stand in for a new one that continues it.
//!
//! A deleted filter becomes the previous version of the new one. Two independent rollouts would leave some nodes with neither.

use std::borrow::Cow;

use sluice_policy::{Action, Balancer, Filter, Rule};

use super::Index;
use crate::desired::Desired;
use crate::entry::{IndexEntry, Policy};
use crate::resolved_service::ResolvedServices;
use crate::service::ServiceKey;

impl Index {
    /// Returns `desired` without the deletion of a load balancer whose successor waits for its Service to be read.
    pub(super) fn with_renamed_balancers<'a>(
        &self,
        desired: &'a Desired,
        services: &ResolvedServices,
    ) -> Cow<'a, Desired> {
        let waits = |new: &Balancer, old: &Balancer| {
            let service =
                new.options.service.as_ref().map(|name| ServiceKey::new(&new.object.namespace, name));
            service.is_some_and(|service| !services.contains_key(&service))
                && new.object.namespace == old.object.namespace
                && new.addresses.iter().any(|vip| old.addresses.contains(vip))
        };
        let claims = self.state.entries.iter().filter_map(|(key, entry)| Some((key, entry.claim()?)));
        let (present, absent): (Vec<_>, Vec<_>) = claims.partition(|(key, _)| desired.names(key));
        let new = Vec::from_iter(present.iter().filter(|(_, claim)| claim.active.is_none()));
        let mut shown = Cow::Borrowed(desired);
        for (key, claim) in absent {
            if claim.active.is_some_and(|old| new.iter().any(|(_, new)| waits(new.newest, old))) {
                shown.to_mut().unread.insert(key.clone());
            }
        }
        shown
    }

    /// Makes each deleted filter the previous version of the new filter that resembles it most.
    ///
    /// A filter that the deletion guard holds is not deleted yet. The user may be about to restore it.
    pub(super) fn follow_renames(&mut self, desired: &Desired) {
        let held = &self.state.held_deletions;
        let absent = self.state.entries.iter().filter(|(key, _)| !desired.names(key) && !held.contains(key));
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
pub(super) fn resemblance(new: &Filter, old: &Filter) -> Option<(usize, usize)> {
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
