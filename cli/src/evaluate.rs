//! Computes a packet's verdict with the interpreter or the eBPF program.

mod balanced;
mod decision;
mod interpreted;
#[cfg_attr(not(feature = "full"), path = "evaluate/no_kernel.rs")]
mod kernel;

use sluice_crds::printable;
use sluice_lint::machine::selects;
use sluice_policy::{Filter, Interfaces};

use crate::args::{Hook, NodeArgs, PolicyFiles};
use crate::policies::{self, Policies};

pub use balanced::Balanced;
pub use decision::{Decision, Line as DecisionLine, WouldDrop};
pub use interpreted::{Explanation, Interpreter};
pub use kernel::Kernel;

/// The name of the simulated node's only interface.
const INTERFACE: &str = "simulated";

/// Reads the policies that apply to the simulated node and interface.
pub fn read_for(files: &PolicyFiles, place: &NodeArgs) -> anyhow::Result<Policies> {
    let mut policies = policies::read(files)?;
    note_outgoing_filters(&policies, place);
    narrow(&mut policies, place);
    note_if_unselected(&policies, place);
    note_connections(&policies);
    Ok(policies)
}

/// Points out the filters that would judge an outgoing packet, unless the user has chosen their hook.
fn note_outgoing_filters(policies: &Policies, place: &NodeArgs) {
    let outgoing = policies.filters.iter().filter(|filter| filter.hook == sluice_policy::Hook::TcEgress);
    let names: Vec<&str> = outgoing.map(|filter| filter.object.name.as_str()).collect();
    if place.hook != Hook::TcEgress && !names.is_empty() {
        eprintln!(
            "note: packets count as incoming: add --hook tc-egress to judge outgoing ones by {}",
            printable(&names.join(", "))
        );
    }
}

/// Points out policies that have no effect here, often because of a mistyped interface name. Call it after [`narrow`].
pub fn note_if_unselected(policies: &Policies, place: &NodeArgs) {
    if policies.filters.is_empty() && policies.balancers.is_empty() {
        match describe_place(place) {
            Some(place) => {
                eprintln!("note: no policy selects {}: only the failsafe applies", printable(&place))
            }
            None => eprintln!(
                "note: the files have no filter or load balancer for this hook: only the failsafe applies"
            ),
        }
        if !policies.protections.is_empty() {
            eprintln!("note: an XdpProtection has no rules until it finds a flood");
        }
    }
}

/// Says which parts of the policies depend on a live node or cluster, and therefore pass less here.
pub fn note_connections(policies: &Policies) {
    let rules = || policies.filters.iter().flat_map(|filter| &filter.rules);
    if rules().any(|rule| rule.action == sluice_policy::Action::Challenge) {
        eprintln!(
            "note: every source counts as having passed its Challenge: a node would first answer a new source's SYN"
        );
    }
    if rules().any(|rule| rule.matches.patterns.connection.is_some()) {
        eprintln!("note: the node's flows are not simulated: connection matches every packet");
    }
    if policies.filters.iter().any(|filter| filter.allow_established) {
        eprintln!("note: the node's connections are not simulated: allowEstablished passes no packets");
    }
    if let Some(field) = policies.filters.iter().find_map(Filter::cluster_field) {
        eprintln!(
            "note: nodes and pods are not known here: {field} passes only the clusterNetworks of --fleet"
        );
    }
}

/// Removes the policies that do not select `place`, and points the others at the simulated interface.
pub fn narrow(policies: &mut Policies, place: &NodeArgs) {
    let labels = place.node_labels.as_ref().map(|labels| labels.iter().cloned().collect());
    let selects_node =
        |nodes: &sluice_policy::NodeSelector| labels.as_ref().is_none_or(|labels| nodes.matches(labels));
    let has_default_route = false;
    let selects_interface = |interfaces: &Interfaces| {
        place.interface.as_ref().is_none_or(|name| selects(interfaces, name, has_default_route))
    };
    policies.filters.retain(|filter| {
        filter.hook == place.hook.into()
            && selects_node(&filter.nodes)
            && selects_interface(&filter.selected_interfaces())
    });
    policies.balancers.retain(|balancer| {
        place.hook == Hook::Xdp && selects_node(&balancer.nodes) && selects_interface(&balancer.interfaces)
    });

    let simulated = Interfaces { names: vec![INTERFACE.to_owned()], ..Interfaces::default() };
    for filter in &mut policies.filters {
        filter.interfaces = simulated.clone();
    }
    for balancer in &mut policies.balancers {
        balancer.interfaces = simulated.clone();
    }
}

fn describe_place(place: &NodeArgs) -> Option<String> {
    let labels = place.node_labels.iter().flatten().map(|(key, value)| format!("{key}={value}"));
    let labels = labels.collect::<Vec<_>>().join(",");
    match (&place.interface, place.node_labels.is_some()) {
        (Some(name), true) => Some(format!("{name} by name or pattern on a node with the labels {labels}")),
        (Some(name), false) => Some(format!("{name} by name or pattern")),
        (None, true) => Some(format!("a node with the labels {labels}")),
        (None, false) => None,
    }
}
