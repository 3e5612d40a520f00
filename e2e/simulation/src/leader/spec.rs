//! Models the load balancer that the operator's index derives from the Kubernetes objects.

use std::time::Duration;

use sluice_balance::rings::Placement;
use sluice_plan::protocol::{TCP, UDP};
use sluice_policy::{Backend, Balancer, BalancerOptions, HealthCheck, ObjectRef, Probe, VipPort};

use crate::faults::Faults;
use crate::history::{Backends, Event, Routing, Setup};
use crate::network::{UID, VIP, address};

/// A Service with the policy Cluster uses at least this many nodes.
const CLUSTER_NODES: usize = 8;
/// Few slots make the connections share them.
const SLOTS: u32 = 64;

/// Like the index, it uses pods that are not ready only if there is no other. `previous` are the backends of the last plan.
fn backends(faults: &Faults, previous: &[Backend]) -> Vec<Backend> {
    let counts_all = !faults.setup.is_service() || faults.ready_pods().next().is_none();
    let weight = |host| {
        if counts_all || faults.ready_pods().any(|pod| pod.host == host) { faults.weight(host) } else { 0 }
    };
    let mut hosts = Vec::from_iter(faults.pods.iter().map(|pod| pod.host));
    if faults.setup.backends == Backends::Cluster {
        if hosts.is_empty() {
            return previous.to_vec();
        }
        hosts = (0..faults.setup.nodes).collect();
        hosts.sort_by_key(|host| (weight(*host) == 0, faults.has(Event::Cordon(*host))));
        hosts.truncate(CLUSTER_NODES.max(faults.ready_pods().count().next_power_of_two()));
        hosts.sort_unstable();
    } else if !faults.terminating.is_empty() {
        hosts.extend(faults.terminating.iter().map(|pod| pod.host));
        hosts.sort_unstable();
    }
    hosts.into_iter().map(|host| Backend { address: address(host), weight: weight(host) }).collect()
}

pub fn placement(balancer: &Balancer, setup: &Setup) -> Placement {
    Placement::of(balancer, setup.backends == Backends::Cluster, setup.routing != Routing::Arp)
}

pub fn balancer(faults: &Faults, previous: &[Backend]) -> Balancer {
    let (is_service, second) = (faults.setup.is_service(), Duration::from_secs(1));
    let protocols: &[u8] = if faults.setup.has_udp_port { &[TCP, UDP] } else { &[TCP] };
    Balancer {
        object: ObjectRef { uid: UID.to_owned(), ..ObjectRef::default() },
        created: 0,
        nodes: Default::default(),
        interfaces: Default::default(),
        addresses: vec![VIP],
        ports: protocols
            .iter()
            .map(|&protocol| VipPort { name: String::new(), protocol, port: 80, end_port: None })
            .collect(),
        backends: backends(faults, previous),
        slots: SLOTS,
        health_check: (!is_service).then_some(HealthCheck {
            port: 80,
            interval: 2 * second,
            timeout: second,
            rise: 2,
            fall: 3,
            probe: Probe::Tcp,
        }),
        options: BalancerOptions {
            service: is_service.then(|| UID.to_owned()),
            client_affinity: faults.setup.has_affinity,
            ..BalancerOptions::default()
        },
    }
}
