//! The state of one stream, which decides what the agent is sent next. It does no I/O.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use sluice_plan::{Epoch, Hash, fleet_hash};
use sluice_problem::Reason;
use sluice_proto::v1::server_message::Kind;
use sluice_proto::v1::{
    AskHave, Have, Hello, Resource, ResourceVerdict, Shards, SignedPolicies, Update, VerdictStage, Verdicts,
    Want,
};
use sluice_proto::{PLAN, SET, Support, TIMETABLE, moment_of, set_key, successor_key, timetable_of};
use sluice_raft::{Bytes, Plan, PlanOrigin, PlanPolicies, SetManifest, State, Step};
use sluice_seal::{SignedPayload, Signer};

use crate::fence::{may_serve, to_wire};
use crate::set_deltas::SetDeltaCache;
use crate::shard_transfer::ShardTransfer;

pub struct SyncState {
    node: String,
    cluster_id: String,
    /// The fleet hash of the node's resources, while their individual versions are unknown.
    unconfirmed_fleet_hash: Option<Hash>,
    /// An `AskHave` is unanswered.
    awaits_have: bool,
    /// The resource versions that the node has reported.
    held: BTreeMap<String, Hash>,
    support: Support,
    /// The origin of the plan that the node had at first, and then of the last one that was sent.
    origin: Option<PlanOrigin>,
    /// The number of successors that the agent stores.
    max_successors: usize,
    /// False once the agent has failed to apply the delta of an address set.
    accepts_deltas: bool,
    /// The time that selects the active successor, in Unix milliseconds.
    now: i64,
    /// The hash of the signer's certificate that the agent has.
    signer_hash: Option<Hash>,
    /// The hash of the last plan whose policies were sent.
    policies_of: Option<Hash>,
    /// The last state that was sent, or that was skipped because it did not affect this node.
    last_sent: Option<SentUpdate>,
    in_flight: Option<InFlight>,
    /// The node rejected the last update.
    rejected: bool,
    /// The last epoch that was resent in full after a hash mismatch.
    resent_epoch: Option<Epoch>,
    /// The number of the last update. It starts at the agent's dial time in nanoseconds since boot, so no two streams of an agent
    /// share a number. A late result from the previous stream therefore matches no update on this one.
    nonce: u64,
}

/// Identifies a state and the key that signed it.
#[derive(Clone, Copy)]
struct SentUpdate {
    epoch: Epoch,
    step: Step,
    signer: Hash,
}

impl SentUpdate {
    fn of(state: &State, signer: &Signer) -> SentUpdate {
        SentUpdate { epoch: state.epoch, step: state.step, signer: signer.id() }
    }
}

struct InFlight {
    nonce: u64,
    /// The keys of the resources that have no final result yet.
    unanswered: BTreeSet<String>,
    shards: ShardTransfer,
    /// The update contains a delta.
    has_delta: bool,
}

impl SyncState {
    pub fn new(node: String, cluster_id: String, hello: &Hello) -> SyncState {
        SyncState {
            node,
            cluster_id,
            unconfirmed_fleet_hash: Hash::from_slice(&hello.fleet_hash),
            awaits_have: false,
            held: BTreeMap::new(),
            support: Support::of_agent(&hello.version),
            origin: None,
            max_successors: hello
                .capabilities
                .as_ref()
                .map_or(0, |capabilities| capabilities.successors as usize),
            accepts_deltas: true,
            now: 0,
            signer_hash: Hash::from_slice(&hello.signer),
            policies_of: None,
            last_sent: None,
            in_flight: None,
            rejected: false,
            resent_epoch: None,
            nonce: hello.dialled,
        }
    }

    pub fn with_origin(self, origin: Option<PlanOrigin>) -> SyncState {
        SyncState { origin, ..self }
    }

    /// Whether the store may still replace the node's plan. It may not once it has lost the index behind that plan.
    pub fn may_serve(&self, state: &State) -> bool {
        self.origin.as_ref().is_none_or(|origin| may_serve(&self.node, origin, state, &self.cluster_id))
    }

