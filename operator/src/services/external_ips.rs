//! Handles pool addresses in `spec.externalIPs`, where some Gateway controllers write a Gateway's addresses.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::Service;
use sluice_index::ingress_addresses;
use sluice_problem::{Problem, Reason};

use super::cluster::Cluster;
use super::request::ADDRESSES_ANNOTATION;
use super::status::Status;

/// Returns the Service's external IPs that are in a pool.
/// Leaves out the addresses of nodes, which kube-proxy serves without a load balancer.
fn in_pools(service: &Service, cluster: &Cluster) -> Vec<IpAddr> {
    let listed = service.spec.iter().flat_map(|spec| &spec.external_ips).flatten();
    let needs_sluice = |address: &IpAddr| {
        cluster.pools.iter().any(|pool| pool.holds(*address))
            && !matches!(cluster.taken.get(address), Some(sluice_admit::Owner::Node(_)))
    };
    listed.filter_map(|text| text.parse().ok()).filter(needs_sluice).collect()
}

/// Returns the addresses that a new Service should get. One that has an address keeps it, because clients may use it.
pub fn preferred(service: &Service, cluster: &Cluster) -> Vec<IpAddr> {
    if ingress_addresses(service).is_empty() { in_pools(service, cluster) } else { Vec::new() }
}

/// Reports an address that the Service lists and does not have, unless the Service has another problem.
pub fn report(service: &Service, cluster: &Cluster, status: &mut Status) {
    let Status::Served { addresses, ready } = status else { return };
    let Some(unserved) = in_pools(service, cluster).into_iter().find(|address| !addresses.contains(address))
    else {
        return;
    };
    if ready.as_ref().err().is_none_or(|problem| problem.reason == Reason::Pending) {
        let message = format!(
            "spec.externalIPs: {unserved} is in an address pool, but is not served because the Service has another address: \
             request it with the annotation {ADDRESSES_ANNOTATION}, or remove it"
        );
        *ready = Err(Problem::new(Reason::NotAnnounced, message));
    }
}
