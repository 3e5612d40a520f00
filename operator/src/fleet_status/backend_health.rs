//! Aggregates the nodes' health check reports into the health of each backend.

mod exchanges;
mod node_refusals;
#[cfg(test)]
pub(super) mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_balance::leader::{BackendVotes, Ballot, Voter, disputed, unhealthy};
use sluice_balance::rings::Rings;
use sluice_index::{Class, Monotonic, Snapshot};
use sluice_plan::NodePlan;
use sluice_policy::Balancer;
use sluice_proto::exchange_of;
use sluice_proto::v1::BackendHealth;
use sluice_raft::State;
use sluice_status::{NodeRegistry, NodeState};

use crate::planner::{AllDrains, AllRings, FleetPlan, Frozen};
pub use exchanges::Exchange;
use exchanges::Exchanges;
use node_refusals::refusals;

/// The number of votes that a backend gets from its own node. Any further vote comes from another node.
const OWN_VOTES: usize = 1;

/// Restores each node's last votes from the committed plans. Otherwise a new leader would put dead backends back into use
/// until the nodes report.
pub fn restore(registry: &mut NodeRegistry, committed: &State) {
    let drains = AllDrains::of(committed);
    for (key, plan) in &*committed.classes {
        let Some(plan) = committed.decode_plan(plan) else { continue };
        let votes = implied_votes(&plan, &drains);
        for (node, _) in committed.node_class.iter().filter(|(_, class)| *class == key) {
            registry.restore_backend_health(node, &votes);
        }
    }
}

/// Returns the votes that would lead to this plan.
fn implied_votes(plan: &NodePlan, drains: &AllDrains) -> Vec<BackendHealth> {
    let mut votes = Vec::new();
    for part in plan.balancers.parts.iter().filter(|part| part.balances && part.check.is_some()) {
        // A draining backend may take no slots, but it was healthy, or it would have left the drains.
        let draining = drains.backends(&part.policy.uid);
        votes.extend(part.targets.iter().map(|target| BackendHealth {
            policy_uid: part.policy.uid.clone(),
            address: target.backend.to_string(),
            healthy: part.is_admitted(target) || draining.contains(&target.backend),
            detail: String::new(),
        }));
    }
    votes.extend(plan.balancers.parts.iter().flat_map(exchanges::assumed));
    votes
}

/// Forgets a node's votes on the backends that its confirmed plan does not check, so that a later check starts afresh.
pub fn forget_removed_checks(registry: &mut NodeRegistry, fleet_plan: &FleetPlan, name: &str) {
    let Some(node) = registry.nodes().get(name).filter(|node| !node.backends.is_empty()) else { return };
    let confirmed_hash = node.plan.map(|(hash, _)| hash);
    let has_current_balancers =
        fleet_plan.degraded.get(name).is_none_or(|degraded| degraded.frozen != Frozen::Everything);
    // A node with an earlier plan or with earlier balancers may still run the checks that its class has lost.
    if confirmed_hash.is_none() || confirmed_hash != fleet_plan.hash_of(name) || !has_current_balancers {
        return;
    }

    let snapshot = &fleet_plan.snapshot;
    let class = snapshot.node_class.get(name).and_then(|class| snapshot.classes.get(class));
    let expected = class.map_or_default(|class| expected_votes(snapshot, class));
    registry.retain_backends(name, |key| expected.contains(key));
}

/// Returns the key of each vote that the nodes of a class report: the id of the check or the exchange, and the backend's address.
fn expected_votes(snapshot: &Snapshot, class: &Class) -> BTreeSet<(String, String)> {
    let mut keys = BTreeSet::new();
    for balancer in checked_balancers(class) {
        let uid = &balancer.object.uid;
        keys.extend(all_backends(snapshot, balancer).map(|backend| (uid.clone(), backend.to_string())));
    }
    for balancer in exchanges::with_exchanges(class) {
        let exchange = exchange_of(&balancer.object.uid, balancer.object.generation);
        keys.extend(all_backends(snapshot, balancer).map(|backend| (exchange.clone(), backend.to_string())));
    }
    keys
}

/// By balancer uid, backends that take no connections.
pub type Unhealthy = BTreeMap<String, BTreeSet<IpAddr>>;

/// The nodes' health check results for each backend. Votes on removed checks and votes from nodes that no longer balance are
/// ignored.
#[derive(Debug, Default)]
pub struct HealthVotes {
    /// By balancer uid.
    reports: BTreeMap<String, BackendVotes>,
    /// By balancer uid, the backends whose own node does not run the balancer, each with the reason.
    refusals: BTreeMap<String, BTreeMap<IpAddr, String>>,
    /// The uids of the balancers for which some node is still running a first check.
    checking: BTreeSet<String>,
    exchanges: Exchanges,
    pub unhealthy: Unhealthy,
}

