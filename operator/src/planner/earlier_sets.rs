//! Keeps the earlier contents of address sets on nodes that they have outgrown, so that those nodes still get other updates.

use std::collections::{BTreeMap, BTreeSet};

use sluice_address_set::Manifest;
use sluice_index::{Capabilities, Class};
use sluice_plan::Hash;
use sluice_problem::{Problem, Reason};
use sluice_raft::{Bytes, ClassKey, Plan, earlier_set_key};

use super::capabilities::weight;
use super::classes::Planner;
use super::encoded_plan::EncodedPlan;

/// The earlier contents that one node keeps.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EarlierSets {
    /// By set name, the key and the manifest of its earlier contents.
    pub contents: BTreeMap<String, (String, Bytes)>,
    /// The weight by which the newest contents exceed them.
    saved_weight: u64,
    message: String,
}

impl EarlierSets {
    /// Returns the problem if the node does not get the newest contents of this set.
    pub fn withheld(&self, set: &str) -> Option<Problem> {
        let message = || format!("XdpAddressSet/{set}: {}", self.message);
        self.contents.contains_key(set).then(|| Problem::new(Reason::TooManyPrefixes, message()))
    }

    /// The planner weighs the newest contents, so the limit grows by the difference.
    pub(super) fn adjust(&self, node: Capabilities) -> Capabilities {
        Capabilities { set_prefixes: node.set_prefixes.saturating_add(self.saved_weight), ..node }
    }

    /// Returns a class of its own, whose plans refer to the earlier contents.
    pub(super) fn apply(&self, key: &ClassKey, encoded: &EncodedPlan) -> (ClassKey, EncodedPlan) {
        let mut encoded = encoded.clone();
        let plans = encoded.successors.iter_mut().map(|(_, plan)| plan).chain([&mut encoded.plan]);
        for name in plans.flat_map(|plan| &mut plan.sets) {
            if let Some((key, _)) = self.contents.get(name) {
                name.clone_from(key);
            }
        }
        let suffix = Hash::of(encoded.plan.sets.join(" ").as_bytes()).short();
        (ClassKey(format!("{}-sets-{suffix}", key.0)), encoded)
    }
}

impl Planner<'_> {
    /// Records the earlier contents that the nodes of a class must keep.
    pub(super) fn find_earlier_sets(&mut self, class: &Class) {
        let used: BTreeSet<&str> =
            class.filters.iter().flat_map(|filter| filter.sets()).map(String::as_str).collect();
        if used.is_empty() {
            return;
        }

        let mut by_plan_and_limit = BTreeMap::new();
        for node in &class.nodes {
            let Some((key, plan)) = self.committed.plan_of(node) else { continue };
            let limit = self.capabilities(node).set_prefixes;
            let earlier = by_plan_and_limit
                .entry((key, limit))
                .or_insert_with(|| self.earlier_sets(plan, &used, limit));
            if let Some(earlier) = earlier {
                self.fleet_plan.earlier_sets.insert(node.clone(), earlier.clone());
            }
        }
    }

    /// Holds back the sets that have grown most, until the rest fits. Returns `None` if that is unnecessary or does not help.
    fn earlier_sets(&self, committed: &Plan, used: &BTreeSet<&str>, limit: u64) -> Option<EarlierSets> {
        let held = || self.committed.sets_of(committed).filter(|(name, _)| used.contains(name));
        let newest_weight = |name: &str| weight([&name.to_owned()], &self.snapshot.sets);
        let total: u64 = held().map(|(name, _)| newest_weight(name)).sum();
        if total <= limit {
            return None;
        }

        let mut grown = Vec::new();
        for (name, set) in held() {
            let Ok(manifest) = Manifest::decode(&set.bytes) else { continue };
            if let Some(growth) = newest_weight(name).checked_sub(manifest.weight()) {
                grown.push((growth, name, set));
            }
        }
        grown.sort_by_key(|(growth, ..)| *growth);

        let message = format!(
            "brings the node to {total} prefixes of address sets (an IPv6 prefix counts as six), and the limit is {limit}: \
             shorten the lists, give the agent more memory, or select fewer nodes; the node keeps the earlier addresses"
        );
        let mut earlier = EarlierSets { message, ..EarlierSets::default() };
        while total - earlier.saved_weight > limit {
            let (growth, name, set) = grown.pop()?;
            earlier.saved_weight += growth;
            earlier.contents.insert(name.to_owned(), (earlier_set_key(name, set.hash), set.bytes.clone()));
        }
        Some(earlier)
    }
}
