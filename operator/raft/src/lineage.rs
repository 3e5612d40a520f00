//! Records which plans on the nodes may come from a history that this store lacks.
//!
//! A restored or recovered store continues above the epochs of the lost one. The order of two epochs then no longer shows that
//! this store knows the earlier plan. A node with such a plan is served only after the leader has admitted it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sluice_plan::Epoch;

use crate::Blob;

/// Each pod that continues from a backup adds a gap. Above this limit the two oldest gaps are merged, which affects only a node
/// whose plan is that old.
const MAX_GAPS: usize = 64;

/// The store and the epoch that a node's plan comes from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanOrigin {
    /// Empty if the agent does not report it.
    pub cluster_id: String,
    pub epoch: Epoch,
}

impl PlanOrigin {
    pub fn is_from(&self, cluster_id: &str) -> bool {
        self.cluster_id.is_empty() || self.cluster_id == cluster_id
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// The oldest first.
    gaps: Vec<Gap>,
    /// The plans of other stores are unknown below this incarnation.
    other_stores_below: u64,
    /// By node, the unknown plan that the leader has found safe to replace.
    pub admitted: BTreeMap<String, PlanOrigin>,
}

/// The epochs strictly between two of this store's own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Gap {
    after: Epoch,
    before: Epoch,
}

impl Blob for Lineage {
    const KEY: &'static str = "lineage";
}

impl Lineage {
    /// Whether the store `cluster_id` may replace the node's plan, provided that its epoch is higher.
    pub fn allows(&self, node: &str, origin: &PlanOrigin, cluster_id: &str) -> bool {
        if self.admitted.get(node) == Some(origin) {
            return true;
        }
        if origin.is_from(cluster_id) {
            !self.gaps.iter().any(|gap| gap.after < origin.epoch && origin.epoch < gap.before)
        } else {
            origin.epoch.incarnation >= self.other_stores_below
        }
    }

    /// Makes every plan up to the epoch `last` unknown.
    pub fn forget_through(&mut self, last: Epoch) {
        self.skip(Epoch::default(), Epoch { index: last.index + 1, ..last });
        self.admitted.clear();
    }

    /// Records that the store jumps from the epoch `after` to the epoch `before`.
    pub fn skip(&mut self, after: Epoch, before: Epoch) {
        self.gaps.push(Gap { after, before });
        if before.incarnation > after.incarnation {
            self.other_stores_below = before.incarnation;
        }
        if self.gaps.len() > MAX_GAPS {
            let oldest = self.gaps.remove(0);
            self.gaps[0].after = self.gaps[0].after.min(oldest.after);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epoch(incarnation: u64, term: u64, index: u64) -> Epoch {
        Epoch { incarnation, term, index }
    }

    fn origin(cluster_id: &str, epoch: Epoch) -> PlanOrigin {
        PlanOrigin { cluster_id: cluster_id.to_owned(), epoch }
    }

    #[test]
    fn only_the_skipped_epochs_are_unknown() {
        let mut lineage = Lineage::default();
        lineage.skip(epoch(2, 3, 10), epoch(2, 50, 10));
        for (plan, is_allowed) in [
            (origin("own", epoch(2, 3, 10)), true),
            (origin("own", epoch(2, 3, 11)), false),
            (origin("own", epoch(2, 49, 1)), false),
            (origin("own", epoch(2, 50, 10)), true),
            // A user has confirmed the recovery that led to incarnation 2.
            (origin("other", epoch(1, 9, 9)), true),
        ] {
            assert_eq!(lineage.allows("a", &plan, "own"), is_allowed, "{plan:?}");
        }
    }

    #[test]
    fn a_new_incarnation_allows_only_the_admitted_plans() {
        let plan = origin("other", epoch(1, 9, 9));
        let mut lineage = Lineage::default();
        lineage.skip(epoch(1, 1, 4), epoch(2, 0, 0));
        lineage.admitted.insert("a".to_owned(), plan.clone());
        assert!(lineage.allows("a", &plan, "own"));
        assert!(!lineage.allows("b", &plan, "own"));
        assert!(!lineage.allows("a", &origin("other", epoch(1, 9, 10)), "own"));
    }

    #[test]
    fn old_gaps_merge_and_stay_unknown() {
        let mut lineage = Lineage::default();
        for term in 1..=200 {
            lineage.skip(epoch(1, term * 10, 5), epoch(1, term * 10 + 10, 0));
        }
        assert_eq!(lineage.gaps.len(), MAX_GAPS);
        assert!(!lineage.allows("a", &origin("own", epoch(1, 10, 6)), "own"));
        assert!(lineage.allows("a", &origin("own", epoch(1, 2000, 3)), "own"));
    }
}
