//! Lets a deleted object stand in for a new one that continues it.
//!
//! A deleted filter becomes the previous version of the new one. Two independent rollouts would leave some nodes with neither.

use std::borrow::Cow;

use sluice_policy::{Balancer, Filter, Rule};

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
        let is_waiting_successor = |new: &Balancer, old: &Balancer| {
            let Some(name) = &new.options.service else { return false };
            let is_unread = !services.contains_key(&ServiceKey::new(&new.object.namespace, name));
            is_unread
                && new.object.namespace == old.object.namespace
                && new.addresses.iter().any(|vip| old.addresses.contains(vip))
        };
        let claims = self.state.entries.iter().filter_map(|(key, entry)| Some((key, entry.claim()?)));
        let (present, absent): (Vec<_>, Vec<_>) = claims.partition(|(key, _)| desired.may_contain(key));
        let inactive: Vec<&Balancer> = present
            .iter()
            .filter(|(_, claim)| claim.active.is_none())
            .map(|(_, claim)| claim.newest)
            .collect();

        let mut adjusted = Cow::Borrowed(desired);
        for (key, claim) in absent {
            let Some(old) = claim.active else { continue };
            if inactive.iter().any(|new| is_waiting_successor(new, old)) {
                adjusted.to_mut().unread.insert(key.clone());
            }
        }
        adjusted
    }

    /// Makes each deleted filter the previous version of the new filter that resembles it most.
    ///
    /// A filter that the deletion guard holds is not deleted yet. The user may be about to restore it.
    pub(super) fn follow_renames(&mut self, desired: &Desired) {
        let held = &self.state.held_deletions;
        let absent =
            self.state.entries.iter().filter(|(key, _)| !desired.may_contain(key) && !held.contains(key));
        let absent: Vec<_> =
            absent.filter_map(|(key, entry)| Some((key.clone(), entry.settled()?.clone()))).collect();
        for (key, old) in absent {
            let present = self.state.entries.iter_mut().filter(|(key, _)| desired.may_contain(key));
            let candidates = present.filter_map(|(_, entry)| {
                let new = arriving_filter(entry)?;
                Some((resemblance(new, &old)?, entry))
            });
            if let Some((_, successor)) = candidates.max_by_key(|(resemblance, _)| *resemblance) {
                successor.roll_out_from(&old);
                self.state.retain(|other, _| *other != key);
            }
        }
    }
}

/// Returns a new filter that some nodes may still lack, because it has a rollout or waits for a set.
fn arriving_filter(entry: &IndexEntry) -> Option<&Filter> {
    let Some(Policy::Filter(filter)) = &entry.last_valid else { return None };
    let is_new = entry.settled().is_none();
    let may_be_delayed = filter.rollout.is_some() || filter.sets().next().is_some();
    if is_new && may_be_delayed { Some(filter) } else { None }
}

/// How closely a new filter resembles a deleted one. The first field decides a comparison, and the second breaks a tie.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Resemblance {
    equal_rules: usize,
    /// Counts a shared default drop. Shared rule names also count if the old filter has a rollout, which delays its deletion anyway.
    weak_similarities: usize,
}

/// Returns `None` if `new` does not continue `old`.
pub(super) fn resemblance(new: &Filter, old: &Filter) -> Option<Resemblance> {
    if new.nodes != old.nodes || new.hook != old.hook {
        return None;
    }
    let count_shared_rules = |is_same: fn(&Rule, &Rule) -> bool| {
        let is_kept = |old_rule: &&Rule| {
            new.spec_rules()
                .iter()
                .any(|new_rule| old_rule.action == new_rule.action && is_same(old_rule, new_rule))
        };
        old.spec_rules().iter().filter(is_kept).count()
    };

    let equal_rules = count_shared_rules(|old_rule, new_rule| old_rule.matches == new_rule.matches);
    let mut weak_similarities = 0;
    if old.rollout.is_some() {
        weak_similarities += count_shared_rules(|old_rule, new_rule| old_rule.name == new_rule.name);
    }
    if old.default_action.drops() && new.default_action.drops() {
        weak_similarities += 1;
    }

    if equal_rules == 0 && weak_similarities == 0 {
        return None;
    }
    Some(Resemblance { equal_rules, weak_similarities })
}
