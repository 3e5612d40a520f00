//! The engine's record of the applied plan and of the last rejected one.

use std::collections::BTreeMap;
use std::sync::Arc;

use sluice_client::AppliedVersion;
use sluice_datapath::Applied;
use sluice_plan::{Epoch, Hash, NodePlan};
use sluice_problem::{Problem, Reason};
use sluice_proto::{PLAN, set_key, timetable_of, v1};

use super::initial_state::RestoredPlan;
use crate::plan::Provenance;
use crate::plan::failure::PlanFailure;
use crate::plan::manifests::Manifests;
use crate::plan::schedule::{HashedPlan, PlanSchedule};
use crate::report::apply_results;

#[derive(Default)]
pub struct AppliedState {
    /// The origin of the confirmed plan. `None` if the node has never had a plan.
    pub provenance: Option<Provenance>,
    hash: Option<Hash>,
    /// The current plan of `schedule`. It is empty if no plan is confirmed.
    pub plan: Arc<NodePlan>,
    /// The schedule as the operator signed it.
    pub schedule: PlanSchedule,
    /// The manifests of the plan's address sets.
    pub manifests: Arc<Manifests>,
    outcome: Option<Result<Applied, PlanFailure>>,
    rejected: Option<RejectedPlan>,
    /// The nonce of the last update.
    pub nonce: u64,
}

/// A plan that was offered after the confirmed one and is not active.
pub struct RejectedPlan {
    pub epoch: Epoch,
    pub hash: Hash,
    /// The name and hash of each address set that changed with this plan.
    pub sets: Vec<(String, Hash)>,
    pub failure: PlanFailure,
}

impl AppliedState {
    pub fn at_startup(confirmed: Option<RestoredPlan>) -> AppliedState {
        let Some(RestoredPlan { provenance, schedule, manifests, outcome }) = confirmed else {
            return AppliedState::default();
        };
        let HashedPlan { hash, plan } = schedule.current().clone();
        AppliedState {
            provenance: Some(provenance),
            hash: Some(hash),
            plan,
            schedule,
            manifests,
            outcome: Some(outcome),
            ..AppliedState::default()
        }
    }

    /// Records that a plan and its sets are confirmed and active.
    pub fn confirm(
        &mut self,
        provenance: Provenance,
        schedule: PlanSchedule,
        manifests: Arc<Manifests>,
        applied: Applied,
    ) {
        let nonce = self.nonce;
        let HashedPlan { hash, plan } = schedule.current().clone();
        *self = AppliedState {
            provenance: Some(provenance),
            hash: Some(hash),
            plan,
            schedule,
            manifests,
            outcome: Some(Ok(applied)),
            rejected: None,
            nonce,
        };
    }

    /// Records the result of verifying the confirmed plan. If only the BPF file system is missing, the plan still counts
    /// as active. The operator then gets a report of the problem and does not resend the plan.
    pub fn recheck(&mut self, outcome: Result<Applied, PlanFailure>) {
        match (&mut self.outcome, outcome) {
            (Some(Ok(applied)), Err(PlanFailure { problem, .. }))
                if problem.reason == Reason::BpffsMissing =>
            {
                mark_degraded(applied, &problem);
            }
            (_, outcome) => self.outcome = Some(outcome),
        }
    }

    pub fn reject(&mut self, rejected: RejectedPlan) {
        self.rejected = Some(rejected);
    }

    /// Called when the operator's desired plan is the active one again.
    pub fn clear_rejection(&mut self) {
        self.rejected = None;
    }

    pub fn epoch(&self) -> Option<Epoch> {
        self.provenance.as_ref().map(|provenance| provenance.epoch)
    }

    pub fn hash(&self) -> Option<Hash> {
        self.hash
    }

    pub fn applied(&self) -> Option<&Applied> {
        self.outcome.as_ref()?.as_ref().ok()
    }

    /// Whether the confirmed plan has failed, either completely or on one of its interfaces.
    pub fn is_degraded(&self) -> bool {
        match &self.outcome {
            Some(Ok(applied)) => applied.interfaces.iter().any(|interface| interface.problem.is_some()),
            Some(Err(_)) => true,
            None => false,
        }
    }

    /// Returns the epoch and the resources that the node enforces.
    /// It omits a plan that is not active, so that the operator resends it with its sets.
    pub fn version(&self) -> AppliedVersion {
        let mut resources = BTreeMap::new();
        let mut steps = Vec::new();
        // Skip all successors of an inactive plan, so that they do not carry over to its replacement.
        let mut step = self.schedule.successors().count();
        if let Some(hash) = self.hash
            && let Some(applied) = self.applied()
        {
            steps = self.steps();
            step = self.schedule.switches();
            resources.insert(PLAN.to_owned(), hash);
            resources.extend(self.schedule.successors().skip(step));
            resources.extend(applied.sets.iter().map(|(name, set)| (set_key(name), set.hash)));
            resources.extend(self.timetables(applied.sets.keys()));
        }
        let epoch = self.epoch();
        let Provenance { cluster, signature, .. } = self.provenance.clone().unwrap_or_default();
        AppliedVersion {
            cluster_id: cluster,
            epoch,
            resources,
            steps,
            step,
            schema: self.plan.schema,
            signer: signature.certificate,
            awaits_confirmation: false,
            summary: None,
        }
    }

