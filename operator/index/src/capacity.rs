//! Finds the load balancers whose growth would exceed a limit of their nodes, so that no other object is affected.

use std::collections::BTreeMap;

use sluice_abi::{MAX_BALANCERS, MAX_RING_SLOTS, MAX_SLOTS};
use sluice_policy::Balancer;

use crate::class::{Class, Snapshot};

/// The counters that Services leave free, so that their users cannot keep filters and mitigations off a node.
pub const RESERVED_COUNTERS: usize = 2048;

/// The name of each limited resource, and the way to use less of it.
const RESOURCES: [(&str, &str); 3] = [
    ("load balancers", "merge load balancers or select fewer nodes"),
    (
        "counters (one per rule, per VIP, per VIP and port, and per backend of each)",
        "use fewer addresses, ports or backends",
    ),
    ("ring slots", "lower spec.hashing.slots, or use fewer addresses or ports"),
];

/// The use of each of the [`RESOURCES`].
type Usage = [usize; 3];

fn usage(balancer: &Balancer, balances: bool) -> Usage {
    let ports = balancer.ports.len();
    let counters = balancer.addresses.iter().map(|vip| 1 + ports * (1 + balancer.backends_of(*vip).count()));
    let slots = balancer.addresses.len() * ports * balancer.slots as usize;
    [1, counters.sum(), if balances { slots } else { 0 }]
}

/// Whether `balancer` needs no more of any resource than `other`.
pub(crate) fn fits_within(balancer: &Balancer, other: &Balancer) -> bool {
    usage(balancer, true).into_iter().zip(usage(other, true)).all(|(own, limit)| own <= limit)
}

/// Returns a message for each balancer, by uid, that cannot grow beyond its `active` version.
pub(crate) fn over_limit(
    snapshot: &Snapshot,
    active: &BTreeMap<&str, &Balancer>,
) -> BTreeMap<String, String> {
    snapshot.classes.values().flat_map(|class| over_limit_in(class, active)).collect()
}

/// Every balancer keeps what it has. The older ones get the remaining room first.
fn over_limit_in(class: &Class, active: &BTreeMap<&str, &Balancer>) -> Vec<(String, String)> {
    let rules = class.filters.iter().map(|filter| filter.rules.len() + 1).sum();
    let (mut used, mut growing) = ([0, rules, 0], Vec::new());
    for chosen in &class.balancers {
        let balancer = &*chosen.balancer;
        let before = active.get(balancer.object.uid.as_str()).map(|old| usage(old, chosen.balances));
        let (had, wants) = (before.unwrap_or_default(), usage(balancer, chosen.balances));
        used = [0, 1, 2].map(|at| used[at] + had[at]);
        // The planner leaves a new load balancer with static backends out on only those nodes that are full.
        if had != wants && (before.is_some() || balancer.options.service.is_some()) {
            growing.push((balancer, had, wants));
        }
    }
    growing.sort_by_key(|(balancer, had, wants)| (wants[1] > had[1] || wants[2] > had[2], balancer.created));
    let mut refused = Vec::new();
    for (balancer, had, wants) in growing {
        let reserved = if balancer.options.service.is_some() { RESERVED_COUNTERS } else { 0 };
        let limits = [MAX_BALANCERS, MAX_SLOTS as usize - reserved, MAX_RING_SLOTS];
        let total = [0, 1, 2].map(|at| used[at] - had[at] + wants[at]);
        let Some(at) = (0..limits.len()).find(|&at| wants[at] > had[at] && total[at] > limits[at]) else {
            used = total;
            continue;
        };
        let (object, (resource, fix)) = (&balancer.object, RESOURCES[at]);
        let message = format!(
            "{}/{}/{}: brings the node to {} {resource}, and the limit is {}: {fix}",
            object.kind, object.namespace, object.name, total[at], limits[at]
        );
        refused.push((object.uid.clone(), message));
    }
    refused
}
