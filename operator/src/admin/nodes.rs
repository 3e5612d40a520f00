//! Lists the nodes for the admin API.

use std::sync::Arc;

use sluice_proto::Support;
use sluice_proto::v1::NodeStatus;
use sluice_status::NodeState;
use tonic::{Code, Status};

use super::auth::Principal;
use super::visibility::Visibility;
use super::{open_ports, problems};
use crate::clock::Timestamps;
use crate::fleet_status::FleetStatus;

/// Returns the named node with its open ports and its problems. An empty name lists all nodes, without those details.
pub async fn list(
    fleet_status: &Arc<FleetStatus>,
    principal: &Principal,
    requested_name: &str,
) -> Result<Vec<NodeStatus>, Status> {
    let is_requested = |name: &str| requested_name.is_empty() || name == requested_name;
    let open_ports = open_ports::of_node(fleet_status, principal, requested_name).await?;

    let mut nodes = Vec::new();
    for (name, node) in fleet_status.nodes.iter().filter(|(name, _)| is_requested(name)) {
        nodes.push(NodeStatus { open_ports: open_ports.clone(), ..describe(fleet_status, name, node) });
    }
    for name in fleet_status.without_agent.iter().filter(|name| is_requested(name)) {
        nodes.push(NodeStatus { name: name.clone(), ..NodeStatus::default() });
    }

    if !requested_name.is_empty()
        && let Some(node) = nodes.first_mut()
    {
        let visibility = match Visibility::of(principal, fleet_status).await {
            Ok(visibility) => Some(visibility),
            Err(status) if status.code() == Code::PermissionDenied => None,
            Err(status) => return Err(status),
        };
        problems::add_to_node(node, fleet_status, visibility.as_ref());
    }
    Ok(nodes)
}

fn describe(fleet_status: &FleetStatus, name: &str, node: &NodeState) -> NodeStatus {
    NodeStatus {
        name: name.to_owned(),
        connected: node.connected,
        version: node.version.clone(),
        capabilities: node.capabilities.clone(),
        facts: Some(node.facts.clone()),
        epoch: node.epoch.map(Into::into),
        plan_hash: node.plan.map_or_default(|(hash, _)| hash.short()),
        class: fleet_status.node_class.get(name).cloned().unwrap_or_default(),
        last_seen: Timestamps::now().to_wall(node.last_seen),
        is_outdated: node.support == Support::Outdated,
        program: node.program,
        ..NodeStatus::default()
    }
}
