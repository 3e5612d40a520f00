//! Tests that `kubectl sluice check` finds the rules of a real API server that reject Sluice's pods.

use std::process::Command;

use serde_json::{Value, json};
use sluice_testkit::process::{eventually, program};

use super::PATIENCE;
use super::server::{NAMESPACE, Server};

#[track_caller]
fn expect(server: &Server, name: &str, result: &str, message: &str) {
    let mut last = Value::Null;
    let found = eventually(PATIENCE, || {
        let mut command = Command::new(program("kubectl-sluice")?);
        let printed = server.cluster.meant_by(command.args(["check", "-o", "json"])).output()?;
        let report: Value = serde_json::from_slice(&printed.stdout)?;
        let mut checks = report["checks"].as_array().into_iter().flatten();
        last = checks.find(|check| check["name"] == name).cloned().unwrap_or_default();
        let is_expected = last["result"] == result && last["message"].to_string().contains(message);
        Ok(is_expected.then_some(()))
    });
    assert!(found.is_ok(), "{last}");
}

fn apply(server: &Server, kind: &str, spec: &Value) {
    let metadata = json!({"name": "small", "namespace": NAMESPACE});
    let object = json!({"apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": spec});
    server.cluster.apply(&object.to_string()).unwrap();
}

mod slow {
    use super::*;

    #[test]
    fn check_finds_a_limit_that_rejects_only_the_operator() {
        let server = &Server::start("slao");
        let cause = "maximum memory usage per Container is 512Mi";
        let limits = json!({"limits": [{"type": "Container", "max": {"memory": "512Mi"}}]});
        server.kubectl(&["create", "serviceaccount", "default", "-n", NAMESPACE]);
        apply(server, "LimitRange", &limits);
        expect(server, "agent-pod", "Passed", "admits");
        expect(server, "operator-pod", "Warning", cause);

        let chart = concat!(env!("CARGO_MANIFEST_DIR"), "/../charts/sluice");
        let render = ["template", "sluice", chart, "-n", NAMESPACE, "--show-only=templates/operator.yaml"];
        server.cluster.apply(&server.cluster.helm(&render).unwrap()).unwrap();
        expect(server, "operator-pod", "Failed", cause);
        server.kubectl(&["delete", "limitrange", "small", "-n", NAMESPACE]);
        expect(server, "operator-pod", "Passed", "admits");
    }

    #[test]
    fn check_finds_what_rejects_the_agents_before_and_after_an_install() {
        let server = &Server::start("slad");
        let kubectl = |line: &str| server.kubectl(&Vec::from_iter(line.split(' ').chain(["-n", NAMESPACE])));
        let limits = json!({"limits": [{"type": "Container", "max": {"memory": "256Mi"}}]});
        expect(server, "agent-pod", "Passed", "admits");

        apply(server, "LimitRange", &limits);
        expect(server, "agent-pod", "Failed", "maximum memory usage per Container is 256Mi");
        kubectl("delete limitrange small");

        apply(server, "ResourceQuota", &json!({"hard": {"pods": "0"}}));
        // This cluster has no controller that counts the pods.
        kubectl(
            r#"patch quota small --subresource=status --patch={"status":{"hard":{"pods":"0"},"used":{"pods":"0"}}}"#,
        );
        expect(server, "agent-pod", "Failed", "exceeded quota");
        kubectl("delete quota small");

        kubectl("delete daemonset sluice-agent");
        kubectl("create serviceaccount default");
        expect(server, "agent-pod", "Passed", "admits");
        apply(server, "LimitRange", &limits);
        expect(server, "agent-pod", "Warning", "maximum memory usage per Container is 256Mi");
        assert!(!kubectl("get pods").contains("check"), "a dry run creates nothing");
    }
}
