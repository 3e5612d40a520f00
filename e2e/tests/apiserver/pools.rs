//! Tests XdpAddressPools against a real API server. The operator starts without any pool.

use serde_json::{Value, json};

use super::PATIENCE;
use super::server::Server;
use super::services::{apply, expect, expect_generated, give_nodes_addresses, serve, set_endpoints};

fn pool(server: &Server, name: &str, spec: Value) {
    let pool = json!({"apiVersion": "sluice.dev/v1alpha1", "kind": "XdpAddressPool", "metadata": {"name": name}, "spec": spec});
    server.cluster.apply(&pool.to_string()).unwrap();
}

fn expect_usage(server: &Server, name: &str, assigned: u32, available: u32) {
    let fits = |pool: &Value| pool["status"]["ipv4"] == json!({"assigned": assigned, "available": available});
    server.cluster.wait_for("xpool", name, PATIENCE, fits).unwrap();
}

mod slow {
    use super::*;

    #[test]
    fn pools_change_without_a_restart_and_services_keep_their_addresses() {
        let server = Server::start_without_agents("slap");
        give_nodes_addresses(&server);
        let operator = server.start_operator_with("[]");
        apply(&server, "early", json!({"externalTrafficPolicy": "Local"}));
        expect(&server, "early", None, "NoAddressPool");
        pool(&server, "lan", json!({"addresses": ["203.0.113.1-203.0.113.5"]}));
        expect(&server, "early", Some("203.0.113.2"), "NoNodes");
        expect_usage(&server, "lan", 1, 3);
        operator.wait_for_metric(r#"sluice_pool_addresses{pool="lan",family="IPv4",state="available"} 3"#);
        set_endpoints(&server, "early", &["node-b"]);
        expect_generated(&server, "early", ".status.backends[*].address", "192.0.2.12");

        let selectors = json!([{"matchLabels": {"team": "web"}}]);
        pool(&server, "team", json!({"addresses": ["198.18.1.0/24"], "namespaceSelectors": selectors}));
        pool(&server, "preferred", json!({"addresses": ["198.18.2.0/24"], "priority": 5}));
        assert_eq!(serve(&server, "by-priority"), "198.18.2.1");
        server.kubectl(&["label", "namespace", "default", "team=web"]);
        assert_eq!(serve(&server, "by-namespace"), "198.18.1.1");

        pool(&server, "team", json!({"addresses": ["198.18.1.9-198.18.1.1"]}));
        assert!(server.wait_for_condition("xpool/team", "Invalid").contains("spec.addresses[0]"));
        server.kubectl(&["delete", "xpool", "lan"]);
        operator.wait_for_metric("sluice_source_problems 2");
        drop(operator);
        let operator = server.start_operator_with("[]");
        assert_eq!(serve(&server, "after-restart"), "198.18.1.2", "the last valid version stays");
        expect(&server, "early", Some("203.0.113.2"), "NoNodes");
        server.kubectl(&["annotate", "service", "early", "metallb.io/address-pool=preferred"]);
        expect(&server, "early", Some("198.18.2.2"), "NoNodes");
        operator.wait_for_metric("sluice_source_problems 1");

        pool(&server, "twin", json!({"addresses": ["198.18.2.128/25"]}));
        assert!(server.wait_for_condition("xpool/twin", "Conflict").contains("XdpAddressPool preferred"));

        server.kubectl(&["label", "namespace", "default", "team=typo", "--overwrite"]);
        assert_eq!(serve(&server, "excluded"), "198.18.2.3");
        operator.wait_for_metric("sluice_source_problems 2");
        expect(&server, "by-namespace", Some("198.18.1.1"), "NoNodes");
    }
}
