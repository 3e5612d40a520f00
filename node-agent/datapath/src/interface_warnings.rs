//! Warns of interfaces on which a filter runs, but does less than its user expects. No I/O.

use std::collections::BTreeSet;

use sluice_abi::EntryAction;
use sluice_plan::{FilterPart, NodePlan};
use sluice_problem::{Problem, Reason};

use crate::bpf::LinkMode;
use crate::load::entries;
use crate::outcome::PolicyOutcome;
use crate::select::{LocalInterface, has_optional_xdp_parts, selects};

/// `policies` begins with the plan's filters, in their order.
pub fn add(plan: &NodePlan, interfaces: &[LocalInterface], policies: &mut [PolicyOutcome]) {
    let challenging = challenging_filters(plan);
    for (position, (filter, policy)) in plan.filters.parts.iter().zip(policies).enumerate() {
        policy.notes.extend(left_out(filter, interfaces));
        for outcome in &policy.interfaces {
            let Some(interface) = interfaces.iter().find(|interface| interface.ifindex == outcome.ifindex)
            else {
                continue;
            };
            policy.notes.extend(bypassed(filter, interface, interfaces));
            let is_native =
                outcome.attachment.as_ref().is_some_and(|attachment| attachment.mode == LinkMode::Native);
            if is_native && challenging.contains(&position) {
                policy.notes.extend(withheld_challenges(interface));
            }
            // The peers of a VPN are known, so only an uplink misses challenges and bans.
            if interface.without_ethernet && interface.default_route && has_optional_xdp_parts(plan, position)
            {
                policy.notes.push(without_optional_parts(interface));
            }
        }
    }
}

/// Warns of the outward interfaces on which the kernel can run no filter.
fn left_out(filter: &FilterPart, interfaces: &[LocalInterface]) -> Option<Problem> {
    if !filter.interfaces.outward {
        return None;
    }
    let open =
        interfaces.iter().filter(|interface| interface.is_outward && !selects(&filter.interfaces, interface));
    let names: Vec<&str> = open.map(|interface| interface.name.as_str()).collect();
    if names.is_empty() {
        return None;
    }
    let detail = format!(
        "the VPN or tunnel devices {} are not filtered, because that needs Linux 6.6: upgrade the kernel, or name the other \
         interfaces in spec.interfaces",
        names.join(", ")
    );
    Some(Problem::new(Reason::NoEthernet, detail))
}

fn without_optional_parts(interface: &LocalInterface) -> Problem {
    let detail = format!(
        "interface {} has no Ethernet header, so the filter runs there without Challenge and banFor",
        interface.name
    );
    Problem::new(Reason::NoEthernet, detail)
}

/// Warns of a Linux bridge with guests, or of an Open vSwitch bridge whose NIC the filter does not select.
fn bypassed(filter: &FilterPart, interface: &LocalInterface, all: &[LocalInterface]) -> Option<Problem> {
    if !interface.is_bypassed {
        return None;
    }
    let is_selected =
        |name: &String| all.iter().any(|port| port.name == *name && selects(&filter.interfaces, port));
    let fix = match &interface.physical_ports[..] {
        [] if interface.default_route && filter.interfaces.default_route => {
            "the kernel shows no NIC below it; to filter only the node, select it by name".to_owned()
        }
        ports if ports.iter().all(is_selected) => return None,
        ports => format!("to cover them, write interfaces: {{names: [{}]}}", ports.join(", ")),
    };
    let detail = format!(
        "interface {}: the bridge forwards the traffic of its guests unfiltered: {fix}",
        interface.name
    );
    Some(Problem::new(Reason::GuestsNotCovered, detail))
}

/// Returns the positions of the protections, and of the filters with a Challenge rule.
pub fn challenging_filters(plan: &NodePlan) -> BTreeSet<usize> {
    let rules = entries(plan).filter(|entry| entry.action == EntryAction::Challenge as u8);
    let protections =
        (0..plan.filters.parts.len()).filter(|position| plan.filters.parts[*position].is_sampled());
    rules.map(|entry| entry.filter.into()).chain(protections).collect()
}

fn withheld_challenges(interface: &LocalInterface) -> Option<Problem> {
    if !interface.loses_vlan_tags {
        return None;
    }
    let fix = interface.vlan_stripping_fix.as_ref()?;
    let detail = format!(
        "interface {} sends no challenges, because they would lose their VLAN tag; challenged clients wait a second: {fix}",
        interface.name
    );
    Some(Problem::new(Reason::VlanTagsStripped, detail))
}