    /// Sets the time that selects the active successor, in Unix milliseconds.
    pub fn set_time(&mut self, now: i64) {
        self.now = now;
    }

    /// Whether [`SyncState::next`] would return a message. A stream's first update is always due, so that the node confirms its
    /// state.
    ///
    /// An epoch that affects only other nodes is recorded as sent, so the cost of an edit depends on its scope.
    /// If the stream may have missed an epoch, the update is sent anyway. The missed epoch may have had another plan for this
    /// node, and a lagging replica must not deliver that plan later.
    ///
    /// A rejected update is resent after a key rotation, because the node may have rejected the old key. After a rejection, the
    /// node also gets the next epoch even if it already has that plan. Otherwise it could still apply the rejected update once it
    /// has disk space.
    pub fn poll_due(&mut self, state: &State, signer: &Signer) -> bool {
        if self.support == Support::Outdated {
            return false;
        }
        let current = SentUpdate::of(state, signer);
        let is_same_epoch = self.last_sent.is_some_and(|sent| sent.epoch == current.epoch);
        let is_same_signer = self.last_sent.is_some_and(|sent| sent.signer == current.signer);
        if self.waits_for_answer() {
            return false;
        }
        let Some((_, plan)) = state.plan_of(&self.node) else { return false };
        if self.lacks_policies(state, plan) {
            return true;
        }
        if is_same_epoch && is_same_signer {
            return false;
        }

        let is_next_epoch = self.signer_hash == Some(current.signer)
            && self.last_sent.is_some_and(|sent| current.step.follows(sent.step));
        if (is_same_epoch || is_next_epoch) && !self.rejected && self.enforces(state, plan) {
            self.last_sent = Some(current);
            return false;
        }
        true
    }

    /// A store can get the policies of a plan without a new epoch.
    fn lacks_policies(&self, state: &State, plan: &Plan) -> bool {
        self.policies_of != Some(plan.hash)
            && state.blob::<PlanPolicies>().is_some_and(|policies| !policies.hashes_of(plan.hash).is_empty())
    }

    /// Returns the policies of the node's plan, unless it has them. A node stores none with an update that it rejects.
    fn missing_policies(
        &self,
        state: &State,
        signer: &Signer,
        update: SignedPayload,
    ) -> Option<SignedPolicies> {
        let (_, plan) = state.plan_of(&self.node)?;
        let were_stored = self.policies_of == Some(plan.hash) && !self.rejected;
        let policies = state.blob::<PlanPolicies>()?;
        let hashes = policies.hashes_of(plan.hash);
        if were_stored || hashes.is_empty() {
            return None;
        }
        let signature = signer.signature(&update.for_policies(hashes));
        Some(SignedPolicies { documents: policies.documents_of(plan.hash), signature })
    }

    /// Whether the node has exactly this plan, its successors and its sets.
    fn enforces(&self, state: &State, plan: &Plan) -> bool {
        let has = |key: &str, hash| self.held.get(key) == Some(hash);
        let (plan, next) = self.succession(state, plan);
        let sets = sets(state, plan);
        let plan_count = 1 + next.len();
        self.held.len() == plan_count + sets.len()
            && has(PLAN, &plan.hash)
            && next.iter().all(|(at, next)| has(&successor_key(*at), &next.hash))
            && sets.iter().all(|(key, set)| has(key, &set.hash))
    }

    /// Returns the plan that the node must enforce now, and the successors that it can store.
    fn succession<'a>(&self, state: &'a State, plan: &'a Plan) -> (&'a Plan, Vec<(i64, &'a Plan)>) {
        let (plan, mut next) = state.succession(plan, self.now);
        next.truncate(self.max_successors);
        (plan, next)
    }

    pub fn waits_for_answer(&self) -> bool {
        self.awaits_have || self.in_flight.is_some()
    }

