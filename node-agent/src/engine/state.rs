//! The engine's record of the applied plan and of the last rejected one.

use std::collections::BTreeMap;
use std::sync::Arc;

use sluice_client::AppliedVersion;
use sluice_datapath::{Applied, Problem, reason};
use sluice_plan::{Epoch, Hash, NodePlan};
use sluice_proto::{PLAN, set_key, timetable_of, v1};

use super::initial_state::RestoredPlan;
use crate::plan::Provenance;
use crate::plan::schedule::{HashedPlan, PlanSchedule};
use crate::plan::sets::Manifests;
use crate::report::apply_results;

#[derive(Default)]
pub struct AppliedState {
    /// Of the confirmed plan; `None` on a node that never had one.
    pub provenance: Option<Provenance>,
    hash: Option<Hash>,
    /// The confirmed plan, or an empty one. Of `schedule`, the one whose turn it is.
    pub plan: Arc<NodePlan>,
    /// As it was signed.
    pub schedule: PlanSchedule,
    /// Of the address sets that belong to it.
    pub manifests: Arc<Manifests>,
    outcome: Option<Result<Applied, Problem>>,
    rejected: Option<RejectedPlan>,
    /// Of the last update.
    pub nonce: u64,
}

/// A plan that was offered after the confirmed one and is not in force.
pub struct RejectedPlan {
    pub epoch: Epoch,
    pub hash: Hash,
    /// Address sets that came with it, by name.
    pub sets: Vec<(String, Hash)>,
    pub problem: Problem,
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

    /// A plan is confirmed and in force, and so are its sets.
    pub fn confirm(
        &mut self,
        provenance: Provenance,
        schedule: PlanSchedule,
        manifests: Arc<Manifests>,
        applied: Applied,
    ) {
        let nonce = self.nonce;
        let HashedPlan { hash, plan } = schedule.current().clone();
        let (provenance, hash, outcome) = (Some(provenance), Some(hash), Some(Ok(applied)));
        *self = AppliedState { provenance, hash, plan, schedule, manifests, outcome, rejected: None, nonce };
    }

    /// The confirmed plan was looked at again. Where only the pins have no place any more it is in force, and held: the
    /// operator is told what is in the way of it, not that it is to be sent again.
    pub fn recheck(&mut self, outcome: Result<Applied, Problem>) {
        match (&mut self.outcome, outcome) {
            (Some(Ok(applied)), Err(problem)) if problem.reason == reason::BPFFS_MISSING => {
                mark_degraded(applied, &problem);
            }
            (_, outcome) => self.outcome = Some(outcome),
        }
    }

    pub fn reject(&mut self, refused: RejectedPlan) {
        self.rejected = Some(refused);
    }

    /// The operator wants what is enforced.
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

    /// The confirmed plan is not in force, or not on every interface that it selects.
    pub fn is_degraded(&self) -> bool {
        match &self.outcome {
            Some(Ok(applied)) => applied.interfaces.iter().any(|interface| interface.problem.is_some()),
            Some(Err(_)) => true,
            None => false,
        }
    }

    /// A plan that is not in force is not held, so that the operator sends it again, with its sets.
    pub fn version(&self) -> AppliedVersion {
        let (mut resources, mut steps) = (BTreeMap::new(), Vec::new());
        // Nor do its successors follow what is sent in its place.
        let mut step = self.schedule.successors().count();
        if let (Some(hash), Some(applied)) = (self.hash, self.applied()) {
            (steps, step) = (self.steps(), self.schedule.switches());
            resources.insert(PLAN.to_owned(), hash);
            resources.extend(self.schedule.successors().skip(step));
            resources.extend(applied.sets.iter().map(|(name, set)| (set_key(name), set.hash)));
            resources.extend(self.timetables(applied.sets.keys()));
        }
        let epoch = self.epoch();
        let Provenance { cluster, signature, .. } = self.provenance.clone().unwrap_or_default();
        let (schema, signer) = (self.plan.schema, signature.certificate);
        AppliedVersion {
            cluster_id: cluster,
            epoch,
            resources,
            steps,
            step,
            schema,
            signer,
            awaits_confirmation: false,
            summary: Some(crate::report::plan_summary::of(&self.plan)),
        }
    }

