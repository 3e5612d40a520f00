//! Tests that a node rolls back by itself a policy that cuts it off from the operator.

use serde_json::Value;
use sluice_e2e::harness::cluster::Cluster;

use super::disruptions::ready_everywhere;
use super::upgrades::is_ready;
use super::{NAMESPACE, NODES, PATIENCE};

/// The failsafe passes the operator's port, but not the VXLAN tunnel that carries those packets in this test.
const CUT: &str = "
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: cut}
spec:
  nodeSelector: {matchLabels: {kubernetes.io/hostname: NODE}}
  interfaces: {names: [eth0]}
  rules: [{name: vxlan, action: Drop, match: {protocols: [UDP], destinationPorts: ['4789']}}]
  rollout: {confirmTimeout: 10s}
";

/// `node` must not run an operator replica.
pub fn rolls_back_automatically(cluster: &Cluster, node: &str) {
    tunnels(cluster, node, "add");
    ready_everywhere(cluster);
    cluster.apply(&CUT.replace("NODE", node)).unwrap();
    // The rollout fails when the node rejects the plan or becomes unreachable. Only the node can complete the rollback.
    let told = |object: &Value| {
        let rollout = &object["status"]["rollout"];
        let is_back = !rollout["message"].to_string().contains("nodes have rolled back");
        !is_ready(object) && rollout["phase"] == "RolledBack" && is_back
    };
    cluster.wait_for("xdpfilter", "cut", PATIENCE, told).unwrap();
    // This node's backend became unhealthy in the meantime. The resulting plan change must not reapply the filter.
    let pod = format!("--field-selector=spec.nodeName={node}");
    let agent = ["get", "pods", "-n", NAMESPACE, "-l=app.kubernetes.io/component=agent", &pod, "-o=name"];
    let agent = cluster.kubectl(&agent).unwrap();
    let log = cluster.kubectl(&["logs", "-n", NAMESPACE, agent.trim()]).unwrap();
    assert_eq!(log.matches("rolling back to the previous plan").count(), 1, "{log}");
    // The node accepts the next plan.
    cluster.kubectl(&["delete", "xdpfilter", "cut"]).unwrap();
    ready_everywhere(cluster);
    tunnels(cluster, node, "del");
}

/// Adds or deletes VXLAN tunnels that carry all traffic between `node` and each other node.
fn tunnels(cluster: &Cluster, node: &str, action: &str) {
    let numbered: Vec<(usize, &str)> = (11..).zip(NODES).collect();
    let (own, _) = *numbered.iter().find(|(_, name)| *name == node).unwrap();
    for &(last, name) in &numbered {
        let netns = cluster.netns(name);
        netns.ip(&["addr", action, &format!("172.30.1.{last}/24"), "dev", "eth0"]).unwrap();
        if name == node {
            continue;
        }
        tunnel(cluster, name, last, own, last, action);
        tunnel(cluster, node, own, last, last, action);
    }
}

fn tunnel(cluster: &Cluster, on: &str, from: usize, to: usize, id: usize, action: &str) {
    let (netns, device, id) = (cluster.netns(on), format!("tun{to}"), id.to_string());
    if action == "del" {
        netns.ip(&["link", "del", &device]).unwrap();
        return;
    }
    let (local, remote) = (format!("172.30.1.{from}"), format!("172.30.1.{to}"));
    let link = ["link", "add", &device, "type", "vxlan", "id", &id, "dstport", "4789"];
    netns.ip(&[&link[..], &["local", &local, "remote", &remote]].concat()).unwrap();
    netns.ip(&["link", "set", &device, "up"]).unwrap();
    let (there, here) = (format!("172.30.0.{to}/32"), format!("172.30.0.{from}"));
    netns.ip(&["route", "add", &there, "dev", &device, "src", &here]).unwrap();
}
