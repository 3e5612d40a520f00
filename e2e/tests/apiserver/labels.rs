//! Tests that the operator works under an admission rule that requires a label on every object.

use sluice_testkit::ports::unused_address;
use sluice_testkit::process::eventually;

use super::agent::Agent;
use super::authority::an_agent_enrolls_with_the_published_certificate;
use super::server::Server;
use super::{AUDIENCE, PATIENCE, services};

const RESOURCES: [&str; 6] = ["secrets", "configmaps", "leases", "xdpnodes", "xdploadbalancers", "events"];

mod slow {
    use super::*;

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