impl HealthVotes {
    /// Counts the nodes' votes. `rings` are the committed ones.
    pub fn count(
        snapshot: &Snapshot,
        rings: &AllRings,
        registry: &NodeRegistry,
        now: Monotonic,
    ) -> HealthVotes {
        let mut reports = BTreeMap::new();
        let mut all_unhealthy = Unhealthy::new();
        for (uid, poll) in collect_votes(snapshot, registry, now) {
            let Some(ballot) = poll.ballot else { continue };
            let votes = ballot.count();
            let leaving = snapshot.leaving_backends.get(uid).into_iter().flatten();
            let backends =
                unhealthy(poll.balancer, leaving, &votes, rings.get(uid), snapshot.held_backends.get(uid));
            if !backends.is_empty() {
                all_unhealthy.insert(uid.clone(), backends);
            }
            reports.insert(uid.clone(), votes);
        }

        let refusals = refusals(snapshot, rings, registry, now);
        for (uid, refused) in &refusals {
            all_unhealthy.entry(uid.clone()).or_default().extend(refused.keys());
        }
        HealthVotes {
            reports,
            refusals,
            checking: balancers_in_first_check(registry, now),
            exchanges: exchanges::collect(snapshot, registry, now),
            unhealthy: all_unhealthy,
        }
    }

    /// Returns the unhealthy backends that keep their connections. A node that has rejected the balancer serves none.
    pub fn disputed(&self, uid: &str) -> BTreeSet<IpAddr> {
        let Some((unhealthy, votes)) = self.unhealthy.get(uid).zip(self.reports.get(uid)) else {
            return BTreeSet::new();
        };
        let mut backends = disputed(unhealthy, votes);
        if let Some(refused) = self.refusals.get(uid) {
            backends.retain(|backend| !refused.contains_key(backend));
        }
        backends
    }

    /// Returns the result of the tunnel exchanges with a backend that is in use.
    pub fn exchange(&self, uid: &str, backend: IpAddr) -> Option<&Exchange> {
        if self.is_unhealthy(uid, backend) {
            return None;
        }
        self.exchanges.get(uid)?.get(&backend)
    }

    fn is_unhealthy(&self, uid: &str, backend: IpAddr) -> bool {
        self.unhealthy.get(uid).is_some_and(|unhealthy| unhealthy.contains(&backend))
    }

    /// Whether nodes are running their first check of a balancer, and no backend has more than its own node's vote yet.
    pub fn awaits_first_check(&self, uid: &str) -> bool {
        self.checking.contains(uid)
            && self.reports.get(uid).is_none_or(|votes| votes.values().all(|vote| vote.all <= OWN_VOTES))
    }

    /// Returns whether a backend is healthy, and the reason if it is not. Returns `None` before any node has reported on it.
    pub fn of(&self, uid: &str, backend: IpAddr) -> Option<(bool, String)> {
        if let Some(reason) = self.refusals.get(uid).and_then(|refused| refused.get(&backend)) {
            return Some((false, reason.clone()));
        }
        let is_unhealthy = self.is_unhealthy(uid, backend);
        match self.reports.get(uid).and_then(|votes| votes.get(&backend)) {
            Some(vote) => Some((!is_unhealthy, vote.reason.clone())),
            // The backend is new, and waits for its first connections.
            None if is_unhealthy => Some((false, "no node has reached it yet".to_owned())),
            None => None,
        }
    }

    pub fn fails_everywhere(&self, uid: &str, backend: IpAddr) -> bool {
        let vote = self.reports.get(uid).and_then(|votes| votes.get(&backend));
        vote.is_some_and(|vote| vote.down == vote.all)
    }

    /// Describes the first backend that takes new connections although it fails the checks of half of the nodes.
    pub fn failing_in_use(&self, balancer: &Balancer) -> Option<String> {
        let uid = &balancer.object.uid;
        let votes = self.reports.get(uid)?;
        let weighted =
            balancer.backends.iter().filter(|backend| backend.weight > 0).map(|backend| backend.address);
        let mut in_use = weighted.filter(|address| !self.is_unhealthy(uid, *address));
        in_use.find_map(|address| {
            let vote = votes.get(&address).filter(|vote| vote.fails_half())?;
            Some(format!(
                "{} of {} nodes cannot reach backend {address}: {}",
                vote.down, vote.all, vote.reason
            ))
        })
    }
}

