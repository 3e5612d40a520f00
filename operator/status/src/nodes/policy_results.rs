//! The result that a node reported for each policy in its plan.
//!
//! Nodes with the same plan nearly always report the same results, so identical results are stored once.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use sluice_plan::Hash;
use sluice_proto::v1::{PolicyVerdict, ResourceVerdict, VerdictStage};

#[derive(Clone, Debug, Default)]
pub struct PolicyResults {
    /// Sorted by uid.
    verdicts: Arc<[PolicyVerdict]>,
    /// For each result, the time in milliseconds at which this process first saw its generation and stage.
    since: Box<[i64]>,
}

impl PolicyResults {
    pub fn get(&self, uid: &str) -> Option<&PolicyVerdict> {
        self.at(uid).map(|index| &self.verdicts[index])
    }

    /// Returns the uids of the policies that are rejected, or that wait for the node's turn to attach.
    pub fn unenforced(&self) -> impl Iterator<Item = &str> {
        let open = self
            .verdicts
            .iter()
            .filter(|verdict| matches!(verdict.stage(), VerdictStage::Rejected | VerdictStage::Accepted));
        open.map(|verdict| verdict.uid.as_str())
    }

    pub fn since(&self, uid: &str) -> Option<i64> {
        self.at(uid).map(|index| self.since[index])
    }

    fn at(&self, uid: &str) -> Option<usize> {
        self.verdicts.binary_search_by(|verdict| verdict.uid.as_str().cmp(uid)).ok()
    }

    /// Marks every policy as rejected, because the node lost its plan.
    pub(crate) fn lost(&self, why: &ResourceVerdict, now: i64) -> PolicyResults {
        let lost = |verdict: &PolicyVerdict| PolicyVerdict {
            stage: VerdictStage::Rejected.into(),
            reason: why.reason.clone(),
            detail: why.detail.clone(),
            interfaces: Vec::new(),
            ..verdict.clone()
        };
        self.next(self.verdicts.iter().map(lost).collect(), now)
    }

    /// Returns the node's new results. Unchanged ones keep their times.
    pub(crate) fn next(&self, verdicts: Arc<[PolicyVerdict]>, now: i64) -> PolicyResults {
        let is_same = |one: &PolicyVerdict, other: &PolicyVerdict| {
            (one.generation, one.stage()) == (other.generation, other.stage())
        };
        let since = |verdict: &PolicyVerdict| {
            let known = self.at(&verdict.uid).filter(|index| is_same(&self.verdicts[*index], verdict));
            known.map_or(now, |index| self.since[index])
        };
        PolicyResults { since: verdicts.iter().map(since).collect(), verdicts }
    }
}

/// The latest results for each plan, shared between nodes.
#[derive(Debug, Default)]
pub(crate) struct ResultInterner(BTreeMap<Hash, Weak<[PolicyVerdict]>>);

impl ResultInterner {
    pub fn share(&mut self, plan: Hash, said: &[PolicyVerdict]) -> Arc<[PolicyVerdict]> {
        let known = self.0.get(&plan).and_then(Weak::upgrade);
        let by_uid: BTreeMap<&str, &PolicyVerdict> =
            said.iter().map(|verdict| (verdict.uid.as_str(), verdict)).collect();
        if let Some(known) = known.filter(|known| known.iter().eq(by_uid.values().copied())) {
            return known;
        }
        let new: Arc<[PolicyVerdict]> = by_uid.into_values().cloned().collect();
        self.0.retain(|_, said| said.strong_count() > 0);
        self.0.insert(plan, Arc::downgrade(&new));
        new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(generations: &[(&str, i64)]) -> Vec<PolicyVerdict> {
        let verdict = |&(uid, generation): &(&str, i64)| PolicyVerdict {
            uid: uid.into(),
            generation,
            stage: VerdictStage::Programmed.into(),
            ..PolicyVerdict::default()
        };
        generations.iter().map(verdict).collect()
    }

    #[test]
    fn identical_results_are_stored_once() {
        let (mut sayings, plan) = (ResultInterner::default(), Hash::of(b"plan"));
        let one = sayings.share(plan, &said(&[("a", 1), ("b", 1)]));
        let other = sayings.share(plan, &said(&[("b", 1), ("a", 1)]));
        assert!(Arc::ptr_eq(&one, &other));
        assert_eq!(*sayings.share(plan, &said(&[("a", 2)])), said(&[("a", 2)]));
        drop((one, other));
        sayings.share(Hash::of(b"next"), &said(&[("a", 3)]));
        assert_eq!(sayings.0.len(), 1, "what nobody says any more is forgotten");
    }

    #[test]
    fn unchanged_result_keeps_its_first_time() {
        let first = PolicyResults::default().next(said(&[("a", 1), ("b", 1)]).into(), 5);
        let second = first.next(said(&[("a", 1), ("b", 2), ("c", 1)]).into(), 9);
        assert_eq!(["a", "b", "c", "d"].map(|uid| second.since(uid)), [Some(5), Some(9), Some(9), None]);
        assert_eq!(second.get("b").map(|verdict| verdict.generation), Some(2));
    }
}
