//! Status input of an XdpLoadBalancer.

use std::net::IpAddr;

use sluice_crds::BackendHealth;

use crate::progress::NodeCounts;

#[derive(Clone, Debug, Default)]
pub struct BalancerInfo {
    /// Names of its ports, which all share the backends.
    pub ports: Vec<String>,
    pub backends: Vec<BackendInfo>,
    /// Whether health checks add and remove backends.
    pub checked: bool,
    /// VIPs and ports for which no backend takes connections.
    pub unserved: Vec<String>,
}

#[derive(Clone, Debug)]
pub struct BackendInfo {
    pub address: IpAddr,
    pub health: BackendHealth,
    /// Why the health check failed; otherwise empty.
    pub message: String,
}

impl BalancerInfo {
    /// Returns the backends as the status shows them. Their health is unknown if no node runs the balancer.
    pub fn shown_backends(&self, state: &NodeCounts) -> Vec<BackendInfo> {
        let unused = |backend: &BackendInfo| BackendInfo {
            address: backend.address,
            health: BackendHealth::Unknown,
            message: "no node runs this load balancer: see status.conditions".to_owned(),
        };
        if runs_nowhere(state) { self.backends.iter().map(unused).collect() } else { self.backends.clone() }
    }

    /// Returns the number of backends in use that are not known to be unhealthy, and the number of all backends.
    pub fn backend_counts(&self, state: &NodeCounts) -> (u32, u32) {
        let healthy = self.backends.iter().filter(|backend| backend.health != BackendHealth::Unhealthy);
        let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        (if runs_nowhere(state) { 0 } else { count(healthy.count()) }, count(self.backends.len()))
    }
}

/// Whether the balancer is assigned to no node, or all of its nodes rejected it and run no earlier generation.
fn runs_nowhere(state: &NodeCounts) -> bool {
    state.rejected == state.desired && state.running == 0
}
