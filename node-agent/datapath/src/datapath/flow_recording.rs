//! Finds the policies that read the flow table, and the interfaces by which the node sends their flows.

use std::collections::BTreeSet;

use sluice_abi::{ESTABLISHED_ENTRY, Entry, EntryAction, entry_flags};
use sluice_plan::{FilterPart, NodePlan};

use super::interfaces::interface_exists;
use crate::balancer::Site;
use crate::load::{ban_rules, entries};
use crate::select::LocalInterface;

/// Whether a load balancer may ask this node about its flows. Any node's kube-proxy can take those of a Service.
pub(super) fn has_balanced_flows(plan: &NodePlan, site: &Site) -> bool {
    plan.balancers.parts.iter().any(|part| {
        let is_backend = part.targets.iter().any(|target| site.addresses.contains(&target.backend));
        !part.service.without_tunnel && (part.settings.is_service || is_backend)
    })
}

/// Returns the Ethernet interfaces that need the recorder. Answers may leave by another interface than the request came in on, so all that
/// lead to a network need it once one is selected.
pub(super) fn answering_interfaces(
    interfaces: &[LocalInterface],
    is_selected: impl Fn(&LocalInterface) -> bool,
) -> Vec<&LocalInterface> {
    let is_any_selected = interfaces.iter().any(&is_selected);
    let is_wanted = |interface: &&LocalInterface| {
        let may_answer =
            is_any_selected && (interface.default_route || interface.has_subnet || is_selected(interface));
        may_answer
            && !interface.without_ethernet
            && !interface.is_loopback()
            && interface_exists(interface.ifindex)
    };
    interfaces.iter().filter(is_wanted).collect()
}

/// Whether a backend's answers may leave by the interface.
pub(super) fn may_answer_clients(interface: &LocalInterface) -> bool {
    interface.default_route || interface.has_subnet || !interface.backend_addresses.is_empty()
}

pub(super) fn parts_reading_flows(plan: &NodePlan) -> Vec<&FilterPart> {
    parts_with(plan, matches_flows).into_iter().chain(ban_rules::all(plan).map(|rule| rule.filter)).collect()
}

/// Whether the entry matches on `connection` or stands for `allowEstablished`.
pub(super) fn matches_flows(entry: &Entry) -> bool {
    matches_connection(entry) || entry.rule == ESTABLISHED_ENTRY
}

pub(super) fn matches_connection(entry: &Entry) -> bool {
    entry.flags & entry_flags::CONNECTION != 0
}

pub(super) fn is_challenge(entry: &Entry) -> bool {
    entry.action == EntryAction::Challenge as u8
}

/// Returns the filters that have such an entry.
pub(super) fn parts_with(plan: &NodePlan, is_wanted: fn(&Entry) -> bool) -> Vec<&FilterPart> {
    let positions: BTreeSet<usize> =
        entries(plan).filter(is_wanted).map(|entry| entry.filter.into()).collect();
    positions.into_iter().filter_map(|position| plan.filters.parts.get(position)).collect()
}