    fn steps(&self) -> Vec<BTreeMap<String, Hash>> {
        let step = |(named, next): (&HashedPlan, _)| {
            let HashedPlan { hash, plan } = named;
            let named = plan.sets.iter().filter_map(|name| Some((name, self.manifests.get(name)?)));
            let sets = named.map(|(name, bytes)| (set_key(name), Hash::of(bytes)));
            [(PLAN.to_owned(), *hash)]
                .into_iter()
                .chain(next)
                .chain(sets)
                .chain(self.timetables(&plan.sets))
                .collect()
        };
        self.schedule.steps().map(step).collect()
    }

    /// Returns the resource key and the hash of each timetable of these sets.
    fn timetables<'a>(&self, sets: impl IntoIterator<Item = &'a String>) -> Vec<(String, Hash)> {
        let found = sets.into_iter().filter_map(|set| self.manifests.get_key_value(&timetable_of(set)));
        found.map(|(name, bytes)| (set_key(name), Hash::of(bytes))).collect()
    }

    /// Also lists the stored successors and timetables.
    pub fn verdicts(&self) -> v1::Verdicts {
        let mut verdicts = self.of_plan();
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

    fn of_plan(&self) -> v1::Verdicts {
        if let Some(RejectedPlan { epoch, hash, sets, problem }) = &self.rejected {
            // Beside what is in force: whoever comes to decide has heard of nothing yet.
            let in_force = self.hash.zip(self.applied());
            let mut verdicts = apply_results::rejected(self.nonce, *epoch, *hash, problem);
            if let Some((hash, applied)) = in_force {
                let enforced = apply_results::programmed(self.nonce, *epoch, hash, applied).resources;
                verdicts.resources.splice(..0, enforced);
            }
            verdicts
                .resources
                .extend(sets.iter().map(|(name, hash)| apply_results::rejected_set(name, *hash, problem)));
            return verdicts;
        }
        let (Some(epoch), Some(hash), Some(outcome)) = (self.epoch(), self.hash, &self.outcome) else {
            return v1::Verdicts::default();
        };
        match outcome {
            Ok(applied) => apply_results::programmed(self.nonce, epoch, hash, applied),
            Err(problem) => apply_results::rejected(self.nonce, epoch, hash, problem),
        }
    }
}

