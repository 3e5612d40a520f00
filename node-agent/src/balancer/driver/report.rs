//! Converts the load balancer's report to its message.

use std::net::IpAddr;

use sluice_balance::{BalancerReport, Report};
use sluice_proto::v1::{ServiceState, ServiceStates, StandbySet};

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
        idle_slots: report.idle_slots.0,
        idle_udp_slots: report.idle_udp_slots.0,
        is_checking: report.is_checking,
        silent_backends: report.silent.iter().map(IpAddr::to_string).collect(),
        recovered_backends: report.recovered.keys().map(IpAddr::to_string).collect(),
        standby_sets: report
            .recovered
            .iter()
            .flat_map(|(backend, sets)| standby_sets(*backend, sets))
            .collect(),
    }
}

fn standby_sets(backend: IpAddr, sets: &[Vec<IpAddr>]) -> impl Iterator<Item = StandbySet> {
    let texts = sets.iter().map(|set| set.iter().map(IpAddr::to_string).collect());
    texts.map(move |standbys| StandbySet { backend: backend.to_string(), standbys })
}
