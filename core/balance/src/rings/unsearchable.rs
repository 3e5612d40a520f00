//! Covers the flows that a search cannot find. Only backends without an agent and an upgrade from release 0.7.0 need this module.
//!
//! Neither kind of node can be asked about a UDP session. A draining UDP slot therefore stays with its previous backend as a whole, also
//! for new sessions. Agents of release 0.7.0 announce no strays either, so a Service's drains do not end until all have been upgraded.

use std::net::IpAddr;

use sluice_policy::Balancer;

use super::drains::{Drains, OPEN_ENDED, Previous, Unsearchable};

impl Unsearchable {
    /// Whether plans give each draining UDP slot to its previous backend.
    pub fn holds_udp_slots(self) -> bool {
        self.has_agentless_backend || self.has_old_agent
    }

    /// Whether the nodes learn of all strays from pongs, so that the leader need not know their detours.
    pub(super) fn has_pongs(self, balancer: &Balancer) -> bool {
        balancer.options.service.is_some() && balancer.health_check.is_none() && !self.has_old_agent
    }
}

/// Returns the one backend that holds a UDP slot, or `None` if that is its owner.
///
/// A `running` drain takes precedence over the `starting` one, because the owners since then have received no flows.
pub(super) fn held_by(owner: IpAddr, running: Option<Previous>, starting: Previous) -> Option<Previous> {
    Some(running.unwrap_or(starting)).filter(|entry| entry.backend != owner)
}

/// Starts the time of each drain again. Release 0.7.0 kept a Service's drains past their deadlines, until the slots were idle.
pub fn restart_drains(drains: &mut Drains) {
    for entry in drains.values_mut().flatten().flat_map(|drain| &mut drain.previous) {
        entry.deadline = OPEN_ENDED;
    }
}
