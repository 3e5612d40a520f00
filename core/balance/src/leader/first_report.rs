//! Decides which backends wait for their node's first report.
//!
//! A new leader does not know which nodes have rejected a balancer. Such a node removes no tunnel headers, so it serves no client.

use std::collections::BTreeSet;
use std::net::IpAddr;

use sluice_policy::Balancer;

use super::quorum::holds_no_slot;
use crate::rings::{Ring, Rings};

/// Returns the backends that get no slots until their node has reported or is unreachable.
///
/// `rings` are the committed ones, which a new balancer does not have. `held` are the backends that have slots or drain.
pub fn needing_first_report(
    balancer: &Balancer,
    rings: Option<&Rings>,
    held: Option<&BTreeSet<IpAddr>>,
) -> BTreeSet<IpAddr> {
    let Some(rings) = rings else { return BTreeSet::new() };
    let is_unused =
        |backend: IpAddr| held.is_none_or(|held| !held.contains(&backend)) && holds_no_slot(backend, rings);
    let keeps_a_backend = |vip: &IpAddr| {
        balancer.backends_of(*vip).any(|backend| backend.weight > 0 && !is_unused(backend.address))
    };
    // The wait must not empty a ring, because the nodes would then lose its open connections.
    let may_wait = balancer.addresses.iter().all(keeps_a_backend) || rings.values().all(Ring::is_empty);
    if !may_wait {
        return BTreeSet::new();
    }
    balancer.backends.iter().map(|backend| backend.address).filter(|backend| is_unused(*backend)).collect()
}
