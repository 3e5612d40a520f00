//! Warns of interfaces on which a filter runs, but does less than its user expects. No I/O.

use std::collections::BTreeSet;

use sluice_abi::EntryAction;
use sluice_plan::{FilterPart, NodePlan};

use crate::bpf::LinkMode;
use crate::error::{Problem, reason};
use crate::load::entries;
use crate::outcome::PolicyOutcome;
use crate::select::{LocalInterface, selects};

/// `policies` begins with the plan's filters, in their order.
pub fn add(plan: &NodePlan, interfaces: &[LocalInterface], policies: &mut [PolicyOutcome]) {
    let challenging = challenging_filters(plan);
    for (position, (filter, policy)) in plan.filters.parts.iter().zip(policies).enumerate() {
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
        }
    }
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
    Some(Problem::new(reason::GUESTS_NOT_COVERED, detail))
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
    Some(Problem::new(reason::VLAN_TAGS_STRIPPED, detail))
}
