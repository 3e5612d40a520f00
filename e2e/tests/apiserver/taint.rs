//! Tests the taint on a node that is waiting for its agent.

use serde_json::Value;
use sluice_testkit::process::eventually;

use super::agent::Agent;
use super::server::{Operator, Server};
use super::{AUDIENCE, PATIENCE};

/// The cluster tests use the default key.
pub const KEY: &str = "startup-taint.cluster-autoscaler.kubernetes.io/sluice";
const LOST: &str = "node.kubernetes.io/unreachable:NoSchedule";

fn taints(server: &Server) -> Vec<String> {
    keys(&server.cluster.object("node", "node-b").unwrap()).map(str::to_owned).collect()
}

/// Returns the keys of a node's taints.
pub fn keys(node: &Value) -> impl Iterator<Item = &str> {
    let taints = node["spec"]["taints"].as_array().into_iter().flatten();
    taints.map(|taint| taint["key"].as_str().unwrap_or_default())
}

/// The operator must add its taint without changing other taints.
pub fn a_lost_node_waits_for_its_agent(server: &Server, operator: &Operator, agent: &Agent<'_>) {
    let identity = agent.enroll(&server.token_of_pod("agent-b", &[AUDIENCE])).unwrap();
    // This also removes the not-ready taint that the API server puts on new nodes.
    let owned = r#"{"spec": {"taints": [{"key": "owner", "value": "team", "effect": "NoExecute"}]}}"#;
    server.kubectl(&["patch", "node", "node-b", "--type=merge", "--patch", owned]);
    let stream = agent.sync(&identity, "node-b").unwrap();
    server.wait_for_condition("xdpnode/node-b", "Connected");
    // The next status write recreates the XdpNode.
    server.kubectl(&["delete", "xdpnode", "node-b"]);
    drop(stream);
    server.wait_for_condition("xdpnode/node-b", "Unreachable");
    assert_eq!(taints(server), ["owner"], "a disconnected agent alone causes no taint");
    server.kubectl(&["taint", "node", "node-b", LOST]);
    let waits = || Ok(taints(server).iter().any(|key| key == KEY).then_some(()));
    eventually(PATIENCE, waits).unwrap_or_else(|_| panic!("{:?}\n{}", taints(server), operator.log()));
    let node: Value = server.cluster.object("node", "node-b").unwrap();
    let own = node["spec"]["taints"].as_array().unwrap().iter().find(|taint| taint["key"] == KEY).unwrap();
    assert_eq!(own["effect"], "NoSchedule", "running pods are not evicted");
    assert!(taints(server).contains(&"owner".to_owned()), "{node}");
}
