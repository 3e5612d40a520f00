//! Compiles a snapshot of the index into the plans of all node classes.
//!
//! Planning is pure: the same snapshot, rings and backend health produce the same bytes.

mod capabilities;
#[cfg(test)]
mod capability_tests;
mod carried;
mod classes;
mod conflicts;
#[cfg(test)]
mod drain_tests;
mod earlier_sets;
mod encoded_plan;
mod expiry;
#[cfg(test)]
mod expiry_tests;
mod feed_exceptions;
#[cfg(test)]
mod feed_tests;
mod fit;
#[cfg(test)]
mod fit_tests;
mod frozen;
mod kept;
#[cfg(test)]
mod limit_tests;
#[cfg(test)]
mod mitigation_tests;
#[cfg(test)]
mod off_link_tests;
mod rejected_edits;
mod reserved_hook;
#[cfg(test)]
mod reserved_tests;
mod rings;
#[cfg(test)]
mod set_tests;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sluice_abi::MAX_SETS;
use sluice_address_set::{Manifest, Shard};
use sluice_crds::Kind;
use sluice_index::{Class, Rejection, Snapshot};
use sluice_plan::{Hash, NodeSampling};
use sluice_policy::{Balancer, Filter, ObjectRef};
use sluice_problem::{Problem, Reason};
use sluice_proto::timetable_of;
use sluice_raft::{
    Bytes, ClassKey, ClassPlan, Command, PlanPolicies, Schemas, State, Successors, set_name, shard_key,
};

pub use capabilities::{DegradedPlan, Frozen};
pub use carried::{Carried, CarriedFilter};
use classes::Planner;
use earlier_sets::EarlierSets;
pub use kept::{KeptBalancer, KeptClass, LOST_GENERATION, kept_uid};
use rings::rings_of;
pub use rings::{AllDrains, AllRings, BackendStates, has_agentless_backend, held_backends, placement};

/// The plans to commit, and the objects that were left out of them.
#[derive(Debug, Default)]
pub struct FleetPlan {
    /// The input from which the plans were compiled.
    pub snapshot: Snapshot,
    pub classes: BTreeMap<ClassKey, Bytes>,
    pub hashes: BTreeMap<ClassKey, Hash>,
    /// The encoding of each plan.
    pub schemas: Schemas,
    /// The precompiled plans that replace each plan as filters expire. They are in `classes`, but are assigned to no node.
    pub successors: Successors,
    /// The policies that travel with each plan.
    pub policies: PlanPolicies,
    pub node_class: BTreeMap<String, ClassKey>,
    /// Address sets that each class uses.
    pub class_sets: BTreeMap<ClassKey, Vec<String>>,
    /// The content hash of each set in use, including the sets that exceed the limit of a node that needs them.
    pub set_hashes: BTreeMap<String, Hash>,
    pub rings: AllRings,
    pub drains: AllDrains,
    /// By policy uid.
    pub rejections: BTreeMap<String, Problem>,
    /// By node, why its plan is not its class's.
    pub degraded: BTreeMap<String, DegradedPlan>,
    /// The earlier versions of filters that some plans contain, by uid and generation.
    pub kept_filters: BTreeMap<(String, i64), Arc<Filter>>,
    /// By node, the earlier contents of the sets that have outgrown it.
    pub earlier_sets: BTreeMap<String, EarlierSets>,
    /// The objects that a class omits because of the CNI or an older object, by class and uid.
    pub unfit: BTreeMap<(String, String), Problem>,
}

impl FleetPlan {
    /// Describes the committed plans, without planning again.
    pub fn committed(snapshot: Snapshot, committed: &State) -> FleetPlan {
        let rejected = rejections(&snapshot);
        let hashes = committed.classes.iter().map(|(key, plan)| (key.clone(), plan.hash)).collect();
        let class_sets =
            committed.classes.iter().map(|(key, plan)| (key.clone(), plan.sets.clone())).collect();
        let sets = committed.sets.iter().filter(|(key, _)| !key.ends_with(sluice_proto::TIMETABLE));
        let set_hashes = sets.map(|(name, set)| (name.clone(), set.hash)).collect();
        FleetPlan {
            snapshot,
            rejections: rejected,
            hashes,
            class_sets,
            set_hashes,
            node_class: (*committed.node_class).clone(),
            rings: rings_of(committed),
            drains: AllDrains::of(committed),
            ..FleetPlan::default()
        }
    }

    /// Returns `None` if the node has no plan yet, or if it keeps a plan that the operator no longer stores.
    pub fn hash_of(&self, node: &str) -> Option<Hash> {
        self.hashes.get(self.node_class.get(node)?).copied()
    }