    /// Returns an update to the newest state, or an `AskHave` if the node's versions are needed first. The update includes only
    /// the plans, sets and signer certificate that the node lacks.
    pub fn next(&mut self, state: &Arc<State>, signer: &Signer) -> Option<Kind> {
        if !self.poll_due(state, signer) {
            return None;
        }
        let schema = state.plan_of(&self.node).map_or(0, |(_, plan)| state.schema_of(plan));
        let wanted = self.wanted(state, schema);
        let hashes = || wanted.iter().map(|resource| (resource.key.as_str(), resource.hash));
        let fleet = fleet_hash(hashes());
        if let Some(reported) = self.unconfirmed_fleet_hash {
            if reported != fleet {
                self.awaits_have = true;
                return Some(Kind::AskHave(AskHave {}));
            }
            self.unconfirmed_fleet_hash = None;
            self.held = hashes().map(|(key, hash)| (key.to_owned(), hash)).collect();
        }

        let removed = self.obsolete_keys(&wanted);
        let set = self.missing_resources(&wanted);
        self.begin_update(state, signer, &set);

        let is_new_signer = self.signer_hash != Some(signer.id());
        self.signer_hash = Some(signer.id());
        let payload = SignedPayload {
            cluster_id: self.cluster_id.as_str(),
            node: self.node.as_str(),
            epoch: state.epoch,
            fleet_hash: fleet,
            schema,
        };
        let policies = self.missing_policies(state, signer, payload);
        if policies.is_some() {
            self.policies_of = state.plan_of(&self.node).map(|(_, plan)| plan.hash);
        }
        let traces = if set.is_empty() { Vec::new() } else { state.traces(&self.node) };
        Some(Kind::Update(Update {
            epoch: Some(to_wire(state.epoch)),
            nonce: self.nonce,
            set,
            removed,
            fleet_hash: fleet.0.to_vec(),
            signature: signer.signature(&payload),
            signer: if is_new_signer { signer.certificate().to_vec() } else { Vec::new() },
            cluster_id: self.cluster_id.clone(),
            traces,
            policies,
        }))
    }

    /// Returns the keys of the resources that the node has and no longer needs.
    fn obsolete_keys(&self, wanted: &[Wanted]) -> Vec<String> {
        let wanted_keys: BTreeSet<&str> = wanted.iter().map(|resource| resource.key.as_str()).collect();
        self.held.keys().filter(|key| !wanted_keys.contains(key.as_str())).cloned().collect()
    }

    /// Returns the resources that the node lacks. The first of `wanted` is the plan.
    fn missing_resources(&self, wanted: &[Wanted]) -> Vec<Resource> {
        // The node can switch to a stored successor without receiving it again.
        let mut held = self.held.clone();
        if let Some(plan) = wanted.first() {
            promote_successor(&mut held, plan.hash);
        }
        let is_missing = |resource: &&Wanted| held.get(&resource.key) != Some(&resource.hash);
        wanted.iter().filter(is_missing).map(Wanted::resource).collect()
    }

    /// Records that an update with these resources is in flight. The plan needs a result even if it is not sent.
    fn begin_update(&mut self, state: &Arc<State>, signer: &Signer, resources: &[Resource]) {
        // The initial value comes from the agent and can be anything.
        self.nonce = self.nonce.wrapping_add(1);
        self.last_sent = Some(SentUpdate::of(state, signer));
        self.origin = Some(PlanOrigin { cluster_id: self.cluster_id.clone(), epoch: state.epoch });
        let unanswered =
            resources.iter().map(|resource| resource.key.clone()).chain([PLAN.to_owned()]).collect();
        self.in_flight = Some(InFlight {
            nonce: self.nonce,
            unanswered,
            shards: ShardTransfer::new(state.clone()),
            has_delta: false,
        });
    }

    /// Replaces each address set in `update` with a delta, if one exists from the node's version.
    pub fn use_deltas(&mut self, update: &mut Update, changes: &SetDeltaCache) {
        if !self.accepts_deltas {
            return;
        }
        for resource in &mut update.set {
            if let Some(from) = self.held.get(&resource.key)
                && let Some(to) = Hash::from_slice(&resource.hash)
                && let Some(change) = changes.get(*from, to)
            {
                resource.bytes = Bytes::new();
                resource.change = Some(change.clone());
                if let Some(current) = &mut self.in_flight {
                    current.has_delta = true;
                }
            }
        }
    }

