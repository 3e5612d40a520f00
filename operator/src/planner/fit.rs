//! Decides what a node gets if it cannot load its whole class: it starts from what the node runs, and adds each change that fits.

mod changes;

use std::collections::BTreeSet;

use sluice_abi::MAX_SETS;
use sluice_index::{Capabilities, Class};
use sluice_plan::NodePlan;
use sluice_problem::Reason;
use sluice_raft::ClassKey;

use super::capabilities::{DegradedPlan, Frozen, MissingCapability, missing_capability};
use super::classes::Planner;
use super::kept::{LOST_GENERATION, is_kept};
use changes::{Change, Generations, Selection};

/// Why a node cannot load a class.
#[derive(Clone)]
pub(super) enum Obstacle {
    /// The class compiles for no node.
    Invalid(MissingCapability),
    /// The node lacks a feature or room.
    OfNode(MissingCapability),
}

impl Obstacle {
    fn missing(&self) -> &MissingCapability {
        let (Obstacle::Invalid(missing) | Obstacle::OfNode(missing)) = self;
        missing
    }
}

/// A selection that a node can load.
struct Fitted {
    selection: Selection,
    plan: NodePlan,
}

/// The search for the plan of nodes with the same class and capabilities.
struct Search<'a> {
    planner: &'a Planner<'a>,
    class: &'a Class,
    node: &'a Capabilities,
}

impl Search<'_> {
    /// Returns the plan and the changes that it lacks, or `None` if the node cannot load even the policies that it runs.
    fn run(&self, running: &Generations) -> Option<(Fitted, Vec<(Change, Obstacle)>)> {
        let newest = Selection::newest_of(running, self.class);
        let lost_versions = self.planner.kept.map_or(&[][..], |kept| &kept.lost_versions);
        let current = newest.with_running_filters(running, self.planner.snapshot, lost_versions);
        // After a node's limit was lowered, the edits may be what makes its policies fit again.
        let mut fitted = self.load(current).or_else(|_| self.load(newest)).ok()?;

        // An edit that shrinks a filter can make room for an earlier one, so the rounds go on until none is added.
        let mut refused = loop {
            let edits = fitted.selection.edits(self.class);
            let refused = self.add(&mut fitted, &edits);
            if refused.len() == edits.len() {
                break refused;
            }
        };
        let additions = fitted.selection.automatic_additions(self.class);
        refused.extend(self.add(&mut fitted, &additions));
        Some((fitted, refused))
    }

    /// Adds each change that fits, in order, and returns the others.
    ///
    /// It tries them together and then in halves, because one compilation for each of thousands of Services would take too long.
    fn add(&self, fitted: &mut Fitted, changes: &[Change]) -> Vec<(Change, Obstacle)> {
        if changes.is_empty() {
            return Vec::new();
        }
        match (self.load(fitted.selection.with(changes, self.class)), changes) {
            (Ok(changed), _) => {
                *fitted = changed;
                Vec::new()
            }
            (Err(obstacle), [change]) => vec![(*change, obstacle)],
            (Err(_), _) => {
                let (first, second) = changes.split_at(changes.len() / 2);
                let mut refused = self.add(fitted, first);
                refused.extend(self.add(fitted, second));
                refused
            }
        }
    }

    fn load(&self, selection: Selection) -> Result<Fitted, Obstacle> {
        let class = selection.apply_to(self.class);
        let plan = self.planner.compile(&class).map_err(|error| Obstacle::Invalid((&error).into()))?;
        match missing_capability(&class, &plan, &self.planner.snapshot.sets, self.node) {
            Some(missing) => Err(Obstacle::OfNode(missing)),
            None => Ok(Fitted { selection, plan }),
        }
    }
}

