//! Leaves out the standby defences of a class that has no room for their address sets, so that they never displace a filter.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use sluice_abi::MAX_SETS;
use sluice_crds::reason::TOO_MANY_PREFIXES;
use sluice_index::Class;

use super::capabilities::weight;
use super::classes::Planner;

/// The reason that an agent reports for the same limit.
const SET_PLACES_EXHAUSTED: &str = "SetPlacesExhausted";

impl Planner<'_> {
    /// Keeps the defences unless another policy fits only without them. Each protection that loses them reports the reason.
    pub(super) fn fit_standby<'c>(&mut self, key: &str, class: &'c Class) -> Cow<'c, Class> {
        if class.filters.iter().all(|filter| filter.standby.is_none()) {
            return Cow::Borrowed(class);
        }
        let Some((reason, problem)) = self.excess_of_sets(class) else { return Cow::Borrowed(class) };
        let message = format!("its standby defences are off, because the node's policies need {problem}");

        let mut reduced = class.clone();
        for filter in reduced.filters.iter_mut().filter(|filter| filter.standby.is_some()) {
            Arc::make_mut(filter).standby = None;
        }
        let kinds = class.nodes.iter().map(|node| self.capabilities(node)).collect();
        let left_out = |class| {
            Vec::from_iter(self.left_out(class, &kinds).into_values().flatten().map(|missing| missing.uid))
        };
        if left_out(class) == left_out(&reduced) {
            return Cow::Borrowed(class);
        }

        for filter in class.filters.iter().filter(|filter| filter.standby.is_some()) {
            let uid = &filter.object.uid;
            let why = (reason.to_owned(), message.clone());
            self.fleet_plan.unfit.insert((key.to_owned(), uid.clone()), why.clone());
            // The nodes still sample, so they report the protection as programmed.
            self.fleet_plan.rejections.insert(uid.clone(), why);
        }
        Cow::Owned(reduced)
    }

    /// Returns a reason and a description if some node of the class may be unable to hold all its address sets.
    fn excess_of_sets(&self, class: &Class) -> Option<(&'static str, String)> {
        let sets: BTreeSet<&String> = class.filters.iter().flat_map(|filter| filter.sets()).collect();
        if sets.len() > MAX_SETS {
            let problem =
                format!("{} address sets, and the limit is {MAX_SETS}: combine some of them", sets.len());
            return Some((SET_PLACES_EXHAUSTED, problem));
        }
        let prefixes = weight(sets, &self.snapshot.sets);
        let limit = class.nodes.iter().map(|node| self.capabilities(node).set_prefixes).min()?;
        if prefixes <= limit {
            return None;
        }
        let fix = "shorten the lists, or give the agents more memory";
        Some((TOO_MANY_PREFIXES, format!("{prefixes} prefixes, and the limit is {limit}: {fix}")))
    }
}