    /// Returns the resources that the node has after each number of switches.
    fn steps(&self) -> Vec<BTreeMap<String, Hash>> {
        let mut steps = Vec::new();
        for (HashedPlan { hash, plan }, successors) in self.schedule.steps() {
            let mut resources = BTreeMap::from([(PLAN.to_owned(), *hash)]);
            resources.extend(successors);
            for name in &plan.sets {
                if let Some(manifest) = self.manifests.get(name) {
                    resources.insert(set_key(name), Hash::of(manifest));
                }
            }
            resources.extend(self.timetables(&plan.sets));
            steps.push(resources);
        }
        steps
    }

    /// Returns the resource key and the hash of each timetable of these sets.
    fn timetables<'a>(&self, sets: impl IntoIterator<Item = &'a String>) -> Vec<(String, Hash)> {
        let manifests = sets.into_iter().filter_map(|set| self.manifests.get_key_value(&timetable_of(set)));
        manifests.map(|(name, bytes)| (set_key(name), Hash::of(bytes))).collect()
    }

    /// Returns the results for the operator: those of the plan and its sets, and then the stored successors and timetables.
    pub fn verdicts(&self) -> v1::Verdicts {
        let mut verdicts = self.plan_verdicts();
        for plan in verdicts.resources.iter_mut().filter(|resource| resource.key == PLAN) {
            plan.lost = matches!(self.outcome, Some(Err(_)));
        }
        if !verdicts.resources.is_empty() {
            verdicts.resources.extend(self.schedule.successors().map(apply_results::persisted));
            let timetables = self.timetables(self.applied().iter().flat_map(|applied| applied.sets.keys()));
            verdicts.resources.extend(timetables.into_iter().map(apply_results::persisted));
        }
        verdicts
    }

    fn plan_verdicts(&self) -> v1::Verdicts {
        if let Some(RejectedPlan { epoch, hash, sets, failure }) = &self.rejected {
            let mut verdicts = apply_results::rejected(self.nonce, *epoch, *hash, failure);
            // Also report the active plan, because a new leader has no earlier reports.
            if let Some(hash) = self.hash
                && let Some(applied) = self.applied()
            {
                let mut resources = apply_results::programmed(self.nonce, *epoch, hash, applied).resources;
                resources.append(&mut verdicts.resources);
                verdicts.resources = resources;
            }
            verdicts
                .resources
                .extend(sets.iter().map(|(name, hash)| apply_results::rejected_set(name, *hash, failure)));
            return verdicts;
        }

        if let Some(epoch) = self.epoch()
            && let Some(hash) = self.hash
            && let Some(outcome) = &self.outcome
        {
            return match outcome {
                Ok(applied) => apply_results::programmed(self.nonce, epoch, hash, applied),
                Err(failure) => apply_results::rejected(self.nonce, epoch, hash, failure),
            };
        }
        v1::Verdicts::default()
    }
}