/// The votes on the backends of one balancer.
struct Poll<'a> {
    balancer: &'a Balancer,
    backends: BTreeSet<IpAddr>,
    /// `None` if the registry has none of the nodes that check the backends.
    ballot: Option<Ballot>,
}

/// Collects the nodes' votes for each balancer that has a health check, by uid.
fn collect_votes<'a>(
    snapshot: &'a Snapshot,
    registry: &NodeRegistry,
    now: Monotonic,
) -> BTreeMap<&'a String, Poll<'a>> {
    let mut polls = BTreeMap::new();
    for class in snapshot.classes.values() {
        for balancer in checked_balancers(class) {
            let uid = &balancer.object.uid;
            let poll = polls.entry(uid).or_insert_with(|| Poll {
                balancer,
                backends: all_backends(snapshot, balancer).collect(),
                ballot: None,
            });
            for name in &class.nodes {
                let Some(node) = registry.nodes().get(name) else { continue };
                let ballot = poll.ballot.get_or_insert_with(Ballot::default);
                let voter = |backend: IpAddr| voter_role(snapshot, name, node, backend, now);
                cast_votes(ballot, uid, &poll.backends, node, voter);
            }
        }
    }
    polls
}

/// Returns the role in which a node votes on a backend.
fn voter_role(
    snapshot: &Snapshot,
    name: &String,
    node: &NodeState,
    backend: IpAddr,
    now: Monotonic,
) -> Voter {
    // The last vote of a node that has not reconnected yet is most likely still correct.
    let is_current = node.connected || (!node.greeted && !node.is_unreachable(now));
    if !is_current {
        return Voter::Unreachable;
    }

    let is_own_address = snapshot.backend_nodes.get(&backend).is_some_and(|names| names.contains(name));
    if is_own_address { Voter::Own } else { Voter::Other }
}

/// Returns the uids of the balancers for which a connected node is running its first check.
///
/// A node that has just returned does not count if other nodes were already serving the balancer before its return.
fn balancers_in_first_check(registry: &NodeRegistry, now: Monotonic) -> BTreeSet<String> {
    let mut checking = BTreeSet::new();
    let mut served_since_by_uid = BTreeMap::new();
    for node in registry.nodes().values().filter(|node| node.connected) {
        for (uid, _) in node.services.iter().filter(|(_, state)| state.is_checking) {
            let is_catching_up = node.recent_return(now).is_some_and(|returned_at| {
                let served_since =
                    *served_since_by_uid.entry(uid).or_insert_with(|| registry.served_since(uid, now));
                served_since.is_some_and(|served_at| served_at < returned_at)
            });
            if !is_catching_up {
                checking.insert(uid.clone());
            }
        }
    }
    checking
}

/// Returns the virtual addresses and ports to which all packets are dropped.
pub fn unserved(rings: &Rings) -> Vec<String> {
    rings.iter().filter(|(_, ring)| ring.is_empty()).map(|(vip, _)| vip.to_string()).collect()
}

/// Returns the balancers whose backends the nodes of this class check.
fn checked_balancers(class: &Class) -> impl Iterator<Item = &Balancer> {
    let balancers = class.balancers.iter().filter(|chosen| chosen.balances).map(|chosen| &*chosen.balancer);
    balancers.filter(|balancer| balancer.is_checked())
}

/// Returns the backends in the spec, and those that have left it and may still have connections.
pub(super) fn all_backends<'a>(
    snapshot: &'a Snapshot,
    balancer: &'a Balancer,
) -> impl Iterator<Item = IpAddr> + 'a {
    let leaving = snapshot.leaving_backends.get(&balancer.object.uid).into_iter().flatten().copied();
    balancer.backends.iter().map(|backend| backend.address).chain(leaving)
}

/// Adds the node's votes on these backends of one balancer.
fn cast_votes(
    ballot: &mut Ballot,
    uid: &str,
    backends: &BTreeSet<IpAddr>,
    node: &NodeState,
    voter: impl Fn(IpAddr) -> Voter,
) {
    let reports = node.backends.range((uid.to_owned(), String::new())..);
    for ((_, address), vote) in reports.take_while(|((balancer_uid, _), _)| balancer_uid == uid) {
        let Some(address) = address.parse().ok().filter(|address| backends.contains(address)) else {
            continue;
        };
        let failure = if vote.healthy { None } else { Some(vote.detail.as_str()) };
        ballot.cast(address, failure, voter(address));
    }
}
