//! Advances the rings and drains of all balancers from their committed state.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use sluice_balance::rings::{
    Drains, LiveBackends, Placement, Rings, advance_with, draining_backends, next_deadline, vips,
};
use sluice_index::Snapshot;
use sluice_policy::Balancer;
use sluice_raft::{Blob, State};

use super::FleetPlan;
use crate::stored;

/// The rings of every balancer, by uid.
pub type AllRings = BTreeMap<String, Rings>;

/// The state of all backends. Both maps are by balancer uid.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackendStates {
    pub unhealthy: BTreeMap<String, BTreeSet<IpAddr>>,
    pub services: BTreeMap<String, LiveBackends>,
}

impl BackendStates {
    pub(super) fn departed(&self, uid: &str) -> Vec<IpAddr> {
        self.services.get(uid).map_or_default(|live| live.departed.iter().copied().collect())
    }

    /// Returns the backends that get no new connections.
    pub(super) fn unusable(&self, uid: &str) -> BTreeSet<IpAddr> {
        let closed = self.services.get(uid).map(|service| &service.closed);
        self.unhealthy.get(uid).into_iter().chain(closed).flatten().copied().collect()
    }
}

/// The drains of every balancer that has any, by uid. They are stored beside the rings, whose encoding is frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllDrains(BTreeMap<String, Drains>);

impl Blob for AllDrains {
    const KEY: &'static str = "drains";
}

impl AllDrains {
    pub fn of(committed: &State) -> AllDrains {
        committed.blob::<AllDrains>().as_deref().cloned().unwrap_or_default()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn get(&self, uid: &str) -> &Drains {
        static NONE: Drains = Drains::new();
        self.0.get(uid).unwrap_or(&NONE)
    }

    /// Returns the backends that are draining any slot of this balancer.
    pub fn backends(&self, uid: &str) -> BTreeSet<IpAddr> {
        draining_backends(self.get(uid).values().flatten())
    }
}

impl FleetPlan {
    /// Returns the time at which the next drain ends, in Unix milliseconds.
    pub fn next_drain_deadline(&self) -> Option<i64> {
        self.drains.0.values().filter_map(|drains| next_deadline(drains, self.snapshot.now)).min()
    }

    /// Whether a removed backend has lost its last connections. Its node stays in a backend class until the next plan.
    pub fn has_released_backends(&self) -> bool {
        self.snapshot
            .leaving_backends
            .iter()
            .any(|(uid, leaving)| !leaving.is_subset(&self.drains.backends(uid)))
    }
}

pub(super) fn rings_of(committed: &State) -> AllRings {
    sluice_plan::decode(&committed.rings).unwrap_or_default()
}

/// Returns the backends that the committed rings and drains hold, by balancer uid.
pub fn held_backends(committed: &State) -> BTreeMap<String, BTreeSet<IpAddr>> {
    let drains = committed.blob::<AllDrains>().unwrap_or_default();
    let held = |(uid, rings): (String, Rings)| {
        let held = sluice_balance::rings::held_backends(&rings, drains.get(&uid));
        (uid, held)
    };
    rings_of(committed).into_iter().map(held).collect()
}

/// Returns the rule that assigns the balancer's slots.
pub fn placement(snapshot: &Snapshot, balancer: &Balancer) -> Placement {
    let is_local = snapshot.facts_of(balancer).is_local;
    let has_bgp_peers = !snapshot.bgp_peers.is_empty();
    Placement::of(balancer, !is_local, has_bgp_peers)
}

/// Whether a listed or draining backend has no agent. No node can ask such a backend for its UDP sessions.
pub fn has_agentless_backend(snapshot: &Snapshot, balancer: &Balancer, drains: &AllDrains) -> bool {
    if balancer.options.service.is_some() {
        return false;
    }
    let listed = balancer.backends.iter().map(|backend| backend.address);
    let mut backends = listed.chain(drains.backends(&balancer.object.uid));
    backends.any(|backend| !snapshot.backend_nodes.contains_key(&backend))
}

/// Returns the next rings and drains of the balancers that some class has.
pub(super) fn advance_all(
    snapshot: &Snapshot,
    committed: &State,
    states: &BackendStates,
    committed_drains: &AllDrains,
) -> (AllRings, AllDrains) {
    let mut rings = rings_of(committed);
    let AllDrains(mut drains) = committed_drains.clone();
    let balancers: BTreeMap<&String, &Balancer> = snapshot
        .classes
        .values()
        .flat_map(|class| &class.balancers)
        .map(|chosen| (&chosen.balancer.object.uid, chosen.balancer.as_ref()))
        .collect();

    let gone = rings.extract_if(.., |uid, _| !balancers.contains_key(uid));
    let mut orphaned_rings = Rings::new();
    let mut orphaned_drains = Drains::new();
    for (uid, of_balancer) in gone {
        orphaned_rings.extend(of_balancer);
        orphaned_drains.extend(drains.remove(&uid).unwrap_or_default());
    }

    let no_backends = BTreeSet::new();
    for (uid, balancer) in balancers {
        let rings = rings.entry(uid.clone()).or_default();
        let drains = drains.entry(uid.clone()).or_default();
        // A renamed balancer continues the rings of its VIPs.
        if !orphaned_rings.is_empty() {
            for vip in vips(balancer) {
                rings.extend(orphaned_rings.get(&vip).map(|ring| (vip, ring.clone())));
                drains.extend(orphaned_drains.remove_entry(&vip));
            }
        }
        if balancer.options.service.is_some() {
            stored::drains::upgrade(committed, drains);
        }

        let live = LiveBackends {
            has_agentless_backend: has_agentless_backend(snapshot, balancer, committed_drains),
            ..states.services.get(uid).cloned().unwrap_or_default()
        };
        let unhealthy = states.unhealthy.get(uid).unwrap_or(&no_backends);
        let placement = placement(snapshot, balancer);
        (*rings, *drains) = advance_with(placement, rings, drains, balancer, unhealthy, &live, snapshot.now);
    }
    drains.retain(|uid, drains| !drains.is_empty() && rings.contains_key(uid));
    (rings, AllDrains(drains))
}
