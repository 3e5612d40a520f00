//! The result that a node reported for each policy in its plan.
//!
//! Nodes with the same plan nearly always report the same results, so identical results are stored once.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use sluice_index::Monotonic;
use sluice_plan::Hash;
use sluice_problem::Reason;
use sluice_proto::v1::{PolicyVerdict, ResourceVerdict, VerdictStage};

#[derive(Clone, Debug, Default)]
pub struct PolicyResults {
    /// Sorted by uid.
    verdicts: Arc<[PolicyVerdict]>,
    /// For each result, the time at which this process first saw its generation and stage.
    since: Box<[Monotonic]>,
}

impl PolicyResults {
    pub fn get(&self, uid: &str) -> Option<&PolicyVerdict> {
        self.position(uid).map(|index| &self.verdicts[index])
    }

    /// Returns the uids of the policies that are rejected, or that wait for the node's turn to attach.
    ///
    /// A filter that only lacks a socket is not among them. The socket's pod could otherwise never start on the tainted node.
    pub fn unenforced(&self) -> impl Iterator<Item = &str> {
        let unenforced = self
            .verdicts
            .iter()
            .filter(|verdict| matches!(verdict.stage(), VerdictStage::Rejected | VerdictStage::Accepted))
            .filter(|verdict| Reason::named(&verdict.reason) != Reason::SocketMissing);
        unenforced.map(|verdict| verdict.uid.as_str())
    }

    pub fn since(&self, uid: &str) -> Option<Monotonic> {
        self.position(uid).map(|index| self.since[index])
    }

    fn position(&self, uid: &str) -> Option<usize> {
        self.verdicts.binary_search_by(|verdict| verdict.uid.as_str().cmp(uid)).ok()
    }

    /// Marks every policy as rejected, because the node lost its plan.
    pub(crate) fn lost(&self, plan_verdict: &ResourceVerdict, now: Monotonic) -> PolicyResults {
        let lost = |verdict: &PolicyVerdict| PolicyVerdict {
            stage: VerdictStage::Rejected.into(),
            reason: plan_verdict.reason.clone(),
            detail: plan_verdict.detail.clone(),
            interfaces: Vec::new(),
            ..verdict.clone()
        };
        self.next(self.verdicts.iter().map(lost).collect(), now)
    }

    /// Returns the node's new results. Unchanged ones keep their times.
    pub(crate) fn next(&self, verdicts: Arc<[PolicyVerdict]>, now: Monotonic) -> PolicyResults {
        let first_seen = |verdict: &PolicyVerdict| {
            let Some(index) = self.position(&verdict.uid) else { return now };
            let old = &self.verdicts[index];
            let is_unchanged = old.generation == verdict.generation && old.stage() == verdict.stage();
            if is_unchanged { self.since[index] } else { now }
        };
        PolicyResults { since: verdicts.iter().map(first_seen).collect(), verdicts }
    }
}

/// The latest results for each plan, shared between nodes.
#[derive(Debug, Default)]
pub(crate) struct ResultInterner(BTreeMap<Hash, Weak<[PolicyVerdict]>>);

impl ResultInterner {
    pub fn share(&mut self, plan: Hash, verdicts: &[PolicyVerdict]) -> Arc<[PolicyVerdict]> {
        let stored = self.0.get(&plan).and_then(Weak::upgrade);
        let by_uid: BTreeMap<&str, &PolicyVerdict> =
            verdicts.iter().map(|verdict| (verdict.uid.as_str(), verdict)).collect();
        if let Some(stored) = stored
            && stored.iter().eq(by_uid.values().copied())
        {
            return stored;
        }
        let new: Arc<[PolicyVerdict]> = by_uid.into_values().cloned().collect();
        self.0.retain(|_, verdicts| verdicts.strong_count() > 0);
        self.0.insert(plan, Arc::downgrade(&new));
        new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdicts(generations: &[(&str, i64)]) -> Vec<PolicyVerdict> {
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
        let one = sayings.share(plan, &verdicts(&[("a", 1), ("b", 1)]));
        let other = sayings.share(plan, &verdicts(&[("b", 1), ("a", 1)]));
        assert!(Arc::ptr_eq(&one, &other));
        assert_eq!(*sayings.share(plan, &verdicts(&[("a", 2)])), verdicts(&[("a", 2)]));
        drop((one, other));
        sayings.share(Hash::of(b"next"), &verdicts(&[("a", 3)]));
        assert_eq!(sayings.0.len(), 1, "what nobody says any more is forgotten");
    }

    #[test]
    fn a_filter_that_only_lacks_a_socket_is_enforced() {
        let rejected = |uid: &str, reason: &str| PolicyVerdict {
            uid: uid.into(),
            stage: VerdictStage::Rejected.into(),
            reason: reason.into(),
            ..PolicyVerdict::default()
        };
        let verdicts = [rejected("a", "SocketMissing"), rejected("b", "RedirectTargetMissing")];
        let results = PolicyResults::default().next(verdicts.into(), Monotonic(0));
        assert_eq!(Vec::from_iter(results.unenforced()), ["b"]);
    }

    #[test]
    fn unchanged_result_keeps_its_first_time() {
        let first = PolicyResults::default().next(verdicts(&[("a", 1), ("b", 1)]).into(), Monotonic(5));
        let second = first.next(verdicts(&[("a", 1), ("b", 2), ("c", 1)]).into(), Monotonic(9));
        assert_eq!(
            ["a", "b", "c", "d"].map(|uid| second.since(uid)),
            [Some(5), Some(9), Some(9), None].map(|time| time.map(Monotonic))
        );
        assert_eq!(second.get("b").map(|verdict| verdict.generation), Some(2));
    }
}
