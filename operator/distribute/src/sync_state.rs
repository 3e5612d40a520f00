//! What one agent is sent next: pure, one per stream.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use sluice_plan::{Epoch, Hash, fleet_hash};
use sluice_proto::v1::server_message::Kind;
use sluice_proto::v1::{
    AskHave, Have, Hello, Resource, ResourceVerdict, Shards, Update, VerdictStage, Verdicts, Want,
};
use sluice_proto::{PLAN, SET, moment_of, set_key, successor_key};
use sluice_raft::{Bytes, Plan, SetManifest, State, Step};
use sluice_seal::{SignedPayload, Signer};

use crate::fence::to_wire;
use crate::set_deltas::SetDeltaCache;
use crate::shard_transfer::ShardTransfer;

pub struct SyncState {
    node: String,
    cluster_id: String,
    /// Over what the node enforces, as long as it has not said which resources these are.
    unnamed: Option<Hash>,
    /// They were asked for, and no answer came yet.
    asked: bool,
    /// What it enforces, as far as it has said so.
    held: BTreeMap<String, Hash>,
    /// Numbers of the encodings of plans that it reads.
    schemas: Vec<u32>,
    /// How many successors of its plan it keeps.
    keeps: usize,
    /// Whether it takes an address set as what changed of it.
    takes_changes: bool,
    now: i64,
    /// Hash of the signer's certificate that it has.
    knows: Option<Hash>,
    /// The last state that was sent or changed nothing here.
    last_sent: Option<SentUpdate>,
    in_flight: Option<InFlight>,
    /// What was sent last, or that it is to stay as it is.
    rejected: bool,
    /// The last epoch that did not add up for the node, and was sent once more as a whole.
    repeated: Option<Epoch>,
    /// Counts from the moment of the dial, in nanoseconds of the node's boot: no two streams of an agent have one in common, so
    /// what it says late of an update of the last stream is no answer on this one.
    nonce: u64,
}

/// Which state it was, and whose signature it got.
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
    /// Sent, and without a final verdict.
    open: BTreeSet<String>,
    shards: ShardTransfer,
    /// It says what changed of something that the node has.
    builds: bool,
}

impl SyncState {
    pub fn new(node: String, cluster_id: String, hello: &Hello) -> SyncState {
        let named = !hello.have.is_empty();
        SyncState {
            node,
            cluster_id,
            unnamed: Hash::from_slice(&hello.fleet_hash).filter(|_| !named),
            asked: false,
            held: resources(&hello.have),
            schemas: hello.plan_schemas.clone(),
            keeps: hello.capabilities.as_ref().map_or(0, |takes| takes.successors as usize),
            takes_changes: hello.set_changes,
            now: 0,
            knows: Hash::from_slice(&hello.signer),
            last_sent: None,
            in_flight: None,
            rejected: false,
            repeated: None,
            nonce: hello.dialled,
        }
    }

    /// By which plans have come to their successors, in Unix milliseconds.
    pub fn set_time(&mut self, now: i64) {
        self.now = now;
    }

    /// Whether [`SyncState::next`] would give anything: the first of a stream, so that the node confirms what it enforces, and
    /// from then on what is news to it.
    ///
    /// An epoch that changes other nodes only is passed over, so that an edit costs the nodes that it concerns. If there
    /// was another in between that this stream did not see, the node is told, though: it may have been meant to enforce
    /// something else then, and a replica that lags behind must not bring that back.
    ///
    /// What a node refused is offered again once another key signs: it may have refused the former one. It is told of the next
    /// epoch, too, where that is what it enforces: it may yet find room for what it refused.
    pub fn is_due(&mut self, state: &State, signer: &Signer) -> bool {
        let now = SentUpdate::of(state, signer);
        let same = self.last_sent.filter(|told| told.epoch == now.epoch);
        if self.waits_for_answer() || same.is_some_and(|told| told.signer == now.signer) {
            return false;
        }
        let Some((_, plan)) = state.plan_of(&self.node) else { return false };
        let follows =
            self.knows == Some(now.signer) && self.last_sent.is_some_and(|told| now.step.follows(told.step));
        if (same.is_some() || follows) && !self.rejected && self.enforces(state, plan) {
            self.last_sent = Some(now);
            return false;
        }
        true
    }

    fn enforces(&self, state: &State, plan: &Plan) -> bool {
        let has = |key: &str, hash| self.held.get(key) == Some(hash);
        let (plan, next) = self.succession(state, plan);
        let sets = || state.sets_of(plan);
        self.held.len() == 1 + next.len() + sets().count()
            && has(PLAN, &plan.hash)
            && next.iter().all(|(at, next)| has(&successor_key(*at), &next.hash))
            && sets().all(|(name, set)| has(&set_key(name), &set.hash))
    }

    /// The plan that the node is to have now, and the successors that it keeps.
    fn succession<'a>(&self, state: &'a State, plan: &'a Plan) -> (&'a Plan, Vec<(i64, &'a Plan)>) {
        let (plan, mut next) = state.succession(plan, self.now);
        next.truncate(self.keeps);
        (plan, next)
    }