impl Planner<'_> {
    /// Plans for nodes with the same capabilities and the same committed plan. `obstacle` keeps them from the whole class.
    pub(super) fn fit(&mut self, key: &str, class: &Class, nodes: &[&String], obstacle: &Obstacle) {
        let Some(first) = nodes.first() else { return };
        let search = Search { planner: self, class, node: &self.capabilities(first) };
        let Some((fitted, refused)) = self.running(first).and_then(|running| search.run(&running)) else {
            return self.freeze_filters(class, nodes, obstacle);
        };

        let mut missing = Vec::new();
        for (change, obstacle) in refused {
            let described = describe(change, obstacle.missing(), class);
            // Nodes without the defences still sample, so they report the protection as programmed.
            let is_rejected = matches!(
                (change, obstacle),
                (Change::Defences(_), _) | (Change::Filter(_) | Change::Balancer(_), Obstacle::Invalid(_))
            );
            if is_rejected {
                self.fleet_plan.rejections.insert(described.uid.clone(), described.problem());
            }
            missing.push(described);
        }
        for (selected, wanted) in fitted.selection.filters.iter().zip(&class.filters) {
            // The index offers its earlier versions to every node, so it must not get one that a node has brought.
            if let Some(earlier) = selected
                && earlier.object != wanted.object
                && earlier.object.generation != LOST_GENERATION
            {
                let version = (earlier.object.uid.clone(), earlier.object.generation);
                self.fleet_plan.kept_filters.insert(version, earlier.clone());
            }
        }

        let encoded = self.encode(&fitted.selection.apply_to(class), &fitted.plan);
        let key = ClassKey(format!("{key}-as-{}", encoded.plan.hash.short()));
        let degraded = DegradedPlan { missing: missing.into(), frozen: Frozen::Nothing };
        for &node in nodes {
            self.assign(node, &key, &encoded);
            self.fleet_plan.degraded.insert(node.clone(), degraded.clone());
        }
    }

    /// Returns `None` if the node keeps a plan that the store no longer has, or cannot decode.
    fn running(&self, node: &str) -> Option<Generations> {
        let Some(kept) = self.kept else { return self.committed_generations(node) };
        let mut running = if kept.is_ahead { Generations::new() } else { self.committed_generations(node)? };
        for object in kept.class.objects().filter(|object| is_kept(object)) {
            running.insert(object.uid.clone(), LOST_GENERATION);
        }
        for filter in &kept.lost_versions {
            running.entry(filter.object.uid.clone()).or_insert(LOST_GENERATION);
        }
        Some(running)
    }

    fn committed_generations(&self, node: &str) -> Option<Generations> {
        let Some(key) = self.committed.node_class.get(node) else { return Some(Generations::new()) };
        let plan = self.committed.decode_plan(self.committed.classes.get(key)?)?;
        let filters = plan.filters.parts.into_iter().map(|part| part.policy);
        let balancers = plan.balancers.parts.into_iter().map(|part| part.policy);
        Some(filters.chain(balancers).map(|policy| (policy.uid, policy.generation)).collect())
    }

    /// Handles nodes that cannot load even the policies that they run.
    fn freeze_filters(&mut self, class: &Class, nodes: &[&String], obstacle: &Obstacle) {
        let missing = obstacle.missing();
        if let Obstacle::Invalid(_) = obstacle {
            self.fleet_plan.rejections.insert(missing.uid.clone(), missing.problem());
        }
        let without_filters = self.compile(&Class { filters: Vec::new(), ..class.clone() });
        self.freeze(nodes, missing, without_filters.ok().as_ref().map(|plan| &plan.balancers));
    }
}

/// Attributes a failure to the change that caused it.
///
/// The compiler names the policy at which a sum passes its limit, which need not be the one that changed.
fn describe(change: Change, cause: &MissingCapability, class: &Class) -> MissingCapability {
    let object = change.object(class);
    let uid = object.uid.clone();
    let message = match change {
        Change::Defences(_) => return describe_defences(uid, cause, class),
        Change::Mitigation(_) => {
            format!("it cannot be added to the node's other policies: {}", cause.message)
        }
        Change::Filter(_) | Change::Balancer(_) if cause.uid == uid => cause.message.clone(),
        Change::Filter(_) | Change::Balancer(_) => format!(
            "{}/{}: does not fit beside the node's other policies: {}",
            object.kind, object.name, cause.message
        ),
    };
    MissingCapability { uid, reason: cause.reason, message }
}

fn describe_defences(uid: String, cause: &MissingCapability, class: &Class) -> MissingCapability {
    let sets: BTreeSet<&String> = class.filters.iter().flat_map(|filter| filter.sets()).collect();
    let lacks_places = cause.reason == Reason::Invalid && sets.len() > MAX_SETS;
    let reason = if lacks_places { Reason::SetPlacesExhausted } else { cause.reason };
    let message =
        format!("its standby defences are off, because the node has no room for them: {}", cause.message);
    MissingCapability { uid, reason, message }
}