    /// Returns all resources that the node must have. Its plans are encoded in `schema`.
    fn wanted(&self, state: &State, schema: u32) -> Vec<Wanted> {
        let Some((_, plan)) = state.plan_of(&self.node) else { return Vec::new() };
        let (plan, next) = self.succession(state, plan);
        let plan_resource =
            |key: String, plan: &Plan| Wanted { key, hash: plan.hash, bytes: plan.bytes.clone(), schema };
        let next = next.into_iter().map(|(at, next)| plan_resource(successor_key(at), next));
        let set_resource = |(key, set): (String, &SetManifest)| Wanted {
            key,
            hash: set.hash,
            bytes: set.bytes.clone(),
            schema: 0,
        };
        let sets = sets(state, plan).into_iter().map(set_resource);
        [plan_resource(PLAN.to_owned(), plan)].into_iter().chain(next).chain(sets).collect()
    }

    /// Handles the node's list of resource versions. An unsolicited list means that the node could not apply a delta in the
    /// update in flight, so the update is rebuilt from the list.
    pub fn on_have(&mut self, have: &Have) {
        if self.awaits_have {
            self.awaits_have = false;
            self.unconfirmed_fleet_hash = None;
        } else if self.in_flight.as_ref().is_some_and(|current| current.has_delta) {
            self.in_flight = None;
            self.last_sent = None;
            self.policies_of = None;
            // If one delta failed, others may fail too, so disable them on this stream.
            self.accepts_deltas = false;
        } else {
            return;
        }
        self.held = resources(&have.resources);
    }

    /// Handles a request for missing shards of the update in flight.
    pub fn on_want(&mut self, want: &Want) {
        if let Some(current) = self.in_flight.as_mut().filter(|current| current.nonce == want.nonce) {
            current.shards.ask(&want.hashes);
        }
    }

    pub fn owes_shards(&self) -> bool {
        self.in_flight.as_ref().is_some_and(|current| current.shards.has_pending())
    }

    /// Returns the next batch of requested shards.
    pub fn shards(&mut self) -> Option<Shards> {
        self.in_flight.as_mut()?.shards.next()
    }

    /// Handles apply results. The update in flight completes when all its resources have a final result. A rejected resource
    /// leaves the node on its old version, so the next epoch sends it again.
    pub fn on_results(&mut self, verdicts: &Verdicts) {
        // The node no longer enforces all of its last plan. The default hash matches no state, so the node is asked for its versions.
        if verdicts.resources.iter().any(|resource| resource.lost) {
            self.unconfirmed_fleet_hash = Some(Hash::default());
        }
        let Some(current) = self.in_flight.as_mut().filter(|current| current.nonce == verdicts.nonce) else {
            self.on_unsolicited_results(verdicts);
            return;
        };
        for resource in verdicts.resources.iter().filter(|resource| is_final(resource)) {
            current.unanswered.remove(&resource.key);
            match (resource.stage(), Hash::from_slice(&resource.hash)) {
                (VerdictStage::Programmed | VerdictStage::Accepted, Some(hash)) => {
                    self.held.insert(resource.key.clone(), hash);
                }
                // The fleet hash did not match, so the versions of the individual resources are unknown.
                _ if Reason::named(&resource.reason) == Reason::HashMismatch => {
                    self.held.insert(resource.key.clone(), Hash::default());
                    // Each epoch is resent only once.
                    if let Some(sent) = self.last_sent
                        && self.resent_epoch != Some(sent.epoch)
                    {
                        self.last_sent = None;
                        self.resent_epoch = Some(sent.epoch);
                    }
                }
                _ => {}
            }
        }
        // A successor may use fewer sets than were sent.
        if has_promoted_successor(verdicts) {
            current.unanswered.retain(|key| !key.starts_with(SET));
        }
        // A node that rejects the plan need not report on the plan's sets.
        let is_plan_rejected = verdicts.resources.iter().any(|resource| {
            resource.key == PLAN && is_final(resource) && resource.stage() != VerdictStage::Programmed
        });
        if current.unanswered.is_empty() || is_plan_rejected {
            self.in_flight = None;
            self.rejected = is_plan_rejected;
            let is_reported = |key: &String| verdicts.resources.iter().any(|resource| resource.key == *key);
            self.held.retain(|key, _| is_reported(key));
        }
    }

