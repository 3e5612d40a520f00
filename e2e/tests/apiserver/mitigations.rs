//! Tests XdpProtections and XdpMitigations against a real API server, with only the chart's permissions.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use serde_json::{Value, json};
use sluice_client::fake::{self, FakeAgent, FakeNode, MemoryIdentity};
use sluice_client::{ShardStore, Update};
use sluice_e2e::harness::scenarios::Scenarios;
use sluice_plan::Hash;
use sluice_testkit::process::eventually;
use tokio::runtime::Runtime;
use tokio::sync::watch;

use super::server::{Operator, Server, ready};
use super::switch::Switch;
use super::{AUDIENCE, PATIENCE, status_writes};

const NODE_A: &str = "nodeSelector: {matchLabels: {role: edge}}, interfaces: {names: [eth0]}";
/// Samples from a switch count even for a protection that selects no node.
pub const NO_NODE: &str = "nodeSelector: {matchLabels: {role: none}}, interfaces: {names: [eth0]}";

fn kubectl_get_shows_a_pause(server: &Server) {
    let shows_pause = || server.kubectl(&["get", "xdpprotection/manual", "--no-headers"]).contains("Paused");
    assert!(!shows_pause());
    let status = json!({"status": {"warnings": [{"reason": "Paused", "message": "paused"}]}});
    let patch = format!("--patch={status}");
    server.kubectl(&["patch", "xdpprotection/manual", "--subresource=status", "--type=merge", &patch]);
    assert!(shows_pause());
}

fn the_annotation_approves_a_mitigation(server: &Server, operator: &Operator, node: &Node) {
    let switch = Switch::protected(server, operator, "manual", 1, &format!("mode: Approve, {NODE_A}"));
    wait_until_ready(server, "manual");
    switch.flood_with(node.agent.flows.clone());
    let name = mitigation_of(server, operator, "manual");
    let mitigation = wait_until_programmed(server, &name, "AwaitingApproval");
    assert!(mitigation["metadata"]["ownerReferences"].is_null(), "it would be deleted with its owner");
    assert!(node.policies().contains(&name));

    let row = server.kubectl(&["get", "xdpmitigation", &name, "--no-headers"]);
    // Ports, Attack, Dropped and Ended are empty, because only a switch has sampled the flood.
    let cells: Vec<&str> = row.split_whitespace().collect();
    let [_, target, vector, phase, nodes, peak, _started] = cells[..] else { panic!("{row}") };
    assert!(target.starts_with(&switch.victim.to_string()) && vector.contains("ntp"), "{row}");
    assert_eq!((phase, nodes), ("AwaitingApproval", "1/1"));
    assert!(peak.parse::<u64>().unwrap() > 0, "{row}");
    let (kind, note, _) = status_writes::wait_for(server, &name, "AwaitingApproval", 1);
    assert_eq!(kind, "Warning");
    assert!(note.contains(target), "{note}");

    server.kubectl(&["annotate", "xdpmitigation", &name, "sluice.dev/approval=approved"]);
    wait_until_programmed(server, &name, "Enforced");
    status_writes::wait_for(server, &name, "Enforced", 1);
}

fn a_mitigation_needs_no_api_server(server: &Server, operator: &Operator, node: &Node) {
    let switch = Switch::protected(server, operator, "automatic", 2, &format!("mode: Auto, {NODE_A}"));
    wait_until_ready(server, "automatic");
    let before = node.policies();
    server.cluster.script("control-plane.sh", &["stop", "kube-apiserver"]).unwrap();
    switch.flood_with(node.agent.flows.clone());
    let added = eventually(PATIENCE, || Ok(node.policies().difference(&before).next().cloned()));
    let name = added.unwrap_or_else(|error| panic!("no new plan: {error:#}\n{}", operator.log()));
    server.cluster.script("control-plane.sh", &["start", "kube-apiserver"]).unwrap();
    assert_eq!(wait_until_programmed(server, &name, "Enforced")["status"]["protection"], "automatic");
}

pub fn a_mitigation_outlives_its_protection(server: &Server, operator: &Operator) {
    let switch = Switch::protected(server, operator, "brief", 1, NO_NODE);
    switch.flood();
    let name = mitigation_of(server, operator, "brief");
    server.kubectl(&["delete", "xdpprotection", "brief"]);
    let has_ended = |object: &Value| {
        object["status"]["attack"]["endedAt"].is_string() && object["status"]["phase"] == "Expired"
    };
    server.cluster.wait_for("xdpmitigation", &name, PATIENCE, has_ended).unwrap();
}

