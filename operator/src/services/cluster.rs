//! The Service controller's view of the cluster.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use sluice_admit::{Owner, Taken, interface_selector, label_selector, pools_of};
use sluice_crds::{ForwardingMode, XdpLoadBalancer};
use sluice_index::{Desired, NodeObject, ServiceKey};
use sluice_plan::Fleet;
use sluice_policy::{AddressPool, Balancer, Protection};

use super::former::FormerAddresses;
use crate::args::ServiceArgs;
use crate::fleet_status::FleetStatus;

/// The addresses of the last pass, by Service uid. They stay reserved while the watches have not shown the writes yet.
pub type Assigned = BTreeMap<String, Vec<IpAddr>>;

/// The input of one pass.
pub struct Cluster<'a> {
    pub settings: &'a ServiceArgs,
    pub services: &'a BTreeMap<ServiceKey, Arc<Service>>,
    pub balancers: Vec<&'a XdpLoadBalancer>,
    /// The versions that nodes run. They differ from `balancers` after a rejected edit or an unconfirmed mass deletion.
    pub enforced: &'a [Arc<Balancer>],
    pub pools: &'a [AddressPool],
    /// The addresses in the pools that belong to nodes, control endpoints, pods or Services.
    pub taken: Taken,
    pub former: FormerAddresses,
    /// Empty while automatic dropping is paused.
    pub protections: Vec<&'a Protection>,
    pub nodes: Option<&'a BTreeMap<String, NodeObject>>,
}

impl<'a> Cluster<'a> {
    /// Returns `None` until the Services and the balancers are known, and while the pools are older than `desired`.
    pub fn read(
        settings: &'a ServiceArgs,
        desired: &'a Desired,
        status: &'a FleetStatus,
    ) -> Option<Cluster<'a>> {
        let is_complete = desired.synced
            && !desired.partial
            && status.is_leader
            && status.pools_version == desired.pools_version();
        if !is_complete {
            return None;
        }
        let fleet = desired.fleet.as_ref()?;
        Some(Cluster {
            settings,
            services: desired.service_objects.as_ref()?,
            balancers: desired.objects.values().filter_map(|object| object.balancer()).collect(),
            enforced: &status.balancers,
            pools: &status.pools,
            nodes: desired.nodes.as_ref(),
            taken: taken(fleet, desired, status),
            former: FormerAddresses::read(status),
            protections: if status.is_paused { Vec::new() } else { status.protections.values().collect() },
        })
    }

    /// Returns the nodes that are backends of a Service, with their names.
    pub fn backend_nodes(&self, service: &ServiceKey) -> Vec<(&String, &NodeObject)> {
        let balancers = self.enforced.iter().filter(|balancer| {
            balancer.object.namespace == service.namespace
                && balancer.options.service.as_ref() == Some(&service.name)
        });
        let backends: Vec<IpAddr> =
            balancers.flat_map(|balancer| &balancer.backends).map(|backend| backend.address).collect();
        let nodes = self.nodes.into_iter().flatten();
        nodes
            .filter(|(_, node)| node.internal_address.is_some_and(|address| backends.contains(&address)))
            .collect()
    }

    /// A provider that moves an address by API usually drops the packets that other machines send from it, so a tunnel is no use.
    pub fn default_forwarding(&self, addresses: &[IpAddr]) -> ForwardingMode {
        if addresses.iter().any(|address| AddressPool::webhook_of(self.pools, *address).is_some()) {
            return ForwardingMode::None;
        }
        self.settings.service_forwarding.unwrap_or_default()
    }

    /// Sets the nodes and interfaces of a generated balancer. The pool of its first address has precedence.
    pub fn place(&self, balancer: &mut XdpLoadBalancer) {
        let namespace = balancer.namespace().unwrap_or_default();
        let addresses = addresses_of(balancer);
        let pools = || {
            addresses.iter().flat_map(|vip| pools_of(self.pools, &namespace).filter(|pool| pool.holds(*vip)))
        };
        let nodes = pools().find_map(|pool| pool.nodes.as_ref());
        let interfaces = pools().find_map(|pool| pool.interfaces.as_ref());
        balancer.spec.node_selector =
            nodes.map_or_else(|| Some(self.settings.node_selector()), label_selector);
        balancer.spec.interfaces = interfaces.map_or_else(|| self.settings.interfaces(), interface_selector);
    }
}

/// Returns the owners of the pool addresses that pods, Services, control endpoints and nodes use.
fn taken(fleet: &Fleet, desired: &Desired, status: &FleetStatus) -> Taken {
    let pods = desired.pods.iter().flatten().map(|(address, pod)| (*address, Owner::Other(pod.clone())));
    let services = desired.services.iter().flatten().map(|(address, owner)| (*address, owner.clone()));
    let control = fleet
        .failsafe
        .control_endpoints
        .iter()
        .map(|endpoint| (endpoint.address, Owner::Other(format!("control endpoint {}", endpoint.port))));

    let listed = desired
        .nodes
        .iter()
        .flatten()
        .flat_map(|(name, node)| node.addresses.iter().map(move |address| (*address, name)));
    let reported = status.nodes.iter().flat_map(|(name, node)| {
        node.facts.addresses.iter().filter_map(move |text| Some((text.parse().ok()?, name)))
    });
    let nodes = listed.chain(reported).map(|(address, name)| (address, Owner::Node(name.clone())));

    let all = pods.chain(services).chain(control).chain(nodes);
    all.filter(|(address, _)| status.pools.iter().any(|pool| pool.holds(*address))).collect()
}

pub fn addresses_of(balancer: &XdpLoadBalancer) -> Vec<IpAddr> {
    balancer.spec.addresses.iter().filter_map(|text| text.as_str().parse().ok()).collect()
}