    /// Handles results that do not answer the update in flight.
    fn on_unsolicited_results(&mut self, verdicts: &Verdicts) {
        let Some((_, plan)) = programmed(verdicts).find(|(key, _)| *key == PLAN) else { return };
        // The node may have switched to a successor by itself.
        promote_successor(&mut self.held, plan);
        // It may also have applied a rejected update after gaining disk space. Ask for its versions before the next update.
        if self.rejected && programmed(verdicts).any(|(key, hash)| self.held.get(key) != Some(&hash)) {
            self.unconfirmed_fleet_hash = Some(Hash::default());
        }
    }
}

/// Returns the resource keys and manifests of the plan's sets and of their timetables.
fn sets<'a>(state: &'a State, plan: &'a Plan) -> Vec<(String, &'a SetManifest)> {
    let mut sets: Vec<_> = state.sets_of(plan).map(|(name, set)| (set_key(name), set)).collect();
    for set in plan.sets.iter() {
        if let Some((name, manifest)) = state.sets.get_key_value(&timetable_of(set)) {
            sets.push((set_key(name), manifest));
        }
    }
    sets
}

fn resources(versions: &HashMap<String, Vec<u8>>) -> BTreeMap<String, Hash> {
    versions.iter().filter_map(|(key, hash)| Some((key.clone(), Hash::from_slice(hash)?))).collect()
}

/// Updates `held` for a switch to the successor with the hash `plan`, if that is a stored successor.
fn promote_successor(held: &mut BTreeMap<String, Hash>, plan: Hash) {
    if held.get(PLAN) == Some(&plan) {
        return;
    }
    let moments = held.iter().filter(|(_, hash)| **hash == plan).filter_map(|(key, _)| moment_of(key));
    let Some(moment) = moments.min() else { return };
    held.retain(|key, _| moment_of(key).is_none_or(|at| at > moment));
    held.insert(PLAN.to_owned(), plan);
}

fn programmed(verdicts: &Verdicts) -> impl Iterator<Item = (&str, Hash)> {
    let programmed =
        verdicts.resources.iter().filter(|resource| resource.stage() == VerdictStage::Programmed);
    programmed.filter_map(|resource| Some((resource.key.as_str(), Hash::from_slice(&resource.hash)?)))
}

/// Whether the programmed plan is one of the successors.
fn has_promoted_successor(verdicts: &Verdicts) -> bool {
    let mut successors = verdicts.resources.iter().filter(|resource| moment_of(&resource.key).is_some());
    successors.any(|next| programmed(verdicts).any(|(key, hash)| key == PLAN && next.hash == hash.0))
}

fn is_final(verdict: &ResourceVerdict) -> bool {
    match verdict.stage() {
        VerdictStage::Programmed | VerdictStage::Rejected | VerdictStage::RolledBack => true,
        // A successor or a timetable is final once it is stored, because it takes effect only later.
        VerdictStage::Accepted => moment_of(&verdict.key).is_some() || verdict.key.ends_with(TIMETABLE),
        VerdictStage::Unspecified => false,
    }
}

struct Wanted {
    key: String,
    hash: Hash,
    bytes: Bytes,
    /// The schema number of a plan, or 0 for a set.
    schema: u32,
}

impl Wanted {
    fn resource(&self) -> Resource {
        let Wanted { key, hash, bytes, schema } = self;
        Resource {
            key: key.clone(),
            hash: hash.0.to_vec(),
            bytes: bytes.clone(),
            schema: *schema,
            change: None,
        }
    }
}

#[cfg(test)]
mod tests;
