//! Renders the status of an XdpLoadBalancer.

use sluice_crds::{
    AnnouncementStatus, BackendHealth, BackendStatus, Condition, MAX_ADDRESSES, MAX_BACKENDS,
    MAX_STATUS_BACKENDS, PortStatus, XdpLoadBalancerStatus,
};

use super::conditions::Conditions;
use super::summary::{interface_summary, node_summary};
use crate::input::{BackendInfo, BalancerInfo, StatusInput};
use crate::progress::NodeCounts;

/// The schema's limit on the length of a backend's message.
const BACKEND_MESSAGE_CHARS: usize = 256;

pub fn balancer_status(
    input: &StatusInput,
    balancer: &BalancerInfo,
    counts: &NodeCounts,
    previous: &[Condition],
    now: jiff::Timestamp,
) -> XdpLoadBalancerStatus {
    let (healthy, total) = balancer.backend_counts(counts);
    XdpLoadBalancerStatus {
        observed_generation: Some(input.generation),
        conditions: Conditions::new(previous, input.generation, now).of_policy(input, counts),
        hash: input.hash.map(|hash| hash.short()),
        healthy: (!balancer.ports.is_empty()).then(|| format!("{healthy}/{total}")),
        nodes: Some(node_summary(counts)),
        interfaces: interface_summary(counts),
        announcements: balancer
            .announcers
            .iter()
            .take(MAX_ADDRESSES)
            .map(|(vip, node)| AnnouncementStatus { address: vip.to_string(), node: node.clone() })
            .collect(),
        ports: balancer.ports.iter().map(|name| PortStatus { name: name.clone(), healthy, total }).collect(),
        backends: listed_backends(balancer.shown_backends(counts)),
        oversize_packets: (counts.oversize > 0).then_some(counts.oversize),
    }
}

impl BalancerInfo {
    /// Returns the backends as the status shows them. Their health is unknown if no node runs the balancer.
    fn shown_backends(&self, counts: &NodeCounts) -> Vec<BackendInfo> {
        let unused = |backend: &BackendInfo| BackendInfo {
            address: backend.address,
            health: BackendHealth::Unknown,
            message: "no node runs this load balancer: see status.conditions".to_owned(),
        };
        let backends = self.backends.iter().chain(&self.removed).take(MAX_BACKENDS);
        if runs_nowhere(counts) { backends.map(unused).collect() } else { backends.cloned().collect() }
    }

    /// Returns the number of backends in use that are not known to be unhealthy, and the number of all backends.
    pub fn backend_counts(&self, counts: &NodeCounts) -> (u32, u32) {
        let healthy = self.backends.iter().filter(|backend| backend.health != BackendHealth::Unhealthy);
        let healthy = if runs_nowhere(counts) { 0 } else { healthy.count() };
        let to_u32 = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        (to_u32(healthy), to_u32(self.backends.len()))
    }
}

/// Whether the balancer is assigned to no node, or all of its nodes rejected it and run no earlier generation.
fn runs_nowhere(counts: &NodeCounts) -> bool {
    counts.rejected == counts.desired && counts.running == 0
}

/// Omits healthy backends first if there are more than a status holds.
fn listed_backends(mut backends: Vec<BackendInfo>) -> Vec<BackendStatus> {
    if backends.len() > MAX_STATUS_BACKENDS {
        backends.sort_by_key(|backend| {
            (backend.health == BackendHealth::Healthy, backend.health == BackendHealth::Unknown)
        });
    }
    backends.iter().take(MAX_STATUS_BACKENDS).map(backend_status).collect()
}

fn backend_status(BackendInfo { address, health, message }: &BackendInfo) -> BackendStatus {
    BackendStatus {
        address: address.to_string(),
        health: *health,
        message: (!message.is_empty()).then(|| message.chars().take(BACKEND_MESSAGE_CHARS).collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_list_of_backends_keeps_the_unhealthy_ones() {
        let backend = |number: u32| BackendInfo {
            address: std::net::Ipv4Addr::from(number).into(),
            health: if number == 4095 { BackendHealth::Unhealthy } else { BackendHealth::Healthy },
            message: String::new(),
        };
        let listed = listed_backends((0..4096).map(backend).collect());
        assert_eq!((listed.len(), listed[0].health), (MAX_STATUS_BACKENDS, BackendHealth::Unhealthy));
    }
}
