//! Fits a Service's ports into the entries of its XdpLoadBalancer, because Kubernetes has no port ranges.
//!
//! Each entry has its own ring, drains, counters and capacity, which are found by its first port. Merging or splitting entries
//! can therefore move connections. Ports are merged only if the Service would otherwise be rejected, and a range stays a range.

use std::collections::BTreeSet;

use sluice_crds::{MAX_PORTS, ServicePort, ServiceProtocol};
use sluice_problem::Problem;

use super::status::invalid;

type PortSet = BTreeSet<(ServiceProtocol, u16)>;

/// The single ports of a Service, in its order. They fit into a load balancer once consecutive ones are merged.
pub struct Ports(Vec<ServicePort>);

impl Ports {
    pub fn new(listed: Vec<ServicePort>) -> Result<Ports, Problem> {
        let ports = Ports(listed);
        let count = ports.merged(&PortSet::new()).len();
        if count > MAX_PORTS {
            return Err(invalid(format!(
                "spec.ports: has {count} separate ports or ranges of consecutive ports, and the limit is {MAX_PORTS}: move some \
                 to a Service with another address"
            )));
        }
        Ok(ports)
    }

    pub fn overlaps(&self, other: &Ports) -> bool {
        !first_ports(&self.0).is_disjoint(&first_ports(&other.0))
    }

    /// Returns the entries that are closest to the `existing` ones, and number at most `room`. If none fit, returns the fewest.
    pub fn entries(&self, existing: &[ServicePort], room: usize) -> Vec<ServicePort> {
        if self.0.len() <= room && !has_range(existing) {
            return self.0.clone();
        }
        let extended = self.merged(&first_ports(existing));
        if extended.len() <= room {
            return extended;
        }
        self.merged(&PortSet::new())
    }

    /// Appends each port to the entry of the port below it, unless it is in `boundaries`. A range has its first port's name.
    fn merged(&self, boundaries: &PortSet) -> Vec<ServicePort> {
        let listed = first_ports(&self.0);
        let continues_range = |protocol, port: u16| {
            port > 0
                && listed.contains(&(protocol, port))
                && listed.contains(&(protocol, port - 1))
                && !boundaries.contains(&(protocol, port))
        };
        let mut entries = Vec::new();
        for first in self.0.iter().filter(|entry| !continues_range(entry.protocol, entry.port)) {
            let above = (first.port..=u16::MAX).skip(1);
            let end_port = above.take_while(|port| continues_range(first.protocol, *port)).last();
            entries.push(ServicePort { end_port, ..first.clone() });
        }
        entries
    }
}

pub fn has_range(entries: &[ServicePort]) -> bool {
    entries.iter().any(|entry| entry.end_port.is_some())
}

fn first_ports(entries: &[ServicePort]) -> PortSet {
    entries.iter().map(|entry| (entry.protocol, entry.port)).collect()
}
