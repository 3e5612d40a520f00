//! Tests authentication, RBAC and GitOps compatibility against a real API server.
//!
//! The operator runs under its own service account with only the chart's permissions. Agents enroll with their pods' tokens.
//! Users see only the drops that their permissions allow, and GitOps tools see no diff.
//!
//! Needs root for the API server's network namespace.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod admission;
mod agent;
mod authority;
mod block;
mod certificates;
mod checkpoint;
mod cni;
mod crds;
mod distributions;
mod fault_proxy;
mod gitops;
mod helm;
mod import;
mod labels;
mod mitigations;
mod monitoring;
mod outages;
mod pools;
mod rbac_audit;
mod rbac_minimal;
mod roles;
mod server;
mod services;
mod status_writes;
mod storage;
mod strategy;
mod switch;
mod taint;
mod takeover;
mod text;
mod users;
mod watcher;

use std::time::Duration;

use serde_json::json;
use sluice_e2e::harness::scenarios::Scenarios;
use sluice_testkit::process::eventually;
use tonic::Code;

use agent::{Admitted, Agent};
use gitops::{status_causes_no_diff, the_chart_is_admitted};
use rbac_audit::each_permission_is_used;
use rbac_minimal::each_permission_is_required;
use server::{LISTS, Server};
use taint::a_lost_node_waits_for_its_agent;
use users::users_see_only_drops_of_policies_they_may_list;

const PATIENCE: Duration = Duration::from_secs(20);

const AUDIENCE: &str = "sluice-operator";

/// A status shows that the operator can watch its inputs and write the result.
fn the_operator_reads_and_writes_with_its_own_permissions(server: &Server) {
    server.cluster.apply(FILTER).unwrap();
    server.wait_for_condition("xdpfilter/nowhere", "NoNodes");
    server.cluster.apply(PROTECTION).unwrap();
    server.wait_for_condition("xdpprotection/idle", "NoNodes");
}

/// No sample has one of these targets.
const PROTECTION: &str = "
apiVersion: sluice.dev/v1alpha1
kind: XdpProtection
metadata: {name: idle}
spec: {nodeSelector: {matchLabels: {role: none}}, interfaces: {names: [eth0]}, targets: {cidrs: [198.18.0.0/24]}}
";

const FILTER: &str = "
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: nowhere}
spec: {nodeSelector: {matchLabels: {role: none}}, interfaces: {names: [eth0]}}
";

/// A pod's address is reserved only until the pod terminates, because it can then be reassigned.
fn a_pod_keeps_its_address(server: &Server) {
    server.set_pod_status("other", &json!({"phase": "Running", "podIPs": [{"ip": "203.0.113.7"}]}));
    server.cluster.apply(BALANCER).unwrap();
    let said = server.wait_for_condition("xdploadbalancer/shop", "AddressInUse");
    assert!(said.contains("203.0.113.7: belongs to Pod sluice-system/other"), "{said}");
    server.set_pod_status("other", &json!({"phase": "Succeeded"}));
    server.wait_for_condition("xdploadbalancer/shop", "NoNodes");
    server.kubectl(&["delete", "xdploadbalancer", "shop"]);
}

pub const BALANCER: &str = "
apiVersion: sluice.dev/v1alpha1
kind: XdpLoadBalancer
metadata: {name: shop}
spec:
  nodeSelector: {matchLabels: {role: none}}
  interfaces: {names: [eth0]}
  addresses: [203.0.113.7]
  ports: [{name: http, protocol: TCP, port: 80}]
  backends: {static: [{address: 192.0.2.11}]}
";

