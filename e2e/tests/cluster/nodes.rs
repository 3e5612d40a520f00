//! Tests nodes that are drained, partitioned, lost and replaced.

use std::time::Instant;

use serde_json::Value;
use sluice_e2e::harness::cluster::{Cluster, Release};
use sluice_e2e::harness::scenarios::Scenarios;
use sluice_testkit::process::eventually;

use super::disruptions::{Floods, UNREACHABLE_TIMEOUT, condition, ready_everywhere, reports_lost_node};
use super::recovery::node_of;
use super::users::User;
use super::{NAMESPACE, NODES, PATIENCE, install, users};

/// The node's agent keeps running. Its operator replica cannot be scheduled elsewhere.
pub fn drained(cluster: &Cluster, node: &str, floods: &Floods, meanwhile: impl FnOnce()) {
    cluster
        .kubectl(&["drain", node, "--ignore-daemonsets", "--delete-emptydir-data", "--timeout=30s"])
        .unwrap();
    floods.flow();
    ready_everywhere(cluster);
    meanwhile();
    cluster.kubectl(&["uncordon", node]).unwrap();
    cluster
        .kubectl(&["rollout", "status", "-n", NAMESPACE, "sts/sluice-operator", "--timeout=180s"])
        .unwrap();
}

/// Partitions the leader's node, so a new leader must report it as unreachable. The node must keep enforcing its plan, including
/// on the first frame after the link returns.
pub fn partitioned(cluster: &Cluster, viewer: &User, floods: &mut Floods) {
    let node = &node_of(cluster, viewer.find_leader());
    let (switch, port) = (cluster.netns("cp"), format!("v-{node}"));
    floods.judge_nothing(cluster, node);
    switch.ip(&["link", "set", &port, "down"]).unwrap();
    let told = |object: &Value| reports_lost_node(object, node);
    let begun = Instant::now();
    cluster.wait_for("xdpfilter", "edge", UNREACHABLE_TIMEOUT, told).unwrap();
    println!("{node} cut off with the leader → status updated: {:.1} s", begun.elapsed().as_secs_f64());
    switch.ip(&["link", "set", &port, "up"]).unwrap();
    ready_everywhere(cluster);
    assert_eq!(floods.leaked(node), 0, "{node} enforced all the time");
    floods.judge_from_now(node);
}

/// The kubelet flags from docs/install/kubernetes.md, which register a node with the readiness taint.
const FLAGS: &str =
    "--register-with-taints=sluice.dev/agent-not-ready=:NoSchedule\n--node-labels=role=edge\n";

fn pod_of(node: &str) -> String {
    format!(
        "
apiVersion: v1
kind: Pod
metadata: {{name: guest, namespace: default}}
spec:
  nodeSelector: {{kubernetes.io/hostname: {node}}}
  terminationGracePeriodSeconds: 0
  containers: [{{name: guest, image: 'localhost/pause:1', imagePullPolicy: Never}}]
"
    )
}

fn tainted(cluster: &Cluster, node: &str) -> bool {
    let taints = cluster.kubectl(&["get", "node", node, "-o", "jsonpath={.spec.taints[*].key}"]);
    taints.is_ok_and(|taints| taints.contains("sluice.dev/agent-not-ready"))
}

/// Replaces a node with one that has the same name and address but no agent state. No pod may be scheduled on it before it
/// enforces its plan.
pub fn lost_and_replaced(cluster: &Cluster, node: &str, floods: &mut Floods) {
    let write = format!("printf '%b' '{}' >/etc/kubernetes/kubelet-flags", FLAGS.replace('\n', "\\n"));
    cluster.on_node(node, &["/bin/sh", "-c", &write]).unwrap();
    floods.judge_nothing(cluster, node);
    cluster.on_node(node, &["/bin/sh", "-c", "rm -r /var/lib/sluice-agent/*"]).unwrap();
    cluster.script("node.sh", &["stop", node]).unwrap();
    // The cluster detects the loss after 16 s. Without the taint, it could schedule pods as soon as the node returns.
    eventually(UNREACHABLE_TIMEOUT, || Ok(tainted(cluster, node).then_some(())))
        .unwrap_or_else(|_| panic!("the lost node did not get the readiness taint\n{}", cluster.log_tails()));
    cluster.kubectl(&["delete", "node", node]).unwrap();
    let without = |object: &Value| {
        object["status"]["nodes"]["summary"] == "2/2" && condition(object, "Ready") == "Programmed"
    };
    cluster.wait_for("xdpfilter", "edge", PATIENCE, without).unwrap();
    cluster.apply(&pod_of(node)).unwrap();
    assert!(
        floods.leaked(node) > 0,
        "the stopped node enforced nothing, so the leak counter must be positive"
    );

    cluster.script("node.sh", &["start", node]).unwrap();
    let placed = || {
        let on = cluster.kubectl(&["get", "pod", "guest", "-o", "jsonpath={.spec.nodeName}"])?;
        // The pod starts seconds after it is scheduled, so any later leak could reach it.
        Ok((!on.is_empty()).then(|| floods.leaked(node)))
    };
    let before = eventually(PATIENCE * 2, placed)
        .unwrap_or_else(|_| panic!("no pod is scheduled on the new node\n{}", cluster.log_tails()));
    floods.judge_from_now(node);
    cluster.kubectl(&["wait", "--for=condition=Ready", "--timeout=30s", "pod/guest"]).unwrap();
    ready_everywhere(cluster);
    floods.flow();
    assert_eq!(floods.leaked(node), before, "frames leaked after the pod was scheduled");
    assert!(!tainted(cluster, node));
    cluster.kubectl(&["delete", "pod", "guest", "--timeout=20s"]).unwrap();
}

mod slow {
    use super::*;

    /// In a new cluster whose nodes all carry the readiness taint, the DNS pods cannot start until Sluice has removed it.
    #[test]
    fn tainted_cluster_without_dns_is_installed_used_and_uninstalled() {
        let directory = tempfile::tempdir().unwrap();
        let cluster = Cluster::with_nodes("sld", &NODES, &[Release::this().unwrap()]).unwrap();
        cluster.script("control-plane.sh", &["stop", "dns"]).unwrap();
        cluster.kubectl(&["taint", "nodes", "--all", "sluice.dev/agent-not-ready=:NoSchedule"]).unwrap();
        install::prepare_nodes(&cluster, &NODES);
        let chart = install::chart();
        let command = ["install", "sluice", &chart, "--create-namespace"];
        let values = ["--set=agent.readinessTaint=true", "--set=ca.existingSecret="];
        cluster.helm(&[&command[..], &install::values(), &values].concat()).unwrap();
        eventually(PATIENCE, || Ok(NODES.iter().all(|node| !tainted(&cluster, node)).then_some(())))
            .unwrap_or_else(|_| panic!("nodes stay tainted\n{}", cluster.log_tails()));
        let mut scenarios = Scenarios::from_env();
        scenarios
            .run("certificate-users", || users::certificate_kubeconfigs_work(&cluster, directory.path()));
        scenarios.run("uninstall", || install::uninstall_reports_every_node_as_detached(&cluster));
    }
}