/// Creates an XdpMitigation without a record, which the next operator deletes.
pub fn leave_stray(server: &Server) {
    server
        .cluster
        .apply("{apiVersion: sluice.dev/v1alpha1, kind: XdpMitigation, metadata: {name: stray}, spec: {}}")
        .unwrap();
}

/// Waits until a protection has an XdpMitigation with a status, and returns its name.
pub fn mitigation_of(server: &Server, operator: &Operator, protection: &str) -> String {
    let found = eventually(PATIENCE, || {
        let list: Value = serde_json::from_str(&server.kubectl(&["get", "xdpmitigations", "-o=json"]))?;
        let items = list["items"].as_array().unwrap();
        let found = items.iter().find(|item| item["status"]["protection"] == protection);
        Ok(found.map(|item| item["metadata"]["name"].as_str().unwrap().to_owned()))
    });
    found.unwrap_or_else(|error| panic!("{protection} has no mitigation: {error:#}\n{}", operator.log()))
}

fn wait_until_ready(server: &Server, protection: &str) {
    let is_ready = |object: &Value| ready(object)["status"] == "True";
    server.cluster.wait_for("xdpprotection", protection, PATIENCE, is_ready).unwrap();
}

fn wait_until_programmed(server: &Server, name: &str, phase: &str) -> Value {
    let is_programmed =
        |object: &Value| object["status"]["phase"] == phase && object["status"]["nodes"]["summary"] == "1/1";
    server.cluster.wait_for("xdpmitigation", name, PATIENCE, is_programmed).unwrap()
}

/// A fake agent for node-a that confirms every plan.
struct Node {
    policies: watch::Receiver<BTreeSet<String>>,
    agent: FakeAgent,
    _runtime: Runtime,
}

impl Node {
    fn start(server: &Server, operator: &Operator) -> Node {
        let [ca, token] = ["ca.crt", "token"].map(|name| server.directory.path().join(name));
        std::fs::write(&ca, &operator.ca).unwrap();
        std::fs::write(&token, server.token_of_pod("agent-a", &[AUDIENCE])).unwrap();
        let config = fake::config("node-a".to_owned(), operator.address.clone(), ca, token);
        let (sender, policies) = watch::channel(BTreeSet::<String>::new());
        let on_update = move |node: &mut FakeNode, update: &Update| {
            node.apply(update, fake::plan_of(update).map(|(_, plan)| fake::policies_of(update.schema, plan)));
            sender.send_replace(node.policies.iter().map(|policy| policy.name.clone()).collect());
            node.verdicts(update.nonce)
        };
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.unwrap();
        let agent = {
            let _context = runtime.enter();
            let identity = Arc::new(MemoryIdentity::default());
            FakeAgent::start(config, identity, Arc::new(NoShards), FakeNode::default(), on_update)
        };
        Node { policies, agent, _runtime: runtime }
    }

    /// Returns the names of the filters in the current plan.
    fn policies(&self) -> BTreeSet<String> {
        self.policies.borrow().clone()
    }
}

/// Claims to have every shard.
pub struct NoShards;

impl ShardStore for NoShards {
    fn missing(&self, _shards: &[Hash]) -> Result<Vec<Hash>, String> {
        Ok(Vec::new())
    }

    fn manifest(&self, _set: Hash) -> Result<Option<Vec<u8>>, String> {
        Ok(None)
    }

    fn put(&self, _shards: &[(Hash, Bytes)]) -> Result<(), String> {
        Ok(())
    }
}

mod slow {
    use super::*;

    #[test]
    fn a_flood_is_mitigated_after_approval_and_while_the_api_server_is_down() {
        let server = Server::start("slim");
        server.kubectl(&["label", "node", "node-a", "role=edge"]);
        let operator = server.start_operator();
        let node = Node::start(&server, &operator);
        let mut scenarios = Scenarios::from_env();
        scenarios.run("approval", || the_annotation_approves_a_mitigation(&server, &operator, &node));
        scenarios.run("no-api-server", || a_mitigation_needs_no_api_server(&server, &operator, &node));
        drop(operator);
        scenarios.run("pause", || kubectl_get_shows_a_pause(&server));
    }
}
