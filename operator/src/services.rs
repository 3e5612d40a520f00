//! The Service controller, which gives each Service of type LoadBalancer an address and an XdpLoadBalancer.
//!
//! It runs on the leader and stores nothing of its own: the Services' statuses and the generated balancers record the allocations.
//! `decide` is a pure function from the cluster's state to the wanted state, and `writer` sends the difference to the API server.

mod allocate;
mod backoff;
mod decide;
mod ledger;
mod request;
mod status;
#[cfg(test)]
mod tests;
mod writer;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::pending;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Service;
use kube::{Client, ResourceExt};
use sluice_admit::{Taken, interface_selector, label_selector, pools_of};
use sluice_crds::XdpLoadBalancer;
use sluice_index::{Desired, ServiceKey};
use sluice_plan::Fleet;
use sluice_policy::{AddressPool, Balancer};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::args::ServiceArgs;
use crate::fleet_status::FleetStatus;
use ledger::addresses_of;
use writer::Writer;

/// The pause after each pass, which combines a burst of changes into one pass.
const PAUSE: Duration = Duration::from_millis(50);
/// The controller shares a thread with the reconciler, so it also pauses for this multiple of the time that its decisions took.
const PAUSE_FACTOR: u32 = 8;

#[derive(Clone)]
pub struct ServiceController {
    pub client: Client,
    pub settings: ServiceArgs,
}

/// The addresses of the last pass, by Service uid. They stay reserved while the watches have not shown the writes yet.
type Assigned = BTreeMap<String, Vec<IpAddr>>;

/// The input of one pass.
struct Cluster<'a> {
    settings: &'a ServiceArgs,
    services: &'a BTreeMap<ServiceKey, Arc<Service>>,
    balancers: Vec<&'a XdpLoadBalancer>,
    /// The versions that nodes run. They differ from `balancers` after a rejected edit or an unconfirmed mass deletion.
    enforced: &'a [Arc<Balancer>],
    pools: &'a [AddressPool],
    /// The addresses in the pools that belong to nodes, control endpoints, pods or Services.
    taken: Taken,
}

impl ServiceController {
    /// Runs until it is dropped. `desired` must have been relisted since this replica became leader.
    pub async fn run(
        self,
        mut desired: watch::Receiver<Arc<Desired>>,
        mut fleet_status: watch::Receiver<Arc<FleetStatus>>,
    ) -> Infallible {
        let (writer, mut assigned) = (Writer::new(self.client), Assigned::new());
        loop {
            let (state, fleet) = (desired.borrow_and_update().clone(), fleet_status.borrow().clone());
            let (mut retry_at, mut next_pass) = (None, Instant::now());
            if let Some(cluster) = Cluster::read(&self.settings, &state, &fleet) {
                let decisions = decide::decide(&cluster, &assigned);
                let reserved = decisions.services.iter();
                assigned = reserved
                    .map(|one| (one.service.uid().unwrap_or_default(), one.reserved.clone()))
                    .collect();
                next_pass += next_pass.elapsed() * PAUSE_FACTOR;
                retry_at = writer.write(decisions).await;
            }
            sleep_until(next_pass.max(Instant::now() + PAUSE)).await;
            let is_other = |new: &Arc<FleetStatus>| {
                new.is_leader != fleet.is_leader
                    || new.balancers != fleet.balancers
                    || (new.pools_version, &new.pools) != (fleet.pools_version, &fleet.pools)
            };
            tokio::select! {
                Ok(()) = desired.changed() => {}
                true = async { fleet_status.wait_for(is_other).await.is_ok() } => {}
                () = sleep_until(retry_at.unwrap_or_else(Instant::now)), if retry_at.is_some() => {}
                else => pending().await,
            }
        }
    }
}

impl<'a> Cluster<'a> {
    /// Returns `None` until the Services and the balancers are known, and while the pools are older than `desired`.
    fn read(settings: &'a ServiceArgs, desired: &'a Desired, status: &'a FleetStatus) -> Option<Cluster<'a>> {
        let is_complete = desired.synced
            && !desired.partial
            && status.is_leader
            && status.pools_version == desired.pools_version();
        let fleet = desired.fleet.as_ref().filter(|_| is_complete)?;
        Some(Cluster {
            settings,
            services: desired.service_objects.as_ref()?,
            balancers: desired.objects.values().filter_map(|object| object.balancer()).collect(),
            enforced: &status.balancers,
            pools: &status.pools,
            taken: taken(fleet, desired, status),
        })
    }

    /// Sets the nodes and interfaces of a generated balancer. The pool of its first address has precedence.
    fn place(&self, balancer: &mut XdpLoadBalancer) {
        let (namespace, addresses) = (balancer.namespace().unwrap_or_default(), addresses_of(balancer));
        let pools = || {
            addresses.iter().flat_map(|vip| pools_of(self.pools, &namespace).filter(|pool| pool.holds(*vip)))
        };
        let (nodes, interfaces) =
            (pools().find_map(|pool| pool.nodes.as_ref()), pools().find_map(|pool| pool.interfaces.as_ref()));
        balancer.spec.node_selector =
            nodes.map_or_else(|| Some(self.settings.node_selector()), label_selector);
        balancer.spec.interfaces = interfaces.map_or_else(|| self.settings.interfaces(), interface_selector);
    }
}

fn taken(fleet: &Fleet, desired: &Desired, status: &FleetStatus) -> Taken {
    let mut taken = Taken::new();
    let mut add = |address: IpAddr, kind: &str, name: &str| {
        if status.pools.iter().any(|pool| pool.holds(address)) {
            taken.insert(address, format!("{kind}{name}"));
        }
    };
    for (address, owner) in desired.pods.iter().chain(&desired.services).flatten() {
        add(*address, "", owner);
    }
    for endpoint in &fleet.failsafe.control_endpoints {
        add(endpoint.address, "control endpoint ", &endpoint.port.to_string());
    }
    for (name, node) in desired.nodes.iter().flatten() {
        node.addresses.iter().for_each(|address| add(*address, "node ", name));
    }
    for (name, node) in &status.nodes {
        let reported = node.facts.addresses.iter().filter_map(|text| text.parse().ok());
        reported.for_each(|address| add(address, "node ", name));
    }
    taken
}
