//! Finds the load balancers whose growth would exceed a limit of their nodes, so that no other object is affected.

use std::collections::BTreeMap;

use sluice_abi::{MAX_BALANCERS, MAX_RING_SLOTS, MAX_SLOTS};
use sluice_policy::Balancer;

use crate::class::{Class, Snapshot};

/// The counters that Services leave free, so that their users cannot keep filters and mitigations off a node.
pub const RESERVED_COUNTERS: usize = 2048;

/// An amount of each resource that a node limits.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Usage {
    balancers: usize,
    counters: usize,
    ring_slots: usize,
}

#[derive(Clone, Copy)]
enum Resource {
    Balancers,
    Counters,
    RingSlots,
}

/// A load balancer whose newest version uses other amounts than its active one.
struct Change<'a> {
    balancer: &'a Balancer,
    before: Usage,
    after: Usage,
}

impl Usage {
    fn amount(self, resource: Resource) -> usize {
        match resource {
            Resource::Balancers => self.balancers,
            Resource::Counters => self.counters,
            Resource::RingSlots => self.ring_slots,
        }
    }

    fn plus(self, other: Usage) -> Usage {
        Usage {
            balancers: self.balancers + other.balancers,
            counters: self.counters + other.counters,
            ring_slots: self.ring_slots + other.ring_slots,
        }
    }

    fn minus(self, other: Usage) -> Usage {
        Usage {
            balancers: self.balancers - other.balancers,
            counters: self.counters - other.counters,
            ring_slots: self.ring_slots - other.ring_slots,
        }
    }
}

impl Resource {
    const ALL: [Resource; 3] = [Resource::Balancers, Resource::Counters, Resource::RingSlots];

    fn name(self) -> &'static str {
        match self {
            Resource::Balancers => "load balancers",
            Resource::Counters => {
                "counters (one per rule, per VIP, per VIP and port, and per backend of each)"
            }
            Resource::RingSlots => "ring slots",
        }
    }

    /// Tells a user how to use less of the resource.
    fn fix(self) -> &'static str {
        match self {
            Resource::Balancers => "merge load balancers or select fewer nodes",
            Resource::Counters => "use fewer addresses, ports or backends",
            Resource::RingSlots => "lower spec.hashing.slots, or use fewer addresses or ports",
        }
    }
}

impl Change<'_> {
    fn grows(&self, resource: Resource) -> bool {
        self.after.amount(resource) > self.before.amount(resource)
    }
}

/// Returns what a load balancer uses on one node. A node that is only its backend (`balances` is false) has no rings.
fn usage(balancer: &Balancer, balances: bool) -> Usage {
    let ports = balancer.ports.len();
    // Each VIP has one counter, one for each port, and one for each backend of each port.
    let counters = balancer.addresses.iter().map(|vip| 1 + ports * (1 + balancer.backends_of(*vip).count()));
    let slots = balancer.addresses.len() * ports * balancer.slots as usize;
    Usage { balancers: 1, counters: counters.sum(), ring_slots: if balances { slots } else { 0 } }
}

/// Whether `balancer` needs no more of any resource than `other`.
pub(crate) fn fits_within(balancer: &Balancer, other: &Balancer) -> bool {
    let needed = usage(balancer, true);
    let available = usage(other, true);
    Resource::ALL.into_iter().all(|resource| needed.amount(resource) <= available.amount(resource))
}

/// Returns a message for each balancer, by uid, that cannot grow beyond its `active` version.
pub(crate) fn over_limit(
    snapshot: &Snapshot,
    active: &BTreeMap<&str, &Balancer>,
) -> BTreeMap<String, String> {
    snapshot.classes.values().flat_map(|class| over_limit_in(class, active)).collect()
}

/// Returns the uid and a message for each balancer that cannot grow on the nodes of one class.
///
/// Every balancer keeps its current usage. The older ones get the remaining room first.
fn over_limit_in(class: &Class, active: &BTreeMap<&str, &Balancer>) -> Vec<(String, String)> {
    // A filter has one counter for each rule, and one for its default action.
    let rule_counters = class.filters.iter().map(|filter| filter.rules.len() + 1).sum();
    let mut used = Usage { counters: rule_counters, ..Usage::default() };
    let mut changes = Vec::new();
    for chosen in &class.balancers {
        let balancer = &*chosen.balancer;
        let active_version = active.get(balancer.object.uid.as_str());
        let before = active_version.map_or_default(|old| usage(old, chosen.balances));
        let after = usage(balancer, chosen.balances);
        used = used.plus(before);
        // A new load balancer with static backends is not checked here. The planner omits it only on the nodes that are full.
        let is_new_and_static = active_version.is_none() && balancer.options.service.is_none();
        if before != after && !is_new_and_static {
            changes.push(Change { balancer, before, after });
        }
    }

    changes.sort_by_key(|change| {
        let needs_room = change.grows(Resource::Counters) || change.grows(Resource::RingSlots);
        (needs_room, change.balancer.created)
    });

    let mut refused = Vec::new();
    for change in changes {
        let total = used.minus(change.before).plus(change.after);
        match exceeded_limit(&change, total) {
            Some(message) => refused.push((change.balancer.object.uid.clone(), message)),
            None => used = total,
        }
    }
    refused
}

/// Describes the first limit that the change exceeds. `total` is the node's usage with the change.
fn exceeded_limit(change: &Change, total: Usage) -> Option<String> {
    let reserved = if change.balancer.options.service.is_some() { RESERVED_COUNTERS } else { 0 };
    let limits = Usage {
        balancers: MAX_BALANCERS,
        counters: MAX_SLOTS as usize - reserved,
        ring_slots: MAX_RING_SLOTS,
    };
    let resource = Resource::ALL
        .into_iter()
        .find(|&resource| change.grows(resource) && total.amount(resource) > limits.amount(resource))?;

    let object = &change.balancer.object;
    Some(format!(
        "{}/{}/{}: brings the node to {} {}, and the limit is {}: {}",
        object.kind,
        object.namespace,
        object.name,
        total.amount(resource),
        resource.name(),
        limits.amount(resource),
        resource.fix()
    ))
}