    pub fn waits_for_answer(&self) -> bool {
        self.asked || self.in_flight.is_some()
    }

    /// The newest state for this node, or first the question of what it has. Plan and sets only go to a node that does not
    /// enforce them, and so does the signer's certificate.
    pub fn next(&mut self, state: &Arc<State>, signer: &Signer) -> Option<Kind> {
        if !self.is_due(state, signer) {
            return None;
        }
        let schema = state.plan_of(&self.node).map_or(0, |(_, plan)| state.schema_of(plan));
        if !self.schemas.contains(&schema) {
            // Until there is another for it.
            self.last_sent = Some(SentUpdate::of(state, signer));
            return None;
        }
        let wanted = self.wanted(state, schema);
        let hashes = || wanted.iter().map(|resource| (resource.key.as_str(), resource.hash));
        let fleet = fleet_hash(hashes());
        if let Some(unnamed) = self.unnamed {
            if unnamed != fleet {
                self.asked = true;
                return Some(Kind::AskHave(AskHave {}));
            }
            self.unnamed = None;
            self.held = hashes().map(|(key, hash)| (key.to_owned(), hash)).collect();
        }
        let named: BTreeSet<&str> = wanted.iter().map(|resource| resource.key.as_str()).collect();
        let removed = self.held.keys().filter(|key| !named.contains(key.as_str())).cloned().collect();
        // What the node keeps as a successor need not be sent for it to turn to.
        let mut held = self.held.clone();
        wanted.first().inspect(|plan| turn(&mut held, plan.hash));
        let differs = |resource: &&Wanted| held.get(&resource.key) != Some(&resource.hash);
        let set: Vec<Resource> = wanted.iter().filter(differs).map(Wanted::resource).collect();
        let brings = !set.is_empty();
        // An agent may say that it dialled at any time.
        self.nonce = self.nonce.wrapping_add(1);
        self.last_sent = Some(SentUpdate::of(state, signer));
        let open = set.iter().map(|resource| resource.key.clone()).chain([PLAN.to_owned()]).collect();
        self.in_flight = Some(InFlight {
            nonce: self.nonce,
            open,
            shards: ShardTransfer::new(state.clone()),
            builds: false,
        });
        let (cluster_id, node) = (self.cluster_id.as_str(), self.node.as_str());
        let statement = SignedPayload { cluster_id, node, epoch: state.epoch, fleet_hash: fleet, schema };
        let is_news = self.knows.replace(signer.id()) != Some(signer.id());
        Some(Kind::Update(Update {
            epoch: Some(to_wire(state.epoch)),
            nonce: self.nonce,
            set,
            removed,
            fleet_hash: fleet.0.to_vec(),
            signature: signer.signature(&statement),
            signer: if is_news { signer.certificate().to_vec() } else { Vec::new() },
            cluster_id: self.cluster_id.clone(),
            traces: if brings { state.traces(node) } else { Vec::new() },
        }))
    }

    /// Address sets that the node has with other contents go as what changed of them.
    pub fn shorten(&mut self, update: &mut Update, changes: &SetDeltaCache) {
        for resource in update.set.iter_mut().filter(|_| self.takes_changes) {
            let versions = self.held.get(&resource.key).zip(Hash::from_slice(&resource.hash));
            if let Some(change) = versions.and_then(|(from, to)| changes.get(*from, to)) {
                (resource.bytes, resource.change) = (Bytes::new(), Some(change.clone()));
                self.in_flight.iter_mut().for_each(|current| current.builds = true);
            }
        }
    }

    /// All resources of the node, whose plan is in the encoding `schema`.
    fn wanted(&self, state: &State, schema: u32) -> Vec<Wanted> {
        let Some((_, plan)) = state.plan_of(&self.node) else { return Vec::new() };
        let (plan, next) = self.succession(state, plan);
        let of_plan =
            |key: String, plan: &Plan| Wanted { key, hash: plan.hash, bytes: plan.bytes.clone(), schema };
        let next = next.into_iter().map(|(at, next)| of_plan(successor_key(at), next));
        let of_set = |(name, set): (&str, &SetManifest)| Wanted {
            key: set_key(name),
            hash: set.hash,
            bytes: set.bytes.clone(),
            schema: 0,
        };
        let sets = state.sets_of(plan).map(of_set);
        [of_plan(PLAN.to_owned(), plan)].into_iter().chain(next).chain(sets).collect()
    }

    /// The node says which resources it enforces. Unasked, it could not follow a change in the update in flight, which is made
    /// anew from what it says.
    pub fn have(&mut self, have: &Have) {
        if std::mem::take(&mut self.asked) {
            self.unnamed = None;
        } else if self.in_flight.take_if(|current| current.builds).is_some() {
            // Where one set cannot be followed, others may not be either.
            (self.last_sent, self.takes_changes) = (None, false);
        } else {
            return;
        }
        self.held = resources(&have.resources);
    }

    /// The node has not got all of the sets in the update in flight.
    pub fn want(&mut self, want: &Want) {
        if let Some(current) = self.in_flight.as_mut().filter(|current| current.nonce == want.nonce) {
            current.shards.ask(&want.hashes);
        }
    }

