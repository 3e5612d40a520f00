//! Models the load balancer that the operator's index derives from the Kubernetes objects.

use std::time::Duration;

use sluice_plan::protocol::TCP;
use sluice_policy::{Backend, Balancer, BalancerOptions, HealthCheck, ObjectRef, Probe, VipPort};

use crate::faults::Faults;
use crate::history::{Backends, Event};
use crate::network::{UID, VIP, address};

/// A Service with the policy Cluster uses this many nodes, and prefers those that are not cordoned.
const CLUSTER_NODES: usize = 8;
/// Few slots make the connections share them.
const SLOTS: u32 = 64;

pub fn balancer(faults: &Faults) -> Balancer {
    let mut hosts: Vec<_> = (0..faults.setup.hosts()).filter(|host| faults.weight(*host) > 0).collect();
    if faults.setup.backends == Backends::Cluster {
        hosts.sort_by_key(|host| faults.has(Event::Cordon(*host)));
        hosts.truncate(CLUSTER_NODES);
        hosts.sort_unstable();
    }
    let (is_service, second) = (faults.setup.is_service(), Duration::from_secs(1));
    Balancer {
        object: ObjectRef { uid: UID.to_owned(), ..ObjectRef::default() },
        created: 0,
        nodes: Default::default(),
        interfaces: Default::default(),
        addresses: vec![VIP],
        ports: vec![VipPort { name: String::new(), protocol: TCP, port: 80, end_port: None }],
        backends: hosts
            .into_iter()
            .map(|host| Backend { address: address(host), weight: faults.weight(host) })
            .collect(),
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
            ..BalancerOptions::default()
        },
    }
}