    /// Whether the node's plan uses the set. For a node without a stored plan, its assigned filters count instead.
    pub fn holds(&self, node: &str, set: &str) -> bool {
        if let Some(sets) = self.node_class.get(node).and_then(|class| self.class_sets.get(class)) {
            return sets.iter().any(|key| set_name(key) == set);
        }
        let class = self.snapshot.node_class.get(node).and_then(|class| self.snapshot.classes.get(class));
        class.is_some_and(|class| class.filters.iter().any(|filter| filter.sets().any(|name| name == set)))
    }

    /// Returns the plans and the set manifests to commit. A set without loaded contents keeps its committed ones.
    pub fn fleet(&self, committed: &State) -> (BTreeMap<ClassKey, ClassPlan>, BTreeMap<String, Bytes>) {
        let mut plans = BTreeMap::new();
        for (key, plan) in &self.classes {
            let sets = self.class_sets.get(key).cloned().unwrap_or_default();
            plans.insert(key.clone(), ClassPlan { plan: plan.clone(), sets });
        }

        let mut manifests = BTreeMap::new();
        for name in self.used_sets() {
            if let Some(contents) = self.snapshot.sets.get(name) {
                let (manifest, _) = contents.shards();
                manifests.insert(name.clone(), Bytes::from(manifest.encode()));
            } else if let Some(set) = committed.sets.get(name) {
                manifests.insert(name.clone(), set.bytes.clone());
            }
        }
        for earlier in self.earlier_sets.values() {
            manifests.extend(earlier.contents.values().cloned());
        }
        for (name, (manifest, _)) in self.timetables() {
            manifests.insert(timetable_of(name), manifest.encode().into());
        }
        (plans, manifests)
    }

    /// Returns the uncommitted shards of the sets in use and of their timetables. Each batch fits one command.
    pub fn shards(&self, committed: &State) -> Vec<BTreeMap<String, Bytes>> {
        let used = self.used_sets().filter_map(|name| self.snapshot.sets.get(name));
        let timetables = self.timetables().flat_map(|(_, (_, shards))| shards);
        missing_shards(used.flat_map(|contents| &contents.shards().1).chain(timetables), committed)
    }

    /// Returns the timetables of the sets in use, by set name.
    fn timetables(&self) -> impl Iterator<Item = (&String, &(Manifest, Vec<Shard>))> {
        self.used_sets().filter_map(|name| Some((name, self.snapshot.timetables.get(name)?.as_ref())))
    }

    /// Returns the names of the sets in use. It includes inlined sets and those that no node has room for, which must survive a restart.
    fn used_sets(&self) -> impl Iterator<Item = &String> {
        // A plan with inlined sets has at most two free places, which are kept for the failsafe's sets.
        let is_full = |sets: &Vec<String>| sets.len() + 2 >= MAX_SETS;
        let nodes_without_plan = self.degraded.keys().filter(|node| self.hash_of(node).is_none());
        let full_nodes =
            self.node_class.iter().filter(|(_, key)| self.class_sets.get(key).is_some_and(is_full));
        let nodes = nodes_without_plan.chain(full_nodes.map(|(node, _)| node));
        let classes: BTreeSet<_> = nodes.filter_map(|node| self.snapshot.node_class.get(node)).collect();
        let filters = classes.into_iter().flat_map(|class| &self.snapshot.classes[class].filters);
        let mut names: BTreeSet<&String> = filters.flat_map(|filter| filter.sets()).collect();

        // The keys of earlier contents differ from their set's name, and are left out.
        let planned = self.class_sets.values().flatten().filter(|key| set_name(key) == *key);
        names.extend(planned);
        let outgrown = self.earlier_sets.values().flat_map(|earlier| earlier.contents.keys());
        names.extend(outgrown);
        names.into_iter()
    }

    /// Returns the filters that these plans activate, and the expired ones.
    pub fn active_filters(&self) -> impl Iterator<Item = &Filter> {
        let is_active = move |filter: &&Filter| match self.rejections.get(&filter.object.uid) {
            // The rejection concerns a newer version with missing sets. This earlier version stays active.
            Some(problem) if problem.reason == Reason::UnknownSet => true,
            Some(_) => self.has_a_node(&filter.object),
            None => true,
        };
        self.snapshot.filters.iter().chain(&self.snapshot.expired).map(AsRef::as_ref).filter(is_active)
    }

    /// Returns the balancers that these plans activate.
    pub fn active_balancers(&self) -> impl Iterator<Item = &Balancer> {
        let is_active = move |balancer: &&Balancer| {
            !self.rejections.contains_key(&balancer.object.uid) || self.has_a_node(&balancer.object)
        };
        self.snapshot.balancers.iter().map(AsRef::as_ref).filter(is_active)
    }