/// The operator watches each ConfigMap separately, and only in the namespaces that the chart lists.
fn a_set_follows_its_config_map(server: &Server) {
    let entries = |wanted: u64| {
        let fits = |set: &serde_json::Value| set["status"]["entries"] == wanted;
        server.cluster.wait_for("xdpaddressset", "strangers", PATIENCE, fits).unwrap()
    };
    let error = |words: &str| {
        let fits = |set: &serde_json::Value| {
            set["status"]["error"].as_str().is_some_and(|said| said.contains(words))
        };
        server
            .cluster
            .wait_for("xdpaddressset", "strangers", PATIENCE, fits)
            .unwrap_or_else(|error| panic!("{words}: {error:#}"))
    };
    let write = |list: &str| {
        let patch = json!({"data": {"v4": list}}).to_string();
        server.kubectl(&["patch", "configmap", "blocked", "-n", LISTS, "--type=merge", "--patch", &patch]);
    };
    server.kubectl(&[
        "create",
        "configmap",
        "blocked",
        "-n",
        LISTS,
        "--from-literal=v4=192.0.2.0/24",
        "--from-literal=other=nonsense",
    ]);
    server.cluster.apply(SET).unwrap();
    entries(2);
    write("192.0.2.0/25\n192.0.2.128/25\n198.51.100.7");
    assert_eq!(entries(4)["status"]["prefixes"], 3, "adjacent prefixes are merged");
    write("192.0.2.0/24\n198.51.100.9-198.51.100.1");
    assert_eq!(error("line 2")["status"]["entries"], 4, "the last valid list stays active");
    assert!(server.wait_for_condition("xdpaddressset/strangers", "UnreadList").contains("line 2"));
    write("192.0.2.0/24");
    entries(2);
    server.wait_for_condition("xdpaddressset/strangers", "Unused");
    server.kubectl(&["delete", "configmap", "blocked", "-n", LISTS]);
    assert_eq!(error("there is no such ConfigMap")["status"]["entries"], 2);
    // The API server denies access to other namespaces, and the status reports that.
    server.cluster.apply(&SET.replace("namespace: lists", "namespace: default")).unwrap();
    error("add its namespace to the Helm value addressSets.configMapNamespaces");
    server.kubectl(&["delete", "xdpaddressset", "strangers"]);
}

const SET: &str = "
apiVersion: sluice.dev/v1alpha1
kind: XdpAddressSet
metadata: {name: strangers}
spec:
  entries: [{cidr: 203.0.113.0/24}]
  configMaps: [{namespace: lists, name: blocked, key: v4}]
";

fn service_accounts_have_no_extra_permissions(server: &Server) {
    for (verb, what) in [
        ("create", "xdpfilters.sluice.dev"),
        ("patch", "xdpfilters.sluice.dev"),
        ("delete", "xdpfilters.sluice.dev"),
        ("patch", "services"),
        ("patch", "xdpprotections.sluice.dev"),
        ("list", "secrets"),
        ("get", "configmaps"),
        ("get", "pods"),
        ("delete", "pods"),
        ("delete", "nodes"),
        ("create", "serviceaccounts/token"),
    ] {
        assert!(!server.may("sluice-operator", verb, what), "the operator may {verb} {what}");
        assert!(!server.may("sluice-agent", verb, what), "an agent may {verb} {what}");
    }
    for (verb, what) in [
        ("list", "xdpfilters.sluice.dev"),
        ("create", "tokenreviews.authentication.k8s.io"),
        ("create", "subjectaccessreviews.authorization.k8s.io"),
    ] {
        assert!(server.may("sluice-operator", verb, what), "the operator may not {verb} {what}");
        assert!(!server.may("sluice-agent", verb, what), "an agent may {verb} {what}");
    }
}

/// Returns a valid identity for node-b.
fn invalid_credentials_are_rejected(server: &Server, agent: &Agent<'_>) -> Admitted {
    let refused = |token: &str, words: &str| {
        let status = agent.enroll(token).map(|identity| identity.node).expect_err(words);
        assert_eq!(status.code(), Code::Unauthenticated, "{status}");
        assert!(status.message().contains(words), "{status}");
    };
    refused("no token at all", "the API server rejected the token");
    // Every pod has one of these, with the API server's own audience.
    refused(&server.token_of_pod("agent-b", &[]), "the API server rejected the token");
    refused(&server.token_of_pod("agent-b", &["another"]), "the API server rejected the token");
    refused(&server.token_of_pod("other", &[AUDIENCE]), "sluice-system:other is not");
    // This token belongs to the agents' account but is not bound to a pod, so it identifies no node.
    refused(&server.token("sluice-agent", &[AUDIENCE]), "not bound to a node");

    // A certificate is valid for one node, regardless of the name that the agent claims.
    let identity = agent.enroll(&server.token_of_pod("agent-b", &[AUDIENCE])).unwrap();
    let status = agent.sync(&identity, "node-a").map(drop).expect_err("another node's name");
    assert_eq!(status.code(), Code::PermissionDenied, "{status}");
    identity
}