/// Adds the problem to every policy, and to every interface that has none yet.
fn mark_degraded(applied: &mut Applied, problem: &Problem) {
    for interface in &mut applied.interfaces {
        interface.problem.get_or_insert_with(|| problem.clone());
    }
    for policy in applied.policies.iter_mut().filter(|policy| !policy.problems.contains(problem)) {
        policy.problems.push(problem.clone());
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::store::StoredSuccessors;
    use sluice_datapath::{InterfaceOutcome, PolicyOutcome};
    use sluice_plan::PolicyRef;
    use sluice_proto::v1::VerdictStage;

    use sluice_seal::PlanSignature;

    use super::*;

    fn epoch(index: u64) -> Epoch {
        Epoch { incarnation: 1, term: 1, index }
    }

    fn applied() -> Applied {
        let sets = BTreeMap::new();
        Applied {
            read_back: None,
            interfaces: vec![],
            policies: vec![],
            sets,
            program: None,
            ns_per_packet: None,
            loaded: 0,
            took: Duration::ZERO,
        }
    }

    fn problem() -> Problem {
        Problem::new(Reason::VerifierRefused, "no")
    }

    fn confirmed() -> AppliedState {
        let mut state = AppliedState { nonce: 3, ..AppliedState::default() };
        let provenance =
            Provenance { cluster: "store".into(), epoch: epoch(5), signature: PlanSignature::default() };
        let five = HashedPlan { hash: Hash([5; 32]), plan: Arc::default() };
        let stays = PlanSchedule::read(five, &StoredSuccessors::default()).expect("no successors to decode");
        state.confirm(provenance, stays, Arc::default(), applied());
        state
    }

    fn stage(state: &AppliedState) -> (VerdictStage, Vec<u8>, Option<Epoch>) {
        let verdicts = state.verdicts();
        let resource = verdicts.resources.iter().rfind(|resource| resource.key == PLAN);
        let resource = resource.expect("a result for the plan");
        (resource.stage(), resource.hash.clone(), verdicts.epoch.map(Epoch::from))
    }

    #[test]
    fn a_new_node_reports_no_resources() {
        let state = AppliedState::default();
        assert_eq!(state.version(), AppliedVersion::default());
        assert_eq!(state.verdicts(), v1::Verdicts::default());
    }

    #[test]
    fn a_rejected_plan_leaves_the_confirmed_one_active() {
        let mut state = confirmed();
        let sets = vec![("scanners".to_owned(), Hash([7; 32]))];
        state.reject(RejectedPlan { epoch: epoch(6), hash: Hash([6; 32]), sets, failure: problem().into() });
        assert_eq!(stage(&state), (VerdictStage::Rejected, vec![6; 32], Some(epoch(6))));
        let first = &state.verdicts().resources[0];
        assert_eq!(
            (first.stage(), &first.hash),
            (VerdictStage::Programmed, &vec![5; 32]),
            "the active plan is reported too"
        );
        assert_eq!(state.version().epoch, Some(epoch(5)));
        assert_eq!(state.version().resources[PLAN], Hash([5; 32]));
        // A recheck, such as after an interface change, must not hide the rejection.
        state.recheck(Ok(applied()));
        assert_eq!(stage(&state).0, VerdictStage::Rejected);
        state.clear_rejection();
        assert_eq!(stage(&state), (VerdictStage::Programmed, vec![5; 32], Some(epoch(5))));
    }

    #[test]
    fn a_rolled_back_plan_is_reported_with_the_active_one() {
        let mut state = confirmed();
        let problem = Problem::new(Reason::NotConfirmed, String::new());
        state.reject(RejectedPlan {
            epoch: epoch(6),
            hash: Hash([6; 32]),
            sets: vec![],
            failure: problem.into(),
        });
        assert_eq!(stage(&state), (VerdictStage::RolledBack, vec![6; 32], Some(epoch(6))));
        let enforced = &state.verdicts().resources[0];
        assert_eq!((enforced.stage(), &enforced.hash), (VerdictStage::Programmed, &vec![5; 32]));
    }

    #[test]
    fn a_plan_stays_active_but_degraded_without_bpffs() {
        let mut state = confirmed();
        let mut there = applied();
        let (name, attachment, problem) = ("eth0".into(), None, None);
        there.interfaces.push(InterfaceOutcome { name, ifindex: 2, attachment, problem });
        let policy = PolicyRef::default();
        there.policies.push(PolicyOutcome {
            policy,
            interfaces: vec![],
            selected: 1,
            problems: vec![],
            notes: vec![],
        });
        state.recheck(Ok(there.clone()));
        let missing = Problem::new(Reason::BpffsMissing, "mount it");
        for _ in 0..2 {
            state.recheck(Err(missing.clone().into()));
            assert_eq!((state.version().resources[PLAN], state.is_degraded()), (Hash([5; 32]), true));
            let verdicts = state.verdicts();
            let policy = &verdicts.resources[0].policies[0];
            assert_eq!((policy.stage(), policy.detail.as_str()), (VerdictStage::Rejected, "mount it"));
        }
        state.recheck(Ok(there));
        assert!(!state.is_degraded());
    }

    #[test]
    fn a_plan_that_the_kernel_lost_is_not_reported_as_applied() {
        let mut state = confirmed();
        state.recheck(Err(problem().into()));
        assert_eq!(stage(&state), (VerdictStage::Rejected, vec![5; 32], Some(epoch(5))));
        assert!(state.version().resources.is_empty());
        assert_eq!(state.version().epoch, Some(epoch(5)), "older epochs are still rejected");
        assert!(state.verdicts().resources[0].lost);
        state.reject(RejectedPlan {
            epoch: epoch(6),
            hash: Hash([6; 32]),
            sets: vec![],
            failure: problem().into(),
        });
        assert!(state.verdicts().resources[0].lost, "the loss is reported with a later rejection");
        state.recheck(Ok(applied()));
        assert!(state.verdicts().resources.iter().all(|resource| !resource.lost));
    }

    #[test]
    fn successors_of_a_lost_plan_do_not_carry_over() {
        let mut state = confirmed();
        let next = vec![(1_000, NodePlan::default().encode())];
        let stored = StoredSuccessors { turns: 0, next };
        state.schedule = PlanSchedule::read(HashedPlan::default(), &stored).expect("plans");
        let left = |state: &AppliedState| state.schedule.successors().skip(state.version().step).count();
        assert_eq!(left(&state), 1);
        state.recheck(Err(problem().into()));
        assert_eq!(left(&state), 0);
    }
}
