//! Warns of interfaces on which a filter runs, but does less than its user expects. No I/O.

use sluice_plan::{FilterPart, NodePlan};

use crate::error::{Problem, reason};
use crate::outcome::PolicyOutcome;
use crate::select::{LocalInterface, selects};

/// `policies` begins with the plan's filters, in their order.
pub fn add(plan: &NodePlan, all: &[LocalInterface], policies: &mut [PolicyOutcome]) {
    for (filter, policy) in plan.filters.parts.iter().zip(policies) {
        for outcome in &policy.interfaces {
            let Some(interface) = all.iter().find(|one| one.ifindex == outcome.ifindex) else { continue };
            policy.notes.extend(bypassed(filter, interface, all));
        }
    }
}

/// The agent does not move the filter to the ports by itself, because the rules would then also drop the guests' traffic.
fn bypassed(filter: &FilterPart, interface: &LocalInterface, all: &[LocalInterface]) -> Option<Problem> {
    let is_selected =
        |name: &String| all.iter().any(|port| port.name == *name && selects(&filter.interfaces, port));
    (interface.is_bypassed && !interface.physical_ports.iter().all(is_selected)).then(|| {
        let detail = format!(
            "interface {}: the bridge forwards the traffic of its guests unfiltered: to cover them, write interfaces: {{names: [{}]}}",
            interface.name,
            interface.physical_ports.join(", ")
        );
        Problem::new(reason::GUESTS_NOT_COVERED, detail)
    })
}
