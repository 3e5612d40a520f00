//! Tests that the operator and `kubectl sluice check` read the XDP settings of Calico and Cilium from a real API server.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use sluice_testkit::process::{eventually, program};

use super::PATIENCE;
use super::server::Server;

/// Two of the operator's polls.
pub const POLLS: Duration = Duration::from_secs(35);

const FILTER: &str = "{apiVersion: sluice.dev/v1alpha1, kind: XdpFilter, metadata: {name: edge}, spec: {interfaces: {names: [eth0]}}}";

/// Returns the exit code and each check's result.
fn check(kubeconfig: &Path, flags: &[&str]) -> (Option<i32>, BTreeMap<String, String>) {
    let mut command = Command::new(program("kubectl-sluice").unwrap());
    let output =
        command.args(["check", "-o", "json", "--kubeconfig"]).arg(kubeconfig).args(flags).output().unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let results = report["checks"]
        .as_array()
        .unwrap()
        .iter()
        .map(|check| (text(&check["name"]), text(&check["result"])));
    (output.status.code(), results.collect())
}

/// Defines a kind of another project, and creates its object `default`.
pub fn install(server: &Server, api_version: &str, kind: &str, spec: &Value) {
    let ((group, version), plural) =
        (api_version.split_once('/').unwrap(), format!("{}s", kind.to_lowercase()));
    let default =
        json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": "default"}, "spec": spec});
    let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let spec = json!({
        "group": group, "scope": "Cluster", "names": {"kind": kind, "plural": plural},
        "versions": [{"name": version, "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}],
    });
    let metadata = json!({"name": format!("{plural}.{group}")});
    let definition = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": metadata, "spec": spec});
    server.cluster.apply(&definition.to_string()).unwrap();
    eventually(PATIENCE, || Ok(server.cluster.apply(&default.to_string()).ok())).unwrap();
}

mod slow {
    use super::*;

    #[test]
    fn a_conflicting_setting_is_reported_with_a_fix_that_works() {
        let server = Server::start("slic");
        let results = || check(&server.cluster.kubeconfig, &[]);
        assert_eq!([&results().1["calico-xdp"], &results().1["cilium-xdp"]], ["Passed"; 2]);
        install(&server, "projectcalico.org/v3", "FelixConfiguration", &json!({}));
        assert_eq!((results().0, &*results().1["calico-xdp"]), (Some(1), "Warning"));

        let _operator = server.start_operator();
        server.cluster.apply(FILTER).unwrap();
        let warning = |start: &str| {
            let message = |filter: &Value| {
                filter["status"]["warnings"][0]["message"].as_str().unwrap_or_default().to_owned()
            };
            message(
                &server
                    .cluster
                    .wait_for("xdpfilter", "edge", POLLS, |filter| message(filter).starts_with(start))
                    .unwrap(),
            )
        };
        let message = warning("Calico: ");
        let fix = message.split('`').nth(1).unwrap().replace('\'', "");
        server.kubectl(&fix.split(' ').skip(1).collect::<Vec<_>>());
        server.kubectl(&[
            "create",
            "configmap",
            "cilium-config",
            "-n=kube-system",
            "--from-literal=bpf-lb-acceleration=native",
        ]);
        assert!(warning("Cilium: ").contains("loadBalancer.acceleration=disabled"));
        assert_eq!([&results().1["calico-xdp"], &results().1["cilium-xdp"]], ["Passed", "Failed"]);

        let stranger = server
            .cluster
            .kubeconfig_of("other", &server.token("other", &[]), server.directory.path())
            .unwrap();
        let (code, mut results) = check(&stranger, &[]);
        assert_eq!(
            check(&server.cluster.kubeconfig, &["--as=guest", "--as-group=guests"]),
            (code, results.clone())
        );
        assert_eq!((code, results.remove("kubernetes").as_deref()), (Some(0), Some("Passed")));
        assert!(results.len() > 10 && results.values().all(|result| result == "Unknown"), "{results:?}");
    }
}
