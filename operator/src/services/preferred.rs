//! Finds the addresses that a Service should get although it does not request them.
//!
//! Unlike a requested address, a preferred one that is unavailable does not keep the Service from getting another.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use sluice_crds::XdpLoadBalancer;
use sluice_index::{generated_name, ingress_addresses};

use super::cluster::addresses_of;
use super::request::{Family, Request, families};

/// Returns at most one address of each family: the requested one, or else the first preferred one. Returns `None` for an invalid
/// Service.
pub fn wanted(service: &Service, preferred: impl IntoIterator<Item = IpAddr>) -> Option<Vec<IpAddr>> {
    let mut addresses = Request::of(service).ok()?.addresses;
    for address in preferred {
        let family = Family::of(address);
        if families(service).contains(&family) && addresses.iter().all(|other| Family::of(*other) != family) {
            addresses.push(address);
        }
    }
    Some(addresses)
}

/// Returns the addresses in the restored copies of a Service's balancer.
pub fn restored(copies: &[&XdpLoadBalancer]) -> Vec<IpAddr> {
    copies.iter().flat_map(|copy| addresses_of(copy)).collect()
}

/// Whether the restored copies can be deleted, because the Service's status has their addresses. A copy must also go if it has
/// the name that the new balancer needs.
pub fn is_restore_done(service: &Service, copies: &[&XdpLoadBalancer]) -> bool {
    let name = generated_name(&service.name_any(), &service.uid().unwrap_or_default());
    if copies.iter().any(|copy| copy.name_any() == name) {
        return true;
    }
    let Some(addresses) = wanted(service, restored(copies)) else { return false };
    let published = ingress_addresses(service);
    addresses.iter().all(|address| published.contains(address))
}
