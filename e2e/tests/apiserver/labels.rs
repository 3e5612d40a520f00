//! Tests that the operator works under an admission rule that requires a label on every object.

use sluice_testkit::ports::unused_address;
use sluice_testkit::process::eventually;

use super::agent::Agent;
use super::authority::an_agent_enrolls_with_the_published_certificate;
use super::server::{NAMESPACE, Server};
use super::{AUDIENCE, PATIENCE, services};

const RESOURCES: [&str; 6] = ["secrets", "configmaps", "leases", "xdpnodes", "xdploadbalancers", "events"];

mod slow {
    use super::*;

    #[test]
    fn the_chart_can_change_a_common_label() {
        let server = Server::start("sllc");
        let file = server.directory.path().join("ca.yaml");
        let apply = |manager: &str, yaml: &str| {
            std::fs::write(&file, yaml).unwrap();
            server.kubectl(&[
                "apply",
                "--server-side",
                "--field-manager",
                manager,
                "-f",
                file.to_str().unwrap(),
            ]);
        };
        let render = |team: &str| {
            let chart = concat!(env!("CARGO_MANIFEST_DIR"), "/../charts/sluice");
            let label = format!("--set=commonLabels.team={team}");
            let command =
                ["template", "sluice", chart, "-n", NAMESPACE, "--show-only=templates/ca.yaml", &label];
            server.cluster.helm(&command).unwrap()
        };
        apply("helm", &render("network"));
        // An earlier operator shares the label.
        let metadata = format!("{{name: sluice-ca, namespace: {NAMESPACE}, labels: {{team: network}}}}");
        apply("sluice-operator", &format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {metadata}"));
        let arguments = ["--common-labels=team=network", "--ca-secret=sluice-ca", "--create-ca"];
        let mut operator = server.spawn_operator("operator", "", unused_address(), &arguments);
        an_agent_enrolls_with_the_published_certificate(&server, &mut operator);

        apply("helm", &render("platform"));
        let labelled = server.kubectl(&["get", "configmaps", "-A", "--selector=team=platform", "-o=name"]);
        assert_eq!(labelled.trim(), "configmap/sluice-ca");
    }

    #[test]
    fn everything_that_the_operator_creates_has_the_common_labels() {
        let server = Server::start("sllb");
        server.reject_writes(&RESOURCES, "has(object.metadata.labels) && 'team' in object.metadata.labels");
        let arguments =
            ["--common-labels=team=network", "--storage=ephemeral", "--ca-secret=sluice-ca", "--create-ca"];
        let pools = "addressPools: [{name: all, prefixes: [198.19.0.0/16]}]";
        let mut operator = server.spawn_operator("operator", pools, unused_address(), &arguments);
        an_agent_enrolls_with_the_published_certificate(&server, &mut operator);
        let agent = Agent::at(&operator);
        let admitted = agent.enroll(&server.token_of_pod("agent-a", &[AUDIENCE])).unwrap();
        let _stream = agent.sync(&admitted, "node-a").unwrap();
        services::apply(&server, "shop", serde_json::json!({}));

        for resource in RESOURCES {
            let list = ["get", resource, "--all-namespaces", "--selector=team=network", "-o=name"];
            let exists = eventually(2 * PATIENCE, || Ok(server.kubectl(&list).lines().next().map(drop)));
            assert!(exists.is_ok(), "no labelled {resource}:\n{}", operator.log());
        }
        assert!(!operator.log().contains("house-rule"), "{}", operator.log());
        assert_eq!(server.kubectl(&["get", "services,nodes", "-A", "--selector=team", "-o=name"]), "");
    }
}
