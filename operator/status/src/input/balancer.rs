//! Status input of an XdpLoadBalancer.

use std::net::IpAddr;

use sluice_crds::BackendHealth;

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
    /// Returns the number of backends that are not known to be unhealthy, and the number of all backends.
    pub fn backend_counts(&self) -> (u32, u32) {
        let healthy = self.backends.iter().filter(|backend| backend.health != BackendHealth::Unhealthy);
        let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        (count(healthy.count()), count(self.backends.len()))
    }
}
