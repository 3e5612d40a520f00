//! Tests the Service controller and `backends.service` against a real API server.
//!
//! No agent runs, so a valid balancer has the reason `NoNodes`. No controller runs either, so the tests write the EndpointSlices.

use std::time::Duration;

use serde_json::{Value, json};
use sluice_e2e::harness::scenarios::Scenarios;
use sluice_testkit::process::eventually;

use super::PATIENCE;
use super::roles::Roles;
use super::server::Server;
use super::status_writes::writes;

/// Creates or changes a Service of Sluice's class. `fields` override its spec.
pub fn apply(server: &Server, name: &str, fields: Value) {
    let mut spec =
        json!({"type": "LoadBalancer", "loadBalancerClass": "sluice.dev/xdp", "ports": [{"port": 80}]});
    for (field, value) in fields.as_object().unwrap() {
        spec[field] = value.clone();
    }
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec});
    server.cluster.apply(&service.to_string()).unwrap();
}

/// Creates a Service and returns its address.
pub fn serve(server: &Server, name: &str) -> String {
    apply(server, name, json!({}));
    wait_for_address(server, name)
}

fn wait_for_address(server: &Server, name: &str) -> String {
    let has_address = |service: &Value| address(service).is_some();
    address(&server.cluster.wait_for("service", name, PATIENCE, has_address).unwrap()).unwrap().to_owned()
}

fn address(service: &Value) -> Option<&str> {
    service["status"]["loadBalancer"]["ingress"][0]["ip"].as_str()
}

/// Waits until a Service has this address and reason, and returns the condition's message.
pub fn expect(server: &Server, name: &str, ip: Option<&str>, reason: &str) -> String {
    let condition = |service: &Value| service["status"]["conditions"][0].clone();
    let fits = |service: &Value| address(service) == ip && condition(service)["reason"] == reason;
    let found = condition(&server.cluster.wait_for("service", name, PATIENCE, fits).unwrap());
    assert_eq!(found["type"], "sluice.dev/Ready");
    found["message"].as_str().unwrap().to_owned()
}

/// Waits until the balancers that were generated for a Service have these values, one for each.
pub fn expect_generated(server: &Server, service: &str, path: &str, expected: &str) {
    let (label, format) =
        (format!("-l=sluice.dev/service={service}"), format!("-o=jsonpath={{.items[*]{path}}}"));
    let read = || server.kubectl(&["get", "xlb", &label, &format]);
    eventually(PATIENCE, || Ok((read() == expected).then_some(())))
        .unwrap_or_else(|_| panic!("{service} has {path} {:?}, not {expected:?}", read()));
}

fn expect_event(server: &Server, object: &str, reason: &str) {
    let selector = format!("--field-selector=involvedObject.name={object},reason={reason}");
    let exists = || Ok((!server.kubectl(&["get", "events", &selector, "-o=name"]).is_empty()).then_some(()));
    eventually(PATIENCE, exists).unwrap_or_else(|_| panic!("{object} has no Event {reason}"));
}

pub fn set_endpoints(server: &Server, service: &str, nodes: &[&str]) {
    let endpoint =
        |(index, node)| json!({"addresses": [format!("10.244.0.{}", index + 1)], "nodeName": node});
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": {"name": service, "labels": {"kubernetes.io/service-name": service}},
        "endpoints": nodes.iter().enumerate().map(endpoint).collect::<Vec<_>>(),
    });
    server.cluster.apply(&slice.to_string()).unwrap();
}

pub fn give_nodes_addresses(server: &Server) {
    for (node, ip) in [("node-a", "203.0.113.1"), ("node-b", "192.0.2.12")] {
        let addresses =
            json!([{"type": "ExternalIP", "address": "198.51.100.1"}, {"type": "InternalIP", "address": ip}]);
        let patch = json!({"status": {"addresses": addresses}}).to_string();
        server.kubectl(&["patch", "node", node, "--subresource=status", "--type=merge", "--patch", &patch]);
    }
}

/// Uses each of the Service controller's RBAC permissions.
pub fn a_service_is_served_edited_and_released(server: &Server) {
    let ip = serve(server, "brief");
    expect_event(server, "brief", "AddressAssigned");
    apply(server, "brief", json!({"ports": [{"port": 81}]}));
    expect_generated(server, "brief", ".spec.ports[*].port", "81");
    // No node has an agent. Such nodes count only once they are a minute old, and this test can take that long to get here.
    let lacks_nodes = |service: &Value| {
        let condition = &service["status"]["conditions"][0];
        address(service) == Some(&ip)
            && condition["type"] == "sluice.dev/Ready"
            && matches!(condition["reason"].as_str(), Some("NoNodes" | "Unreachable"))
    };
    server.cluster.wait_for("service", "brief", PATIENCE, lacks_nodes).unwrap();
    apply(server, "brief", json!({"type": "ClusterIP", "loadBalancerClass": null}));
    expect_generated(server, "brief", ".metadata.name", "");
    let is_clean = |service: &Value| service["status"] == json!({"loadBalancer": {}});
    server.cluster.wait_for("service", "brief", PATIENCE, is_clean).unwrap();
    server.kubectl(&["delete", "service", "brief"]);
}

fn an_address_is_shared_and_bad_requests_are_reported(server: &Server) {
    let on = |port: Value| json!({"loadBalancerIP": "203.0.113.2", "ports": [port]});
    apply(server, "beside", on(json!({"port": 80})));
    let message = expect(server, "beside", None, "Conflict");
    assert!(message.contains("80/TCP of 203.0.113.2 is used by XdpLoadBalancer/default/shop-"), "{message}");
    expect_event(server, "beside", "Conflict");
    apply(server, "beside", on(json!({"port": 443})));
    expect(server, "beside", Some("203.0.113.2"), "NoNodes");
    apply(server, "beside", on(json!({"port": 444, "protocol": "SCTP"})));
    expect(server, "beside", Some("203.0.113.2"), "Invalid");
    expect_generated(server, "beside", ".spec.ports[*].port", "443");
    expect(server, "shop", Some("203.0.113.2"), "NoNodes");
}

