//! Leaves out the standby defences of a class that has no room for their address sets, so that they never displace a filter.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use sluice_abi::MAX_SETS;
use sluice_index::Class;

use super::capabilities::weight;
use super::classes::Planner;

impl Planner<'_> {
    pub(super) fn fit_standby<'c>(&self, class: &'c Class) -> Cow<'c, Class> {
        if class.filters.iter().all(|filter| filter.standby.is_none()) {
            return Cow::Borrowed(class);
        }
        let sets: BTreeSet<&String> = class.filters.iter().flat_map(|filter| filter.sets()).collect();
        let prefixes = weight(sets.iter().copied(), &self.snapshot.sets);
        if sets.len() <= MAX_SETS
            && class.nodes.iter().all(|node| prefixes <= self.capabilities(node).set_prefixes)
        {
            return Cow::Borrowed(class);
        }
        let mut class = class.clone();
        for filter in class.filters.iter_mut().filter(|filter| filter.standby.is_some()) {
            Arc::make_mut(filter).standby = None;
        }
        Cow::Owned(class)
    }
}
