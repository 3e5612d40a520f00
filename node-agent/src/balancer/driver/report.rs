//! Converts the load balancer's report to its message.

use std::net::IpAddr;

use sluice_balance::{BalancerReport, Report};
use sluice_proto::v1::{ServiceState, ServiceStates};

pub fn encode(Report { balancers, has_kube_proxy, has_cilium }: Report) -> ServiceStates {
    ServiceStates {
        services: balancers.into_iter().map(encode_balancer).collect(),
        has_kube_proxy,
        has_cilium,
    }
}

fn encode_balancer((policy_uid, report): (String, BalancerReport)) -> ServiceState {
    ServiceState {
        policy_uid,
        proxy_failure: report.proxy_failure,
        proxy_is_absent: report.proxy_is_absent,
        has_tcp_strays: report.has_tcp_strays,
        has_udp_strays: report.has_udp_strays,
        is_checking: report.is_checking,
        silent_backends: report.silent.iter().map(IpAddr::to_string).collect(),
        recovered_backends: report.bypassed.iter().map(IpAddr::to_string).collect(),
        ..ServiceState::default()
    }
}