fn a_users_balancer_is_published(server: &Server) {
    let balancer = super::BALANCER.replace("{static: [{address: 192.0.2.11}]}", "{service: {name: own}}");
    server.cluster.apply(&balancer.replace("{name: shop}", "{name: front}")).unwrap();
    server.wait_for_condition("xdploadbalancer/front", "ServiceNotFound");
    expect_event(server, "front", "ServiceNotFound");
    assert_eq!(serve(server, "own"), "203.0.113.7");
    assert!(expect(server, "own", Some("203.0.113.7"), "NoNodes").starts_with("XdpLoadBalancer front: "));
    expect_generated(server, "own", ".metadata.name", "");
}

fn many_services_come_and_go(server: &Server) {
    let names: Vec<String> = (0..8).map(|number| format!("many-{number}")).collect();
    let spec = "{type: LoadBalancer, loadBalancerClass: sluice.dev/xdp, ports: [{port: 80}]}";
    let service = |name| {
        format!(
            "{{apiVersion: v1, kind: Service, metadata: {{name: {name}, labels: {{many: x}}}}, spec: {spec}}}"
        )
    };
    server.cluster.apply(&names.iter().map(service).collect::<Vec<_>>().join("\n---\n")).unwrap();
    let addresses: std::collections::BTreeSet<String> =
        names.iter().map(|name| wait_for_address(server, name)).collect();
    assert_eq!(addresses.len(), names.len(), "{addresses:?}");
    server.kubectl(&["delete", "service", "-l=many"]);
    names.iter().for_each(|name| expect_generated(server, name, ".metadata.name", ""));
    // An unconfirmed mass deletion would keep the address.
    apply(server, "next", json!({"loadBalancerIP": addresses.first()}));
    expect(server, "next", addresses.first().map(String::as_str), "NoNodes");
}

mod slow {
    use super::*;

    #[test]
    fn services_get_addresses_balancers_and_backends() {
        let server = Server::start_without_agents("slsv");
        give_nodes_addresses(&server);
        let operator = server.start_operator();
        apply(&server, "classless", json!({"loadBalancerClass": null}));
        assert_eq!(serve(&server, "shop"), "203.0.113.2", "node-a has the first address");
        apply(&server, "shop", json!({"externalTrafficPolicy": "Local"}));
        set_endpoints(&server, "shop", &["node-a", "node-b"]);
        expect_generated(&server, "shop", ".status.backends[*].address", "192.0.2.12 203.0.113.1");
        set_endpoints(&server, "shop", &["node-b"]);
        expect_generated(&server, "shop", ".status.backends[*].address", "192.0.2.12");
        let mut scenarios = Scenarios::from_env();
        scenarios.run("life-cycle", || a_service_is_served_edited_and_released(&server));
        scenarios.run("shared-address", || an_address_is_shared_and_bad_requests_are_reported(&server));
        scenarios.run("users-balancer", || a_users_balancer_is_published(&server));
        scenarios.run("many-services", || many_services_come_and_go(&server));

        std::thread::sleep(Duration::from_secs(2));
        let before = writes(&server).len();
        drop(operator);
        let operator = server.start_operator();
        eventually(PATIENCE, || Ok(operator.log().contains("plans committed").then_some(()))).unwrap();
        std::thread::sleep(Duration::from_secs(2));
        let plans = || operator.log().matches("plans committed").count();
        let planned = plans();
        set_endpoints(&server, "classless", &["node-a"]);
        std::thread::sleep(Duration::from_secs(1));
        assert_eq!(plans(), planned, "endpoints that no balancer uses caused a plan");
        assert_eq!(writes(&server)[before..], [""; 0], "a restart caused writes");
        assert_eq!(
            server.cluster.object("service", "classless").unwrap()["status"],
            json!({"loadBalancer": {}})
        );
    }

    /// The chart's RBAC rules and CRDs may be upgraded after the operator.
    #[test]
    fn missing_permissions_and_an_old_crd_block_nothing_else() {
        let server = Server::start_without_agents("slso");
        let mut roles = Roles::read(&server);
        let slices =
            roles.lines().into_iter().find(|line| line.to_string() == "list discovery.k8s.io/endpointslices");
        roles.without(&slices.unwrap());
        let schema = "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/backends/required";
        let patch_crd = |patch: Value| {
            server.kubectl(&[
                "patch",
                "crd",
                "xdploadbalancers.sluice.dev",
                "--type=json",
                "--patch",
                &patch.to_string(),
            ])
        };
        patch_crd(json!([{"op": "add", "path": schema, "value": ["static"]}]));
        let _operator = server.start_operator();
        apply(&server, "early", json!({}));
        let message = expect(&server, "early", None, "WriteFailed");
        assert!(message.contains("spec.backends.static: Required value"), "{message}");
        server.cluster.apply(crate::apiserver::BALANCER).unwrap();
        server.wait_for_condition("xdploadbalancer/shop", "NoNodes");
        patch_crd(json!([{"op": "remove", "path": schema}]));
        let message = expect(&server, "early", Some("203.0.113.1"), "ServiceNotFound");
        assert!(message.contains("apply the RBAC rules"), "{message}");
        roles.restore();
        expect(&server, "early", Some("203.0.113.1"), "NoNodes");
    }
}
