//! Decodes an update, applies it to the data plane, persists it and reports the result.

use std::sync::Arc;

use sluice_client::Update;
use sluice_datapath::{Applied, Datapath, LocalInterface};
use sluice_plan::{DecodeError, Epoch, Hash, NodePlan};
use sluice_problem::{Problem, Reason};
use sluice_proto::{PLAN as PLAN_KEY, SET, moment_of};
use sluice_telemetry::step;
use tokio::time::Instant;
use tracing::Span;
use tracing::field::display;

use super::Engine;
use super::SETTLE_TIME;
use super::state::RejectedPlan;
use crate::balancer::next_hops;
use crate::host::interfaces;
use crate::plan::Provenance;
use crate::plan::commit_confirm::{self, Confirmation, policies_of};
use crate::plan::failure::PlanFailure;
use crate::plan::lost_interfaces;
use crate::plan::manifests::{self, Manifests};
use crate::plan::policies::Policies;
use crate::plan::schedule::{HashedPlan, PlanSchedule, now};
use crate::plan::sets;
use crate::plan::stored;
use crate::steering::Node;
use crate::storage::keys::{CLUSTER, DATAPATH};
use crate::store::{PLAN, SEAL, SETS, SUCCESSORS, Store, StoredPlan};

const UPGRADE_ADVICE: &str = "upgrade the agent; the node keeps its previous plan";

/// A desired plan that the node cannot apply yet, because it has no BPF file system.
pub(super) struct DeferredPlan {
    provenance: Provenance,
    desired: DesiredPlan,
}

/// A plan with its address sets.
#[derive(Clone)]
pub(super) struct DesiredPlan {
    pub(super) schedule: PlanSchedule,
    manifests: Arc<Manifests>,
}

impl DesiredPlan {
    pub fn new(schedule: PlanSchedule, manifests: Manifests) -> DesiredPlan {
        let manifests = Arc::new(manifests::of_plan(manifests, &schedule.first().plan));
        DesiredPlan { schedule, manifests }
    }

    /// Unlike `new`, keeps all of the manifests.
    pub fn with_all_manifests(schedule: PlanSchedule, manifests: Arc<Manifests>) -> DesiredPlan {
        DesiredPlan { schedule, manifests }
    }

    /// Returns the hash of the schedule's current plan.
    pub fn hash(&self) -> Hash {
        self.schedule.current().hash
    }
}

impl Engine {
    pub(super) async fn update(&mut self, update: Update) -> anyhow::Result<()> {
        self.applied.nonce = update.nonce;
        self.deferred = None;
        let previous_manifests = self.applied.manifests.clone();
        let manifests = manifests::after(&update, &previous_manifests);

        self.span = step("apply", &update.traces);
        self.span.record("epoch", display(update.epoch));
        self.decode_and_apply(&update, manifests).await?;
        self.span = Span::none();
        let has_new_policies = self.take_policies(&update);

        self.publish().await;
        // Answer every update, even if the result is unchanged.
        self.outputs.verdicts.send_modify(|_| ());
        // These writes come last, so that the answer is not delayed.
        if has_new_policies {
            self.policies.persist(&self.store);
        }
        if self.applied.manifests != previous_manifests {
            self.forget_shards().await?;
        }
        Ok(())
    }

    /// Takes the policies of an update that was applied. Returns true if they are new.
    fn take_policies(&mut self, update: &Update) -> bool {
        let Some(documents) = &update.policies else { return false };
        let policies = Policies::new(self.applied.schedule.first().hash, documents);
        let is_new = self.applied.epoch() == Some(update.epoch) && policies != self.policies;
        if is_new {
            self.policies = policies;
        }
        is_new
    }

    /// Rejects an update that this agent cannot decode.
    async fn decode_and_apply(&mut self, update: &Update, manifests: Manifests) -> anyhow::Result<()> {
        let epoch = update.epoch;
        let mut keys = update.set.iter().map(|(key, ..)| key);
        if let Some(unknown) = keys.find(|key| !is_known_resource(key)) {
            let detail = format!("resource `{unknown}` needs a newer release of Sluice: {UPGRADE_ADVICE}");
            self.reject(
                epoch,
                Hash::default(),
                &manifests,
                Problem::new(Reason::UnknownResource, detail).into(),
            );
            return Ok(());
        }

        let offered_hash = update.set.iter().find(|(key, ..)| key == PLAN_KEY).map(|(_, hash, _)| *hash);
        let schedule = match self.applied.schedule.after(update) {
            Ok(schedule) => schedule,
            Err(error) => {
                let hash = offered_hash.unwrap_or_default();
                self.reject(epoch, hash, &manifests, undecodable(&error).into());
                return Ok(());
            }
        };

        let provenance =
            Provenance { cluster: update.cluster_id.clone(), epoch, signature: update.signature.clone() };
        let wanted = DesiredPlan::new(schedule.at(now()), manifests);
        let is_offered = offered_hash.is_some() || update.removed.iter().any(|key| key == PLAN_KEY);
        self.apply_or_confirm(provenance, wanted, is_offered).await
    }

