//! Tests that `kubectl sluice check` finds the rules of a real API server that reject an agent's pod.

use std::process::Command;

use serde_json::{Value, json};
use sluice_testkit::process::{eventually, program};

use super::PATIENCE;
use super::server::{NAMESPACE, Server};

#[track_caller]
fn expect(server: &Server, result: &str, message: &str) {
    let mut last = Value::Null;
    let found = eventually(PATIENCE, || {
        let mut command = Command::new(program("kubectl-sluice")?);
        let printed = server.cluster.meant_by(command.args(["check", "-o", "json"])).output()?;
        let report: Value = serde_json::from_slice(&printed.stdout)?;
        let mut checks = report["checks"].as_array().into_iter().flatten();
        last = checks.find(|check| check["name"] == "agent-pod").cloned().unwrap_or_default();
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
    fn check_finds_what_rejects_the_agents_before_and_after_an_install() {
        let server = &Server::start("slad");
        let kubectl = |line: &str| server.kubectl(&Vec::from_iter(line.split(' ').chain(["-n", NAMESPACE])));
        let limits = json!({"limits": [{"type": "Container", "max": {"memory": "256Mi"}}]});
        expect(server, "Passed", "admits");

        apply(server, "LimitRange", &limits);
        expect(server, "Failed", "maximum memory usage per Container is 256Mi");
        kubectl("delete limitrange small");

        apply(server, "ResourceQuota", &json!({"hard": {"pods": "0"}}));
        // This cluster has no controller that counts the pods.
        kubectl(
            r#"patch quota small --subresource=status --patch={"status":{"hard":{"pods":"0"},"used":{"pods":"0"}}}"#,
        );
        expect(server, "Failed", "exceeded quota");
        kubectl("delete quota small");

        kubectl("delete daemonset sluice-agent");
        kubectl("create serviceaccount default");
        expect(server, "Passed", "admits");
        apply(server, "LimitRange", &limits);
        expect(server, "Warning", "maximum memory usage per Container is 256Mi");
        assert!(!kubectl("get pods").contains("check"), "a dry run creates nothing");
    }
}
