//! Plans for the nodes that keep objects from a lost store. Those objects count as running, so the usual rule protects them.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Serialize};
use sluice_balance::rings::{Rings, repair_all};
use sluice_index::Class;
use sluice_policy::{Filter, ObjectRef};
use sluice_problem::Reason;

use super::capabilities::MissingCapability;
use super::carried::CarriedBalancer;
use super::classes::Planner;

/// The start of each kept object's uid, which no object of the source has.
const KEPT_UID: &str = "kept-";
/// The generation of a version that a node has from a lost store. Those of the source start at 1.
pub const LOST_GENERATION: i64 = 0;

/// The nodes of one class that keep the same objects.
#[derive(Default)]
pub struct KeptClass {
    /// The class with the kept objects.
    pub class: Class,
    /// The nodes' versions of the filters that have returned, each with the returned one's uid and [`LOST_GENERATION`].
    pub lost_versions: Vec<Arc<Filter>>,
    /// By uid.
    pub balancers: BTreeMap<String, KeptBalancer>,
    /// The uids of the source's objects whose place a kept one has.
    pub displaced: Vec<String>,
    /// The nodes still run the lost store's plan, whatever this store has committed for them.
    pub is_ahead: bool,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct KeptBalancer {
    pub carried: CarriedBalancer,
    #[serde(skip)]
    rings: Arc<OnceLock<Rings>>,
}

impl KeptBalancer {
    pub fn new(carried: CarriedBalancer) -> KeptBalancer {
        KeptBalancer { carried, rings: Arc::default() }
    }

    /// The rings are never committed, because a returning load balancer would continue them on all nodes.
    pub(super) fn rings(&self) -> &Rings {
        self.rings.get_or_init(|| repair_all(&Rings::new(), &self.carried.balancer, &BTreeSet::new()))
    }
}

/// Returns the uid of a kept object. A node chooses none, so it cannot pose as an object of the fleet.
pub fn kept_uid(object: &ObjectRef) -> String {
    let name = format!("{}/{}/{}", object.kind, object.namespace, object.name);
    format!("{KEPT_UID}{}", sluice_plan::Hash::of(name.as_bytes()).short())
}

pub(super) fn is_kept(object: &ObjectRef) -> bool {
    object.uid.starts_with(KEPT_UID) && object.generation == LOST_GENERATION
}

impl<'a> Planner<'a> {
    /// Assigns a plan to each of these nodes. `key` must differ from the key of every other class.
    pub(super) fn kept_class(&mut self, key: &str, kept: &'a KeptClass) {
        let rejections = self.fleet_plan.rejections.clone();
        self.kept = Some(kept);
        // The compiler relies on validation, and a faulty node can bring values that have had none.
        if catch_unwind(AssertUnwindSafe(|| self.class(key, &kept.class))).is_err() {
            let message = "the objects that the node keeps from a lost store do not compile".to_owned();
            let cause = MissingCapability { uid: String::new(), reason: Reason::ObjectsKept, message };
            let balancers = None;
            self.freeze(&Vec::from_iter(&kept.class.nodes), &cause, balancers);
        }
        self.kept = None;
        // An object that does not fit beside the kept ones is still valid for the fleet.
        self.fleet_plan.rejections = rejections;

        let unfit = self.fleet_plan.unfit.extract_if(.., |(class, _), _| class == key);
        let mut withheld = Vec::from_iter(unfit.map(|((_, uid), problem)| (uid, problem.message)));
        let message = "the node keeps an object from a lost store in its place: see the node's status";
        withheld.extend(kept.displaced.iter().map(|uid| (uid.clone(), message.to_owned())));
        for (uid, message) in withheld {
            let missing = MissingCapability { uid, reason: Reason::ObjectsKept, message };
            for node in &kept.class.nodes {
                self.withhold(node, missing.clone());
            }
        }
    }

    pub(super) fn kept_balancer(&self, uid: &str) -> Option<&'a KeptBalancer> {
        self.kept?.balancers.get(uid)
    }
}