mod slow {
    use super::*;

    #[test]
    fn authentication_rbac_and_gitops_work_with_the_charts_roles() {
        let server = Server::start("slid");
        let mut scenarios = Scenarios::from_env();
        scenarios.run("unreconciled", || gitops::unreconciled_objects_are_not_healthy(&server));
        scenarios.run("recreated", || gitops::a_recreated_object_does_not_get_the_old_status(&server));
        let operator = server.start_operator();
        scenarios
            .run("operator-permissions", || the_operator_reads_and_writes_with_its_own_permissions(&server));
        scenarios.run("service-accounts", || service_accounts_have_no_extra_permissions(&server));
        scenarios.run("agent-account", || users::an_agents_account_reads_nothing(&server));
        scenarios.run("config-map", || a_set_follows_its_config_map(&server));
        scenarios.run("pod-address", || a_pod_keeps_its_address(&server));
        scenarios.run("service", || services::a_service_is_served_edited_and_released(&server));

        let agent = Agent::at(&operator);
        operator.wait_for_metric("sluice_nodes_without_agent 3");
        let identity = agent.enroll(&server.token_of_pod("agent-a", &[AUDIENCE])).unwrap();
        assert_eq!(identity.node, "node-a");
        let mut stream = agent.sync(&identity, "node-a").unwrap();
        server.wait_for_condition("xdpnode/node-a", "Connected");
        operator.wait_for_metric("sluice_nodes_without_agent 2");
        scenarios.run("drops", || {
            users_see_only_drops_of_policies_they_may_list(&server, &operator, &agent, &mut stream)
        });
        scenarios.run("certificate-users", || {
            certificates::certificate_users_have_exactly_their_own_permissions(&server, &operator)
        });
        // The operator's permissions also cover the cleanup after a node is deleted.
        server.kubectl(&["delete", "node", "node-a"]);
        drop(stream);
        let gone = || Ok(server.cluster.object("xdpnode", "node-a").is_err().then_some(()));
        eventually(PATIENCE, gone)
            .unwrap_or_else(|error| panic!("the XdpNode was not deleted: {error:#}\n{}", operator.log()));

        let identity = invalid_credentials_are_rejected(&server, &agent);
        scenarios.run("stalled", || status_writes::policies_without_nodes_become_stalled(&server));
        scenarios.run("events", || status_writes::changes_emit_events(&server, &agent, &identity));
        let stream = status_writes::connect(&server, &agent, &identity);
        status_writes::wait_for(&server, "node-b", "Connected", 2);
        drop((stream, agent));
        drop(operator);
        let operator = server.start_operator();
        let agent = Agent::at(&operator);
        let stream = status_writes::connect(&server, &agent, &identity);
        scenarios.run("no-writes", || status_writes::unchanged_objects_cause_no_writes(&server));
        drop(stream);
        scenarios.run("lost-node", || a_lost_node_waits_for_its_agent(&server, &operator, &agent));
        scenarios.run("no-agent", || status_writes::a_node_that_never_had_its_agent_is_not_ready(&server));
        scenarios.run("mitigation", || mitigations::a_mitigation_outlives_its_protection(&server, &operator));
        drop(agent);
        drop(operator);
        mitigations::leave_stray(&server);
        let operator = server.start_operator();
        // A restarted operator writes no policy's status while it waits for the agents that it knows.
        let agent = Agent::at(&operator);
        let stream = status_writes::connect(&server, &agent, &identity);
        scenarios.run("no-diff", || status_causes_no_diff(&server));
        drop((stream, agent));
        scenarios.run("admission", || the_chart_is_admitted(&server));
        scenarios.run("used-permissions", || each_permission_is_used(&server));
        scenarios.run("required-permissions", || each_permission_is_required(&server, operator));
    }
}