    /// Applies a changed plan, or only confirms an unchanged one. `is_offered` means that the update sets or removes the plan.
    async fn apply_or_confirm(
        &mut self,
        provenance: Provenance,
        wanted: DesiredPlan,
        is_offered: bool,
    ) -> anyhow::Result<()> {
        let has_other_plan = self.applied.hash().is_some_and(|hash| hash != wanted.hash());
        let has_other_sets = self.applied.hash().is_some() && wanted.manifests != self.applied.manifests;
        if is_offered || has_other_plan || has_other_sets {
            return self.check_and_apply(provenance, wanted).await;
        }
        self.applied.clear_rejection();
        self.forget_rollback();
        self.confirm_again(provenance, wanted).await
    }

    /// Applies the plan, unless it was rolled back or would take a policy off its interface.
    async fn check_and_apply(&mut self, provenance: Provenance, wanted: DesiredPlan) -> anyhow::Result<()> {
        let offered = wanted.schedule.first();
        if self.was_rolled_back(offered) {
            self.reject_unconfirmed(provenance.epoch, offered.hash);
            return Ok(());
        }

        let HashedPlan { hash, plan } = wanted.schedule.current();
        self.complete_facts(plan).await;
        let interfaces = interfaces::interfaces(&self.facts, plan);
        if let Some(failure) = lost_interfaces::check(&self.applied.plan, plan, &interfaces) {
            self.reject(provenance.epoch, *hash, &wanted.manifests, failure);
            return Ok(());
        }

        let confirmation = self.confirmation_for(*hash, plan);
        self.outputs.is_loading_mitigation.send_replace(adds_mitigation(&self.applied.plan, plan));
        let result = self.apply(provenance, wanted, confirmation).await;
        self.outputs.is_loading_mitigation.send_replace(false);
        result
    }

    /// Loads and persists the plan, or records its rejection. The caller first completes the facts for the plan.
    pub(super) async fn apply(
        &mut self,
        provenance: Provenance,
        desired: DesiredPlan,
        confirmation: Option<Confirmation>,
    ) -> anyhow::Result<()> {
        let plan = desired.schedule.current().plan.clone();
        self.sync_addresses(&plan).await?;
        next_hops::prepare(&self.datapath, &self.netlink, &plan).await?;

        let job = ApplyJob {
            provenance: provenance.clone(),
            schedule: desired.schedule.clone(),
            manifests: desired.manifests.clone(),
            previous_manifests: self.applied.manifests.clone(),
            interfaces: interfaces::interfaces(&self.facts, &plan),
            store: self.store.clone(),
            set_prefixes: self.set_prefixes,
            confirmation: confirmation.clone(),
        };
        self.prepare_steering(&plan, &job.interfaces);
        self.find_drift().await?;

        let span = self.span.clone();
        match self.datapath.call(move |datapath| span.in_scope(|| job.run(datapath))).await? {
            Ok(applied) => {
                self.on_applied(provenance, desired, confirmation, applied);
                self.note_unsaved_plan().await?;
            }
            Err(failure) => self.on_apply_failed(provenance, desired, failure).await?,
        }
        self.note_drift().await
    }

    fn prepare_steering(&self, plan: &NodePlan, interfaces: &[LocalInterface]) {
        let attached = self.applied.applied().map_or(&[][..], |applied| &applied.interfaces);
        self.steering.prepare(&Node {
            plan,
            facts: &self.facts,
            interfaces,
            attached,
            addresses: &self.addresses,
            operators: &self.operators,
        });
    }

    /// Records the plan as the active one, and passes it to the other tasks.
    fn on_applied(
        &mut self,
        provenance: Provenance,
        desired: DesiredPlan,
        confirmation: Option<Confirmation>,
        applied: Applied,
    ) {
        let DesiredPlan { schedule, manifests } = desired;
        let HashedPlan { hash, plan } = schedule.current().clone();
        let epoch = provenance.epoch;

        let took_ms = applied.took.as_millis() as u64;
        tracing::info!(%epoch, %hash, took_ms, loaded = applied.loaded, "plan applied");

        // Only a policy change restarts the wait. Frequent updates of sets and backends must not prevent confirmation.
        let is_unconfirmed = matches!(confirmation, Some(Confirmation::Pending { .. }));
        if is_unconfirmed && policies_of(&self.applied.plan) != policies_of(&plan) {
            self.settled_at = Instant::now() + SETTLE_TIME;
        }

        self.span.clone().in_scope(|| {
            let _confirming = tracing::info_span!("confirm").entered();
            self.applied.confirm(provenance, schedule, manifests, applied);
        });
        self.confirmation = confirmation;
        self.outputs.plan.send_replace(plan);
    }

