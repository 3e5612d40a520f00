//! Finds the interfaces whose incoming flows an outgoing filter with `allowEstablished` needs.

use std::collections::BTreeSet;

use sluice_abi::ESTABLISHED_ENTRY;
use sluice_plan::{Hook, NodePlan};

use super::interface::{LocalInterface, selects};
use crate::load::entries;

/// Returns the positions of the outgoing filters with `allowEstablished`.
pub fn filters_needing_incoming_flows(plan: &NodePlan) -> Vec<usize> {
    let is_outgoing =
        |position: &usize| plan.filters.parts.get(*position).is_some_and(|part| part.hook == Hook::TcEgress);
    let established = entries(plan).filter(|entry| entry.rule == ESTABLISHED_ENTRY);
    established.map(|entry| usize::from(entry.filter)).filter(is_outgoing).collect()
}

/// Returns the indexes of the interfaces that record their incoming flows.
///
/// A request may arrive on another interface than its answer leaves by, so every interface that leads to a network records. The
/// bridges of local containers do not, because a container could forge a request from any address.
pub fn recording_interfaces(plan: &NodePlan, interfaces: &[LocalInterface]) -> BTreeSet<u32> {
    let filters = filters_needing_incoming_flows(plan);
    let is_selected = |interface: &LocalInterface| {
        filters.iter().any(|position| selects(&plan.filters.parts[*position].interfaces, interface))
    };
    if !interfaces.iter().any(is_selected) {
        return BTreeSet::new();
    }
    let records = |interface: &&LocalInterface| {
        interface.default_route || interface.has_subnet || is_selected(interface)
    };
    interfaces.iter().filter(records).map(|interface| interface.ifindex).collect()
}
