//! The plan and the interfaces that a sync works from.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use sluice_datapath::{InterfaceOutcome, LocalInterface, selects};
use sluice_netdev::Facts;
use sluice_plan::steering::Steering;
use sluice_plan::{FilterPart, NodePlan};

use crate::host::interfaces::LOOPBACK_INDEX;

pub struct Node<'a> {
    pub plan: &'a NodePlan,
    pub facts: &'a Facts,
    pub interfaces: &'a [LocalInterface],
    /// Where programs run, and in which mode.
    pub attached: &'a [InterfaceOutcome],
    pub addresses: &'a BTreeSet<IpAddr>,
    pub operators: &'a [SocketAddr],
}

impl<'a> Node<'a> {
    pub fn steering(&self) -> &'a Steering {
        &self.plan.filters.tables.steering
    }

    /// Returns the filter at this position in the plan. The data plane has validated the positions.
    pub fn filter(&self, position: u16) -> &'a FilterPart {
        &self.plan.filters.parts[usize::from(position)]
    }

    pub fn selects(&self, filter: u16, interface: &LocalInterface) -> bool {
        // The data plane never attaches to the loopback interface either.
        interface.ifindex != LOOPBACK_INDEX && selects(&self.filter(filter).interfaces, interface)
    }

    /// Returns the items whose filter selects the interface.
    pub fn items_on<T>(&self, interface: &LocalInterface, items: &'a [(u16, T)]) -> Vec<&'a (u16, T)> {
        items.iter().filter(|(filter, _)| self.selects(*filter, interface)).collect()
    }
}