    /// Rejects the plan. If only the BPF file system is missing, it also keeps the plan for a retry.
    async fn on_apply_failed(
        &mut self,
        provenance: Provenance,
        desired: DesiredPlan,
        failure: PlanFailure,
    ) -> anyhow::Result<()> {
        // The previous plan stays active, so restore the node addresses that belong to it.
        let previous_plan = self.applied.plan.clone();
        self.sync_addresses(&previous_plan).await?;

        let epoch = provenance.epoch;
        let hash = desired.hash();
        let manifests = desired.manifests.clone();
        if failure.problem.reason == Reason::BpffsMissing {
            self.deferred = Some(DeferredPlan { provenance, desired });
        }
        self.reject(epoch, hash, &manifests, failure);
        Ok(())
    }

    pub(super) async fn retry_deferred(&mut self) -> anyhow::Result<()> {
        let Some(DeferredPlan { provenance, desired }) = self.deferred.take() else { return Ok(()) };
        self.check_and_apply(provenance, desired).await?;
        self.publish().await;
        Ok(())
    }

    fn reject(&mut self, epoch: Epoch, hash: Hash, manifests: &Manifests, failure: PlanFailure) {
        let sets = manifests::changed(manifests, &self.applied.manifests);
        let Problem { reason, message } = &failure.problem;
        tracing::error!(%epoch, %hash, %reason, "plan rejected: {message}");
        self.applied.reject(RejectedPlan { epoch, hash, sets, failure });
    }

    /// Handles an unchanged plan with a new epoch or new successors. Reads the plan back again, and persists the changes.
    async fn confirm_again(&mut self, provenance: Provenance, wanted: DesiredPlan) -> anyhow::Result<()> {
        if self.applied.hash().is_none() {
            return Ok(());
        }
        self.reapply().await?;
        let Some(applied) = self.applied.applied().cloned() else { return Ok(()) };
        let DesiredPlan { schedule, manifests } = wanted;
        let epoch = provenance.epoch;
        if self.applied.provenance.as_ref() != Some(&provenance) || self.applied.schedule != schedule {
            let stored = StoredPlan::new(epoch, &schedule.first().plan);
            let persist_result = self.store.update(|update| {
                update.put(&PLAN, &stored)?;
                update.put(&SUCCESSORS, &schedule.stored())?;
                update.put(&SEAL, &provenance.signature)?;
                update.put(&CLUSTER, &provenance.cluster)
            });
            if let Err(error) = persist_result {
                tracing::error!(%error, "cannot store the plan");
            }
        }
        let digest = stored::digest(&provenance, &schedule, &manifests);
        self.datapath.call(move |datapath| datapath.note_verified_plan(digest)).await?;
        self.applied.confirm(provenance, schedule, manifests, applied);
        Ok(())
    }
}

/// Whether `next` has a mitigation that `active` lacks. Only the filters of mitigations spare flows.
fn adds_mitigation(active: &NodePlan, next: &NodePlan) -> bool {
    let is_new = |uid: &String| active.filters.parts.iter().all(|part| part.policy.uid != *uid);
    next.filters.parts.iter().any(|part| part.spares_flows && is_new(&part.policy.uid))
}

fn is_known_resource(key: &str) -> bool {
    key == PLAN_KEY || key.starts_with(SET) || moment_of(key).is_some()
}

/// The inputs that the data plane's thread needs to apply and persist a plan.
struct ApplyJob {
    provenance: Provenance,
    schedule: PlanSchedule,
    manifests: Arc<Manifests>,
    previous_manifests: Arc<Manifests>,
    interfaces: Vec<LocalInterface>,
    store: Arc<Store>,
    set_prefixes: u64,
    confirmation: Option<Confirmation>,
}

impl ApplyJob {
    fn run(&self, datapath: &mut Datapath) -> Result<Applied, PlanFailure> {
        let plan = &self.schedule.current().plan;
        sets::check_capacity(plan, &self.manifests, self.set_prefixes)?;
        sets::offer(datapath, &self.store, plan, &self.manifests, &self.previous_manifests)?;
        let applied = datapath.apply(plan, &self.interfaces)?;

        if let Err(error) = tracing::info_span!("persist").in_scope(|| self.persist(datapath)) {
            tracing::error!(%error, "cannot store the plan");
        }
        datapath.note_verified_plan(stored::digest(&self.provenance, &self.schedule, &self.manifests));
        Ok(applied)
    }

    fn persist(&self, datapath: &Datapath) -> crate::store::Result<()> {
        let stored = StoredPlan::new(self.provenance.epoch, &self.schedule.first().plan);
        self.store.update(|update| {
            update.put(&PLAN, &stored)?;
            update.put(&SUCCESSORS, &self.schedule.stored())?;
            update.put(&SETS, &self.manifests)?;
            commit_confirm::persist(self.confirmation.as_ref(), update)?;
            update.put(&DATAPATH, datapath.state())?;
            update.put(&SEAL, &self.provenance.signature)?;
            update.put(&CLUSTER, &self.provenance.cluster)
        })
    }
}

/// Describes a plan that this agent cannot read whole.
fn undecodable(error: &DecodeError) -> Problem {
    match error {
        DecodeError::UnknownSection { .. } => {
            Problem::new(Reason::UnknownSection, format!("{error}: {UPGRADE_ADVICE}"))
        }
        _ => Problem::new(Reason::InvalidPlan, error.to_string()),
    }
}
