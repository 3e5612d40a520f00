//! Answers which ports of a node are open, and to whom.

use std::net::IpAddr;
use std::sync::Arc;

use sluice_crds::Kind;
use sluice_lint::Direction;
use sluice_lint::machine::{Interface, Machine, Opening, PortContext};
use sluice_policy::CLUSTER;
use sluice_proto::v1::{InterfacePorts, OpenPorts, OutgoingPorts};
use tonic::Status;

use super::auth::Principal;
use crate::fleet_status::FleetStatus;

/// The answer about an address describes this many different nodes.
const MAX_NODES: usize = 8;

/// Returns the open ports of each outward interface. Returns nothing for an unknown node, or if the caller may not see the rules.
pub async fn of_node(
    status: &Arc<FleetStatus>,
    principal: &Principal,
    name: &str,
) -> Result<Vec<InterfacePorts>, Status> {
    for kind in [Kind::XdpFilter, Kind::XdpAddressSet] {
        if !status.nodes.contains_key(name) || !principal.may("list", kind, None).await? {
            return Ok(Vec::new());
        }
    }

    let status = status.clone();
    let name = name.to_owned();
    let evaluate =
        move || status.machine(&name).map_or_default(|machine| of_machine(&status, &machine, None));
    tokio::task::spawn_blocking(evaluate).await.map_err(|error| Status::internal(error.to_string()))
}

/// Returns the ports that `source` can reach, for one node of each layout.
pub fn of_source(status: &FleetStatus, source: IpAddr) -> Vec<InterfacePorts> {
    status
        .distinct_machines()
        .take(MAX_NODES)
        .flat_map(|machine| of_machine(status, &machine, Some(source)))
        .collect()
}

fn of_machine(status: &FleetStatus, machine: &Machine, source: Option<IpAddr>) -> Vec<InterfacePorts> {
    let facts = &status.addresses;
    let sets = facts.contents.iter().map(|(name, contents)| (name.as_str(), &*contents.addresses));
    let mut fleet = facts.fleet.clone();
    if let Some(ports) = facts.node_failsafe_ports.get(machine.name) {
        fleet.failsafe.ports.clone_from(ports);
    }
    let context =
        PortContext { fleet: &fleet, sets: sets.chain([(CLUSTER, &facts.cluster)]).collect(), source };
    let is_confirmed = is_confirmed(status, machine);
    let describe = |interface: &Interface| {
        let mut ports = InterfacePorts {
            node: machine.name.to_owned(),
            interface: interface.name.clone(),
            ..InterfacePorts::default()
        };
        let openings = |direction| {
            let openings = machine.open_ports(interface, direction, &context)?;
            Some(Vec::from_iter(openings.into_iter().map(message)))
        };
        if !is_confirmed {
            ports.unknown = "the node has not confirmed the current policies".to_owned();
            return ports;
        }
        match openings(Direction::Incoming) {
            Some(open) => ports.open = open,
            None => ports.unknown = "the interface has too many rules for a summary".to_owned(),
        }
        if machine.is_filtered(interface, Direction::Outgoing) {
            ports.outgoing = openings(Direction::Outgoing).map(|open| OutgoingPorts { open });
        }
        ports
    };
    machine.outward().map(describe).collect()
}

/// Whether the node runs the versions of the filters and sets that the summary uses.
fn is_confirmed(status: &FleetStatus, machine: &Machine) -> bool {
    let Some(node) = status.nodes.get(machine.name).filter(|node| node.connected) else { return false };
    let has_set = |name: &String| {
        node.sets.get(name).and_then(|set| set.programmed)
            == status.addresses.contents.get(name).map(|set| set.hash())
    };
    if node.plan.map(|(hash, _)| hash) != status.expected_plan(machine.name) {
        return false;
    }

    let positions = machine.interfaces.iter().flat_map(|interface| &interface.filters);
    positions.map(|position| machine.filters[*position]).all(|filter| {
        let generation = node.policies.get(&filter.object.uid).map(|verdict| verdict.generation);
        generation == Some(filter.object.generation) && filter.sets().all(has_set)
    })
}

fn message(opening: Opening) -> OpenPorts {
    let range = |(first, last): &(u16, u16)| {
        if first == last { first.to_string() } else { format!("{first}-{last}") }
    };
    OpenPorts {
        protocols: opening.protocols.iter().map(ToString::to_string).collect(),
        ports: opening.ports.iter().map(range).collect(),
        families: opening.families.iter().map(|family| family.name().to_owned()).collect(),
        from: opening.from,
        conditional: opening.is_conditional,
    }
}
