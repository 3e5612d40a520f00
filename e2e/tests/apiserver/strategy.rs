//! Tests when the chart starts a new operator pod before it stops the old one.

use serde_json::{Value, json};
use sluice_e2e::harness::cluster::Cluster;

fn add_node(cluster: &Cluster, name: &str, architecture: &str, taints: &Value) {
    let labels = json!({"kubernetes.io/os": "linux", "kubernetes.io/arch": architecture});
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": labels}});
    cluster.apply(&node.to_string()).unwrap();
    // This also removes the taint that the API server gives to a new node.
    let patch = json!({"spec": {"taints": taints}}).to_string();
    cluster.kubectl(&["patch", "node", name, "--type=merge", "--patch", &patch]).unwrap();
}

fn starts_first(cluster: &Cluster, settings: &[&str]) -> bool {
    let chart = concat!(env!("CARGO_MANIFEST_DIR"), "/../charts/sluice");
    let values = "--set=crds.install=false,operator.persistence.enabled=false";
    let install = ["install", "sluice", chart, "--dry-run=server", values];
    cluster.helm(&[&install, settings].concat()).unwrap().contains("maxSurge: 1, maxUnavailable: 0")
}

mod slow {
    use super::*;

    #[test]
    fn the_new_operator_starts_first_only_if_a_second_node_can_run_it() {
        let cluster = Cluster::api("slsf").unwrap();
        let taint = |key: &str| json!([{"key": key, "effect": "NoSchedule"}]);
        add_node(&cluster, "worker", "amd64", &json!([]));
        add_node(&cluster, "other-architecture", "arm64", &json!([]));
        add_node(&cluster, "dedicated", "amd64", &taint("example.com/database"));
        assert!(!starts_first(&cluster, &[]));
        assert!(starts_first(&cluster, &["--set=operator.hostNetwork=false"]));
        assert!(starts_first(&cluster, &["--set=operator.startFirst=true"]));

        add_node(&cluster, "control-plane", "amd64", &taint("node-role.kubernetes.io/control-plane"));
        assert!(starts_first(&cluster, &[]));
        assert!(!starts_first(&cluster, &["--set=operator.startFirst=false"]));
    }
}
