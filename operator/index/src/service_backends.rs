//! Chooses the nodes that are the backends of a Service.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_crds::{MAX_BACKENDS, MAX_WEIGHT};
use sluice_plan::Hash;
use sluice_policy::Backend;

use crate::desired::NodeObject;
use crate::service::Endpoints;

/// With the policy Cluster, a Service has at least this many backends if the cluster has them. More would use up a node's counters.
const MIN_NODES: usize = 8;
/// The ring slots for each backend, which keep its share within about 3 % of its weight.
const SLOTS_PER_BACKEND: usize = 32;

/// Returns one backend for each node with endpoints, sorted by address.
///
/// Like kube-proxy, it falls back to terminating endpoints if none is ready. If none serves at all, every node keeps a share: its open
/// connections continue, and kube-proxy refuses new ones.
pub(crate) fn nodes_with_endpoints(
    endpoints: &Endpoints,
    nodes: &BTreeMap<String, NodeObject>,
) -> Vec<Backend> {
    let address = |name: &String| nodes.get(name)?.internal_address;
    let located = endpoints.iter().filter_map(|(name, counts)| Some((address(name)?, counts)));
    let has_ready = located.clone().any(|(_, counts)| counts.ready > 0);
    let has_terminating = located.clone().any(|(_, counts)| counts.terminating > 0);
    let mut totals = BTreeMap::<IpAddr, u32>::new();
    for (address, counts) in located {
        let share = if has_ready {
            counts.ready
        } else if has_terminating {
            counts.terminating
        } else {
            1
        };
        *totals.entry(address).or_default() += share;
    }

    // Totals above the highest weight are scaled down in proportion.
    let limit = u32::from(MAX_WEIGHT);
    let largest = totals.values().copied().fold(limit, u32::max);
    let weight = |count: u32| u16::try_from((count * limit).div_ceil(largest)).unwrap_or(MAX_WEIGHT);
    let mut backends: Vec<Backend> =
        totals.into_iter().map(|(address, count)| Backend { address, weight: weight(count) }).collect();
    if backends.len() > MAX_BACKENDS {
        backends.sort_by_key(|backend| Reverse(backend.weight));
        backends.truncate(MAX_BACKENDS);
        backends.sort_by_key(|backend| backend.address);
    }
    backends
}

/// Returns the number of backends for a Service with the policy Cluster. It changes only when the number of pods doubles or halves.
pub(crate) fn wanted_nodes(endpoints: &Endpoints) -> usize {
    let ready: u32 = endpoints.values().map(|counts| counts.ready).sum();
    (ready as usize).next_power_of_two().clamp(MIN_NODES, MAX_BACKENDS)
}

/// A node that balances a Service with the policy Cluster.
pub(crate) struct Candidate {
    pub address: IpAddr,
    pub is_out_of_service: bool,
}

/// Picks `count` backends for a Service with the policy Cluster. Only those in `with_pods` get a weight, because the failure of any other
/// node should end no connection. The rest serve while those are unreachable.
///
/// If most of `with_pods` are not candidates, all backends get a weight. A node that is not a candidate may have no
/// route for its replies.
/// Rendezvous hashing picks the rest, so that a node that joins or leaves replaces at most one.
pub(crate) fn cluster_backends(
    uid: &str,
    mut candidates: Vec<Candidate>,
    with_pods: &BTreeSet<IpAddr>,
    count: usize,
) -> Vec<Backend> {
    let candidates_with_pods = candidates.iter().filter(|node| with_pods.contains(&node.address)).count();
    let at_least_half_are_candidates = candidates_with_pods * 2 >= with_pods.len();
    let follows_pods = candidates_with_pods > 0 && at_least_half_are_candidates;
    let is_spare = |address: &IpAddr| follows_pods && !with_pods.contains(address);
    if candidates.len() > count {
        candidates.sort_by_cached_key(|Candidate { address, is_out_of_service }| {
            (is_spare(address), *is_out_of_service, Hash::of(format!("{uid} {address}").as_bytes()))
        });
        candidates.truncate(count);
    }
    let addresses: BTreeSet<IpAddr> = candidates.into_iter().map(|node| node.address).collect();
    addresses
        .into_iter()
        .map(|address| Backend { address, weight: if is_spare(&address) { 0 } else { 1 } })
        .collect()
}

/// Returns the smallest ring for this many backends.
pub(crate) fn ring_size(backends: usize) -> u32 {
    u32::try_from((backends * SLOTS_PER_BACKEND).next_power_of_two()).unwrap_or_default()
}
