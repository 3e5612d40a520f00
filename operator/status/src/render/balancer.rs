//! Renders the status of an XdpLoadBalancer.

use sluice_crds::{BackendStatus, Condition, PortStatus, XdpLoadBalancerStatus};

use super::conditions::Conditions;
use super::{interface_summary, node_summary};
use crate::input::{BackendInfo, BalancerInfo, StatusInput};
use crate::progress::NodeCounts;

pub fn balancer_status(
    input: &StatusInput,
    balancer: &BalancerInfo,
    state: &NodeCounts,
    previous: &[Condition],
    now: jiff::Timestamp,
) -> XdpLoadBalancerStatus {
    let (healthy, total) = balancer.backend_counts(state);
    XdpLoadBalancerStatus {
        observed_generation: Some(input.generation),
        conditions: Conditions::new(previous, input.generation, now).of_policy(input, state),
        hash: input.hash.map(|hash| hash.short()),
        healthy: (!balancer.ports.is_empty()).then(|| format!("{healthy}/{total}")),
        nodes: Some(node_summary(state)),
        interfaces: interface_summary(state),
        ports: balancer.ports.iter().map(|name| PortStatus { name: name.clone(), healthy, total }).collect(),
        backends: balancer.shown_backends(state).iter().map(backend_status).collect(),
        oversize_packets: (state.oversize > 0).then_some(state.oversize),
    }
}

fn backend_status(BackendInfo { address, health, message }: &BackendInfo) -> BackendStatus {
    BackendStatus {
        address: address.to_string(),
        health: *health,
        message: (!message.is_empty()).then(|| message.chars().take(256).collect()),
    }
}
