//! Names the Service or load balancer at the target of each record.

use std::collections::BTreeSet;
use std::sync::Arc;

use ipnet::IpNet;
use sluice_policy::{Balancer, short_list};

use super::Ledger;
use crate::detect::Vector;

/// The number of Services that a record names.
const MAX_NAMED: usize = 2;

impl Ledger {
    /// Names the Service in each active record that has none yet.
    pub fn name_services(&mut self, balancers: &[Arc<Balancer>]) {
        for position in self.active_positions(|record| record.service.is_none()) {
            let record = &self.records[position];
            if let Some(service) = services_at(record.target, &record.vectors, balancers) {
                self.edit(position).service = Some(service);
            }
        }
    }
}

/// Services may share an address. A flood belongs to those whose port it hits, or else to all of them.
fn services_at(target: IpNet, vectors: &[Vector], balancers: &[Arc<Balancer>]) -> Option<String> {
    let mut hit = Vec::from_iter(balancers.iter().filter(|balancer| has_address_in(balancer, target)));
    if hit.iter().any(|balancer| serves_any(balancer, target, vectors)) {
        hit.retain(|balancer| serves_any(balancer, target, vectors));
    }
    let names = BTreeSet::from_iter(hit.into_iter().map(|balancer| name_of(balancer)));
    (!names.is_empty()).then(|| short_list(names, MAX_NAMED, ", "))
}

fn name_of(balancer: &Balancer) -> String {
    let namespace = &balancer.object.namespace;
    match &balancer.options.service {
        Some(service) => format!("Service {namespace}/{service}"),
        None => format!("XdpLoadBalancer {namespace}/{}", balancer.object.name),
    }
}

fn has_address_in(balancer: &Balancer, target: IpNet) -> bool {
    balancer.addresses.iter().any(|address| target.contains(address))
}

/// Whether the load balancer has the port of one of the vectors at the target.
pub(super) fn serves_any(balancer: &Balancer, target: IpNet, vectors: &[Vector]) -> bool {
    let is_served = |vector: &Vector| {
        let Some(port) = vector.port else { return false };
        balancer.ports.iter().any(|own| own.protocol == vector.kind.protocol() && own.range().contains(&port))
    };
    has_address_in(balancer, target) && vectors.iter().any(is_served)
}
