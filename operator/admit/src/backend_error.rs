//! Reasons why the cluster's state makes a valid load balancer's backends unusable.

use std::net::IpAddr;

use sluice_problem::Reason;

use crate::balancer::port_name;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackendError {
    #[error(
        "spec.backends.static[{index}].address: {address} belongs to {owner}, and pods cannot receive tunneled \
         packets: expose them with a Service of type LoadBalancer, or name their Service in spec.backends.service"
    )]
    Pod { index: usize, address: IpAddr, owner: String },
    #[error(
        "spec.backends.service: directory mode has no Services: list the servers in spec.backends.static"
    )]
    DirectoryMode,
    #[error(
        "spec.backends.service.name: Service {service} does not exist: create it, or name another Service of this \
         namespace"
    )]
    NoService { service: String },
    #[error(
        "spec.backends.service: the operator has not read Service {service} and its EndpointSlices yet: if this \
         persists, apply the RBAC rules of this release's chart"
    )]
    Unread { service: String },
    #[error(
        "spec.addresses: {address} is not an address of Service {service}, so kube-proxy would not forward it: use \
         a Service of type LoadBalancer with loadBalancerClass \
         sluice.dev/xdp and check that Service's conditions"
    )]
    Address { address: IpAddr, service: String },
    #[error(
        "spec.ports[{index}]: {} is not a port of Service {service}: add it to the Service's spec.ports, or remove \
         it here",
        port_name(*protocol, *port)
    )]
    Port { index: usize, protocol: u8, port: u16, service: String },
}

impl BackendError {
    /// Returns the reason for the balancer's conditions.
    pub fn reason(&self) -> Reason {
        match self {
            BackendError::Pod { .. } => Reason::PodBackend,
            BackendError::DirectoryMode | BackendError::NoService { .. } | BackendError::Unread { .. } => {
                Reason::ServiceNotFound
            }
            BackendError::Address { .. } | BackendError::Port { .. } => Reason::ServiceMismatch,
        }
    }
}