    /// Whether any node gets the object, although it may exceed the limits of others.
    fn has_a_node(&self, object: &ObjectRef) -> bool {
        let has_object = |class: &&Class| {
            let balancers = class.balancers.iter().filter(|chosen| chosen.balances);
            let balancers = balancers.map(|chosen| &chosen.balancer.object);
            class.filters.iter().map(|filter| &filter.object).chain(balancers).any(|member| member == object)
        };
        let gets_object = |node: &String| {
            self.degraded.get(node).is_none_or(|degraded| degraded.of_policy(&object.uid).is_none())
        };
        self.snapshot.classes.values().filter(has_object).flat_map(|class| &class.nodes).any(gets_object)
    }
}

/// How nodes come to follow a store that has not issued their plans.
#[derive(Clone, Copy)]
pub enum Recovery<'a> {
    /// Only by `recover`, so no policies travel with the plans.
    Manual,
    /// The leader takes them over, and these nodes keep objects from a lost store.
    Automatic(&'a [KeptClass]),
}

/// Advances the rings, and compiles the plans of all classes.
pub fn plan(
    snapshot: Snapshot,
    committed: &State,
    backends: &BackendStates,
    recovery: Recovery,
) -> FleetPlan {
    let committed_drains = AllDrains::of(committed);
    let (rings, drains) = rings::advance_all(&snapshot, committed, backends, &committed_drains);

    let fleet_plan = FleetPlan { rejections: rejections(&snapshot), ..FleetPlan::default() };
    let sampling = sampling(&snapshot);
    let mut planner = Planner {
        snapshot: &snapshot,
        committed,
        backends,
        rings: &rings,
        drains: &drains,
        committed_drains: &committed_drains,
        sampling,
        recovery,
        kept: None,
        fleet_plan,
    };
    let kept_classes = match recovery {
        Recovery::Automatic(classes) => classes,
        Recovery::Manual => &[],
    };
    let keepers: BTreeSet<&String> = kept_classes.iter().flat_map(|kept| &kept.class.nodes).collect();
    for (key, class) in &snapshot.classes {
        if keepers.is_empty() {
            planner.class(key, class);
        } else {
            let nodes = class.nodes.iter().filter(|node| !keepers.contains(node)).cloned().collect();
            planner.class(key, &Class { nodes, ..class.clone() });
        }
    }
    for (position, kept) in kept_classes.iter().enumerate() {
        planner.kept_class(&format!("keeps-{position}"), kept);
    }

    let mut fleet_plan = planner.fleet_plan;
    // A replica sends the committed plan as soon as an agent connects, before the leader has planned with its labels and addresses.
    fleet_plan.node_class.retain(|node, _| !snapshot.placeholder_nodes.contains(node));
    let fleet_plan = FleetPlan { snapshot, rings, drains, ..fleet_plan };
    let set_hashes = set_hashes(&fleet_plan, committed);
    FleetPlan { set_hashes, ..fleet_plan }
}

/// Divides the fleet's budget of samples among the nodes that sample.
fn sampling(snapshot: &Snapshot) -> NodeSampling {
    let nodes = snapshot.nodes_with(|filter| filter.object.kind == Kind::XdpProtection.name()).count();
    let samples_per_second = snapshot.fleet.sampling.per_node(nodes);
    NodeSampling { samples_per_second, collectors: snapshot.fleet.sflow.collectors.clone() }
}

fn set_hashes(fleet_plan: &FleetPlan, committed: &State) -> BTreeMap<String, Hash> {
    let hash = |name: &String| match fleet_plan.snapshot.sets.get(name) {
        Some(contents) => Some((name.clone(), contents.hash())),
        None => committed.sets.get(name).map(|set| (name.clone(), set.hash)),
    };
    fleet_plan.used_sets().filter_map(hash).collect()
}

/// The target size of the shards in one raft command.
const BATCH_BYTES: usize = Command::MAX_BYTES / 4;

/// Returns those of the shards that are uncommitted. Each batch fits one command.
pub fn missing_shards<'a>(
    shards: impl Iterator<Item = &'a Shard>,
    committed: &State,
) -> Vec<BTreeMap<String, Bytes>> {
    let mut batches = Vec::new();
    let mut batch = BTreeMap::new();
    let mut bytes = 0;
    for shard in shards {
        if committed.shard(shard.hash).is_some() {
            continue;
        }
        bytes += shard.bytes.len();
        batch.insert(shard_key(shard.hash), shard.bytes.clone());
        if bytes > BATCH_BYTES {
            batches.push(std::mem::take(&mut batch));
            bytes = 0;
        }
    }
    if !batch.is_empty() {
        batches.push(batch);
    }
    batches
}

/// Returns the problem of each version that is rejected because of other objects, by uid.
fn rejections(snapshot: &Snapshot) -> BTreeMap<String, Problem> {
    let describe = |rejection: &Rejection| Problem::new(rejection.reason(), rejection.to_string());
    snapshot.rejected.iter().map(|(uid, rejection)| (uid.clone(), describe(rejection))).collect()
}