/// Says of all that is in force what is in its way.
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
    use crate::plan::commit_confirm::NOT_CONFIRMED;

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
        Problem { reason: "VerifierRefused".into(), detail: "no".into() }
    }

    fn confirmed() -> AppliedState {
        let mut state = AppliedState { nonce: 3, ..AppliedState::default() };
        let provenance =
            Provenance { cluster: "store".into(), epoch: epoch(5), signature: PlanSignature::default() };
        let five = HashedPlan { hash: Hash([5; 32]), plan: Arc::default() };
        let stays = PlanSchedule::read(five, &StoredSuccessors::default()).expect("nothing that is no plan");
        state.confirm(provenance, stays, Arc::default(), applied());
        state
    }

    fn stage(state: &AppliedState) -> (VerdictStage, Vec<u8>, Option<Epoch>) {
        let verdicts = state.verdicts();
        let resource = verdicts.resources.iter().rfind(|resource| resource.key == PLAN);
        let resource = resource.expect("a word on the plan");
        (resource.stage(), resource.hash.clone(), verdicts.epoch.map(Epoch::from))
    }

    #[test]
    fn a_new_node_has_nothing_to_say() {
        let state = AppliedState::default();
        let empty = AppliedVersion { summary: Some(Default::default()), ..AppliedVersion::default() };
        assert_eq!((state.version(), state.verdicts()), (empty, v1::Verdicts::default()));
    }

    #[test]
    fn a_refused_plan_leaves_the_confirmed_one_held() {
        let mut state = confirmed();
        let sets = vec![("scanners".to_owned(), Hash([7; 32]))];
        state.reject(RejectedPlan { epoch: epoch(6), hash: Hash([6; 32]), sets, problem: problem() });
        assert_eq!(stage(&state), (VerdictStage::Rejected, vec![6; 32], Some(epoch(6))));
        let first = &state.verdicts().resources[0];
        assert_eq!(
            (first.stage(), &first.hash),
            (VerdictStage::Programmed, &vec![5; 32]),
            "and what is in force"
        );
        assert_eq!(state.version().epoch, Some(epoch(5)));
        assert_eq!(state.version().resources[PLAN], Hash([5; 32]));
        // An interface that comes and goes meanwhile must not hide the refusal.
        state.recheck(Ok(applied()));
        assert_eq!(stage(&state).0, VerdictStage::Rejected);
        state.clear_rejection();
        assert_eq!(stage(&state), (VerdictStage::Programmed, vec![5; 32], Some(epoch(5))));
    }

    #[test]
    fn a_plan_that_was_taken_back_is_told_beside_the_one_in_force() {
        let mut state = confirmed();
        let problem = Problem { reason: NOT_CONFIRMED.into(), detail: String::new() };
        state.reject(RejectedPlan { epoch: epoch(6), hash: Hash([6; 32]), sets: vec![], problem });
        assert_eq!(stage(&state), (VerdictStage::RolledBack, vec![6; 32], Some(epoch(6))));
        let enforced = &state.verdicts().resources[0];
        assert_eq!((enforced.stage(), &enforced.hash), (VerdictStage::Programmed, &vec![5; 32]));
    }

    #[test]
    fn a_plan_whose_pins_have_no_place_is_held_and_hindered() {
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
        let missing = Problem { reason: reason::BPFFS_MISSING.into(), detail: "mount it".into() };
        for _ in 0..2 {
            state.recheck(Err(missing.clone()));
            assert_eq!((state.version().resources[PLAN], state.is_degraded()), (Hash([5; 32]), true));
            let verdicts = state.verdicts();
            let policy = &verdicts.resources[0].policies[0];
            assert_eq!((policy.stage(), policy.detail.as_str()), (VerdictStage::Rejected, "mount it"));
        }
        state.recheck(Ok(there));
        assert!(!state.is_degraded());
    }

    #[test]
    fn a_plan_that_the_kernel_lost_is_not_held() {
        let mut state = confirmed();
        state.recheck(Err(problem()));
        assert_eq!(stage(&state), (VerdictStage::Rejected, vec![5; 32], Some(epoch(5))));
        assert!(state.version().resources.is_empty());
        assert_eq!(state.version().epoch, Some(epoch(5)), "and yet nothing older is taken");
        assert!(state.verdicts().resources[0].lost);
        state.reject(RejectedPlan { epoch: epoch(6), hash: Hash([6; 32]), sets: vec![], problem: problem() });
        assert!(state.verdicts().resources[0].lost, "also beside the refusal of another");
        state.recheck(Ok(applied()));
        assert!(state.verdicts().resources.iter().all(|resource| !resource.lost));
    }

    #[test]
    fn a_successor_of_a_plan_that_is_not_held_follows_no_other() {
        let mut state = confirmed();
        let next = vec![(1_000, NodePlan::default().encode())];
        let stored = StoredSuccessors { turns: 0, next };
        state.schedule = PlanSchedule::read(HashedPlan::default(), &stored).expect("plans");
        let left = |state: &AppliedState| state.schedule.successors().skip(state.version().step).count();
        assert_eq!(left(&state), 1);
        state.recheck(Err(problem()));
        assert_eq!(left(&state), 0);
    }
}
