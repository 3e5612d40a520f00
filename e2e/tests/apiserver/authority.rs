//! Tests that the operator creates, publishes and follows the CA in its Secret.

use std::time::SystemTime;

use nix::sys::signal::Signal;
use serde_json::json;
use sluice_pki::CertificateAuthority;
use sluice_testkit::ports::unused_address;
use sluice_testkit::process::eventually;

use super::PATIENCE;
use super::agent::Agent;
use super::server::{NAMESPACE, Operator, Server};

fn published(server: &Server) -> String {
    server.kubectl(&[
        "get",
        "configmap/sluice-ca",
        "-n",
        NAMESPACE,
        "--ignore-not-found",
        r"-o=jsonpath={.data.ca\.crt}",
    ])
}

pub fn an_agent_enrolls_with_the_published_certificate(server: &Server, operator: &mut Operator) {
    let serves = eventually(PATIENCE, || Ok(operator.log().contains("serving").then_some(())));
    assert!(serves.is_ok(), "{}", operator.log());
    operator.ca = published(server);
    Agent::at(operator).enroll(&server.token_of_pod("agent-a", &[super::AUDIENCE])).unwrap();
}

mod slow {
    use super::*;

    #[test]
    fn an_applied_ca_survives_the_next_apply_of_the_chart() {
        let server = &Server::start("slcb");
        let chart = concat!(env!("CARGO_MANIFEST_DIR"), "/../charts/sluice");
        let render = [
            "template",
            "sluice",
            chart,
            "-n",
            NAMESPACE,
            "--kube-version=1.37.0",
            "--show-only=templates/ca.yaml",
        ];
        let rendered = server.cluster.helm(&render).unwrap();
        server.cluster.apply(&rendered).unwrap();
        let arguments = ["--ca-secret=sluice-ca", "--create-ca"];
        let mut operator = server.spawn_operator("operator", "", unused_address(), &arguments);
        an_agent_enrolls_with_the_published_certificate(server, &mut operator);

        let (_, new) = CertificateAuthority::generate(SystemTime::now()).unwrap();
        let create =
            ["create", "secret", "generic", "sluice-ca", "-n", NAMESPACE, "--dry-run=client", "-o=json"];
        let certificate = format!("--from-literal=ca.crt={}", new.certificate);
        let key = format!("--from-literal=ca.key={}", new.key);
        let secret = server.kubectl(&[&create[..], &[&certificate, &key]].concat());
        let secret: serde_json::Value = serde_json::from_str(&secret).unwrap();
        // Both applies come before the operator can react.
        operator.process.signal(Signal::SIGSTOP).unwrap();
        server.cluster.apply(&secret.to_string()).unwrap();
        server.cluster.apply(&rendered).unwrap();
        operator.process.signal(Signal::SIGCONT).unwrap();

        assert!(operator.process.wait(2 * PATIENCE).unwrap().success(), "it exits in order to restart");
        server.cluster.apply(&rendered).unwrap();
        let stored = server.kubectl(&["get", "secret/sluice-ca", "-n", NAMESPACE, "-o=jsonpath={.data}"]);
        assert_eq!(stored, secret["data"].to_string());
        assert_eq!(published(server), new.certificate);
    }

    #[test]
    fn operators_agree_on_a_new_ca_and_follow_one_from_cert_manager() {
        let server = &Server::start("slca");
        let start = |name, arguments: &[&str]| server.spawn_operator(name, "", unused_address(), arguments);
        let mut operators = std::thread::scope(|scope| {
            let starting = ["a", "b", "c"]
                .map(|name| scope.spawn(move || start(name, &["--ca-secret=sluice-ca", "--create-ca"])));
            starting.map(|thread| thread.join().unwrap())
        });
        operators
            .iter_mut()
            .for_each(|operator| an_agent_enrolls_with_the_published_certificate(server, operator));
        assert_eq!(operators.iter().filter(|operator| operator.log().contains("created a CA")).count(), 1);
        drop(operators);

        let mut early = start("early", &["--ca-secret=issued"]);
        assert!(!early.process.wait(PATIENCE).unwrap().success());
        assert!(early.log().contains("the CA in the Secret sluice-system/issued"), "{}", early.log());
        let issue = || {
            let (_, new) = CertificateAuthority::generate(SystemTime::now()).unwrap();
            let data =
                json!({"tls.crt": new.certificate, "tls.key": new.key, "ca.crt": "the issuer's certificate"});
            let metadata = json!({"name": "issued", "namespace": NAMESPACE});
            let secret =
                json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data});
            server.cluster.apply(&secret.to_string()).unwrap();
            new.certificate
        };
        let first = issue();
        let mut operator = start("issued", &["--ca-secret=issued"]);
        an_agent_enrolls_with_the_published_certificate(server, &mut operator);
        assert_eq!(operator.ca, first);
        let renewed = issue();
        assert!(operator.process.wait(2 * PATIENCE).unwrap().success(), "it exits in order to restart");
        assert_eq!(published(server), renewed);
    }
}