    pub fn owes_shards(&self) -> bool {
        self.in_flight.as_ref().is_some_and(|current| current.shards.is_open())
    }

    /// The next of what the node wants.
    pub fn shards(&mut self) -> Option<Shards> {
        self.in_flight.as_mut()?.shards.next()
    }

    /// Final verdicts on all of the update in flight make room for the next. What was rejected leaves the node on what
    /// it had, so the next epoch offers it whole again.
    pub fn hear(&mut self, verdicts: &Verdicts) {
        if verdicts.resources.iter().any(|resource| resource.lost) {
            self.unnamed = Some(Hash::default());
        }
        let Some(current) = self.in_flight.as_mut().filter(|current| current.nonce == verdicts.nonce) else {
            return self.hear_news(verdicts);
        };
        for resource in verdicts.resources.iter().filter(|resource| is_final(resource)) {
            current.open.remove(&resource.key);
            match (resource.stage(), Hash::from_slice(&resource.hash)) {
                (VerdictStage::Programmed | VerdictStage::Accepted, Some(hash)) => {
                    self.held.insert(resource.key.clone(), hash);
                }
                // It could not make sense of the whole, so nothing is known of its parts.
                _ if resource.reason == "HashMismatch" => {
                    self.held.insert(resource.key.clone(), Hash::default());
                    if let Some(told) = self.last_sent.take_if(|told| self.repeated != Some(told.epoch)) {
                        self.repeated = Some(told.epoch);
                    }
                }
                _ => {}
            }
        }
        // Its sets may be fewer than those that were sent.
        if has_turned(verdicts) {
            current.open.retain(|key| !key.starts_with(SET));
        }
        // A node that refuses the plan need not say more of the sets that came for it.
        let refused = |resource: &ResourceVerdict| {
            resource.key == PLAN && is_final(resource) && resource.stage() != VerdictStage::Programmed
        };
        let refused = verdicts.resources.iter().any(refused);
        if current.open.is_empty() || refused {
            (self.in_flight, self.rejected) = (None, refused);
            let named = |key: &String| verdicts.resources.iter().any(|resource| resource.key == *key);
            self.held.retain(|key, _| named(key));
        }
    }

    /// What is no answer to an update.
    fn hear_news(&mut self, verdicts: &Verdicts) {
        let Some((_, plan)) = programmed(verdicts).find(|(key, _)| *key == PLAN) else { return };
        // It may have turned to a successor by itself,
        turn(&mut self.held, plan);
        // or have found room for what it had refused: it is asked what it has before it is sent anything else.
        if self.rejected && programmed(verdicts).any(|(key, hash)| self.held.get(key) != Some(&hash)) {
            self.unnamed = Some(Hash::default());
        }
    }
}

fn resources(said: &HashMap<String, Vec<u8>>) -> BTreeMap<String, Hash> {
    said.iter().filter_map(|(key, hash)| Some((key.clone(), Hash::from_slice(hash)?))).collect()
}

/// What is held once the plan has come to the successor with this hash, if it is one that is held.
fn turn(held: &mut BTreeMap<String, Hash>, plan: Hash) {
    let moments = held.iter().filter(|(_, hash)| **hash == plan).filter_map(|(key, _)| moment_of(key));
    let Some(moment) = moments.min().filter(|_| held.get(PLAN) != Some(&plan)) else { return };
    held.retain(|key, _| moment_of(key).is_none_or(|at| at > moment));
    held.insert(PLAN.to_owned(), plan);
}

fn programmed(verdicts: &Verdicts) -> impl Iterator<Item = (&str, Hash)> {
    let programmed = verdicts.resources.iter().filter(|one| one.stage() == VerdictStage::Programmed);
    programmed.filter_map(|one| Some((one.key.as_str(), Hash::from_slice(&one.hash)?)))
}

/// Whether the plan in force is a successor.
fn has_turned(verdicts: &Verdicts) -> bool {
    let mut successors = verdicts.resources.iter().filter(|one| moment_of(&one.key).is_some());
    successors.any(|next| programmed(verdicts).any(|(key, hash)| key == PLAN && next.hash == hash.0))
}

fn is_final(verdict: &ResourceVerdict) -> bool {
    match verdict.stage() {
        VerdictStage::Programmed | VerdictStage::Rejected | VerdictStage::RolledBack => true,
        // Its turn in the kernel comes without a word.
        VerdictStage::Accepted => moment_of(&verdict.key).is_some(),
        VerdictStage::Unspecified => false,
    }
}

struct Wanted {
    key: String,
    hash: Hash,
    bytes: Bytes,
    /// Of a plan.
    schema: u32,
}

impl Wanted {
    fn resource(&self) -> Resource {
        let Wanted { key, hash, bytes, schema } = self;
        let (key, hash, bytes) = (key.clone(), hash.0.to_vec(), bytes.clone());
        Resource { key, hash, bytes, schema: *schema, change: None }
    }
}

#[cfg(test)]
mod tests;
