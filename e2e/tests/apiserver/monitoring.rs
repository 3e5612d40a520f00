//! Causes outages in a cluster with two real agents, and checks the alerts and the CLI during each.

use std::time::Duration;

use serde_json::{Value, json};
use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_e2e::harness::scenarios::Scenarios;
use sluice_testkit::process::eventually;
use tempfile::TempDir;

use super::fault_proxy::FaultProxy;
use super::outages::{POD, start_operator};
use super::server::Server;
use super::{AUDIENCE, services};
use crate::alerts;
use crate::cli::fleet::Cli;

/// The pool has these two addresses, on the LAN of the first node.
const FIRST: &str = "10.80.1.200";
const SECOND: &str = "10.80.1.201";

fn start(server: &Server, fleet: &mut Fleet) {
    server.kubectl(&["delete", "nodes", "--all"]);
    fleet.route_between_edges().unwrap();
    fleet.operator = Some(start_operator(server, fleet));
    for number in [1, 2] {
        let node = format!("edge-{number}");
        server.cluster.apply(&POD.replace("-1", &format!("-{number}"))).unwrap();
        let status = json!({"status": {"addresses": [{"type": "InternalIP", "address": format!("10.80.{number}.2")}]}});
        server.kubectl(&[
            "patch",
            "node",
            &node,
            "--subresource=status",
            "--type=merge",
            "--patch",
            &status.to_string(),
        ]);
        let token = server.token_of_pod(&format!("agent-{number}"), &[AUDIENCE]);
        std::fs::write(fleet.options.directory.join(format!("{node}.token")), token).unwrap();
        fleet.start_agent(number - 1).unwrap();
    }
    for (kind, spec) in [
        ("XdpAddressPool", json!({"addresses": [format!("{FIRST}-{SECOND}")]})),
        ("XdpFilter", json!({"interfaces": {"names": ["eth0"]}, "rules": rules("5000")})),
    ] {
        let name = kind.trim_start_matches("Xdp").to_lowercase();
        let object = json!({"apiVersion": "sluice.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec});
        server.cluster.apply(&object.to_string()).unwrap();
    }
    expose(server, "shop");
    alerts::expect(fleet, &[]);
    services::expect(server, "shop", Some(FIRST), "Programmed");
    let ready = r#"sluice_ready{kind="Service",namespace="default",name="shop",reason="Programmed"}"#;
    assert_eq!(fleet.metric(ready).unwrap(), 1);
}

fn rules(port: &str) -> Value {
    json!([{"name": "closed", "action": "Drop", "match": {"protocols": ["UDP"], "destinationPorts": [port]}}])
}

fn expose(server: &Server, name: &str) {
    services::set_endpoints(server, name, &["edge-1"]);
    services::apply(server, name, json!({}));
}

fn patch(server: &Server, object: &str, spec: Value) {
    server.kubectl(&["patch", object, "--type=merge", "--patch", &json!({"spec": spec}).to_string()]);
}

fn assert_the_cli_shows(fleet: &Fleet, problem: &str) {
    for command in ["status", "top -o json"] {
        let printed = Cli(fleet).run(command).succeeds();
        assert!(printed.contains(problem), "{command}: {printed}");
    }
    let printed = Cli(fleet).run("nodes edge-1").succeeds();
    assert!(printed.contains(problem) || printed.contains("Problems elsewhere"), "{printed}");
}

fn dead_services(server: &Server, fleet: &Fleet) {
    let address = |verb| fleet.hub.ip(&["address", verb, SECOND, "dev", "to-edge-1"]).unwrap();
    address("add");
    expose(server, "taken");
    alerts::expect(fleet, &["SluiceServiceNotReady taken AddressInUse"]);
    expose(server, "late");
    services::set_endpoints(server, "shop", &[]);
    let expected = [
        "SluiceServiceNotReady late PoolExhausted",
        "SluiceServiceNotReady shop NoHealthyBackends",
        "SluiceServiceNotReady taken AddressInUse",
    ];
    alerts::expect(fleet, &expected);
    assert_the_cli_shows(fleet, "Service/default/late: PoolExhausted");
    server.kubectl(&["delete", "service", "late", "taken"]);
    services::set_endpoints(server, "shop", &["edge-1"]);
    address("del");
}

/// The Services return first, and in an order that exchanges their addresses.
fn a_restore_from_a_backup(server: &Server, fleet: &Fleet) {
    expose(server, "api");
    services::expect_generated(server, "api", ".spec.addresses[0]", SECOND);
    let mut backup: Value = serde_json::from_str(&server.kubectl(&["get", "xlb", "-o=json"])).unwrap();
    for copy in backup["items"].as_array_mut().unwrap() {
        copy["metadata"].as_object_mut().unwrap().retain(|field, _| field == "name" || field == "labels");
        copy.as_object_mut().unwrap().remove("status");
    }
    server.kubectl(&["delete", "service", "shop", "api"]);
    Cli(fleet).until("status -o json", |status| !status.to_string().contains("XdpLoadBalancer"));
    assert_eq!(["api", "shop"].map(|name| services::serve(server, name)), [FIRST, SECOND]);
    server.cluster.apply(&backup.to_string()).unwrap();
    services::apply(server, "api", json!({"ports": [{"port": 443}]}));
    services::expect_generated(server, "api", ".spec.ports[*].port", "443");
    services::expect(server, "shop", Some(FIRST), "Programmed");
    services::expect(server, "api", Some(SECOND), "Programmed");
    alerts::expect(fleet, &[]);
    server.kubectl(&["delete", "service", "api"]);
}

fn mistyped_selectors(server: &Server, fleet: &Fleet) {
    let select = |selector: Value| {
        for object in ["xdpfilter/filter", "xdpaddresspool/addresspool"] {
            patch(server, object, json!({"nodeSelector": selector}));
        }
    };
    select(json!({"matchLabels": {"role": "egde"}}));
    let expected = [
        "SluiceObjectNotReady addresspool NoNodes",
        "SluiceObjectNotReady filter NoNodes",
        "SluiceServiceNotReady shop NoNodes",
    ];
    alerts::expect(fleet, &expected);
    select(Value::Null);
    alerts::expect(fleet, &[]);
    // A mistyped filter leaves the Service Ready.
    patch(server, "xdpfilter/filter", json!({"interfaces": {"names": ["eht0"]}}));
    alerts::expect(fleet, &["SluicePolicyRejected filter InterfaceMissing"]);
    assert_the_cli_shows(fleet, "InterfaceMissing");
    patch(server, "xdpfilter/filter", json!({"interfaces": {"names": ["eth0"]}}));
    server.wait_for_condition("xdpfilter/filter", "Programmed");
}

fn a_filtered_service(server: &Server, fleet: &Fleet) {
    let closed = json!([{"name": "web", "action": "Drop", "match": {"destinationPorts": ["80"]}}]);
    patch(server, "xdpfilter/filter", json!({"rules": closed}));
    let name = server.kubectl(&["get", "xlb", "-o=jsonpath={.items[0].metadata.name}"]);
    alerts::expect(fleet, &[&format!("SluiceServiceFiltered {} ShadowedByFilter", name.trim())]);
    assert_the_cli_shows(fleet, "rule web of filter drops all clients");
    patch(server, "xdpfilter/filter", json!({"rules": rules("5000")}));
    alerts::expect(fleet, &[]);
}

fn a_healthy_rollout(server: &Server, fleet: &Fleet) {
    let rollout = json!({"steps": [{"nodes": "50%", "hold": "1h"}]});
    patch(server, "xdpfilter/filter", json!({"rules": rules("5001"), "rollout": rollout}));
    server.wait_for_condition("xdpfilter/filter", "RollingOut");
    alerts::expect(fleet, &[]);
    patch(server, "xdpfilter/filter", json!({"rollout": null}));
    server.wait_for_condition("xdpfilter/filter", "Programmed");
}

fn a_lost_api_server(server: &Server, fleet: &mut Fleet, proxy: &FaultProxy) {
    let log = || fleet.operator.as_ref().unwrap().log();
    let before = log().len();
    proxy.close();
    alerts::expect(fleet, &["SluiceApiServerLost"]);
    assert_the_cli_shows(fleet, "ApiServer: Unreachable");
    std::thread::sleep(Duration::from_secs(5));
    let during = log().split_off(before);
    println!("{during}");
    assert!((1..=10).contains(&during.lines().count()));

    fleet.operator = None;
    fleet.operator = Some(start_operator(server, fleet));
    alerts::expect(fleet, &["SluiceApiServerLost"]);
    proxy.open();
    alerts::expect(fleet, &[]);
}

mod slow {
    use super::*;

    #[test]
    fn each_outage_fires_an_alert_that_names_its_cause() {
        let (server, directory) = (Server::start_without_agents("slmo"), TempDir::new().unwrap());
        let mut fleet = Fleet::build(Options::unique("slmo", 2, directory.path())).unwrap();
        let proxy = FaultProxy::start(&fleet.hub, server.cluster.state().join("api.sock"));
        start(&server, &mut fleet);
        let mut scenarios = Scenarios::from_env();
        scenarios.run("dead-services", || dead_services(&server, &fleet));
        scenarios.run("restore", || a_restore_from_a_backup(&server, &fleet));
        scenarios.run("selectors", || mistyped_selectors(&server, &fleet));
        scenarios.run("filtered-service", || a_filtered_service(&server, &fleet));
        scenarios.run("rollout", || a_healthy_rollout(&server, &fleet));
        scenarios.run("lost-api-server", || a_lost_api_server(&server, &mut fleet, &proxy));
        scenarios.run("lost-node", || {
            fleet.edges[1].agent = None;
            fleet.edges[1].netns.ip(&["link", "set", "eth0", "down"]).unwrap();
            alerts::expect(&fleet, &["SluiceNodesNotReached edge-2"]);
        });
        scenarios.run("lost-etcd", || {
            server.cluster.script("control-plane.sh", &["stop", "etcd"]).unwrap();
            let is_noticed =
                || Ok(Cli(&fleet).run("status").succeeds().contains("ApiServer: Unreachable").then_some(()));
            eventually(Duration::from_secs(120), is_noticed).unwrap();
            alerts::expect(&fleet, &["SluiceApiServerLost", "SluiceNodesNotReached edge-2"]);
        });
    }
}
