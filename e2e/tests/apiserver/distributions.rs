//! Tests an allow-list on a real node, with the API objects that distributions and CNIs create.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use serde_json::{Value, json};
use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_e2e::harness::scenarios::Scenarios;
use sluice_testkit::process::assert_eventually;
use socket2::{Domain, Socket, Type};
use tempfile::TempDir;

use super::cni::{POLLS, install};
use super::fault_proxy::FaultProxy;
use super::outages::{POD, start_operator};
use super::server::Server;
use super::{AUDIENCE, PATIENCE};

const NODE: &str = "10.80.1.2";
const STRANGER: &str = "198.18.0.7";

/// Registers an edge as a Node with the pod range 10.244.NUMBER.0/24, and starts its agent.
fn join(server: &Server, fleet: &mut Fleet, number: usize, address: &str) {
    let node = format!("edge-{number}");
    server.cluster.apply(&POD.replace("-1", &format!("-{number}"))).unwrap();
    let spec = json!({"spec": {"podCIDRs": [format!("10.244.{number}.0/24")]}});
    server.kubectl(&["patch", "node", &node, "--patch", &spec.to_string()]);
    set_status(server, &node, &json!({"addresses": [{"type": "InternalIP", "address": address}]}));
    let token = server.token_of_pod(&format!("agent-{number}"), &[AUDIENCE]);
    std::fs::write(fleet.options.directory.join(format!("{node}.token")), token).unwrap();
    fleet.start_agent(number - 1).unwrap();
}

fn set_status(server: &Server, node: &str, status: &Value) {
    let patch = json!({"status": status}).to_string();
    server.kubectl(&["patch", "node", node, "--subresource=status", "--type=merge", "--patch", &patch]);
}

fn allow(server: &Server, ports: &[u16]) {
    let ports = Vec::from_iter(ports.iter().map(u16::to_string));
    let spec = json!({
        "interfaces": {"defaultRoute": true}, "defaultAction": "Drop", "allowEstablished": true, "allowCluster": true,
        "rules": [{"name": "open", "action": "Pass", "match": {"protocols": ["TCP"], "destinationPorts": ports}}],
    });
    let filter = json!({"apiVersion": "sluice.dev/v1alpha1", "kind": "XdpFilter", "metadata": {"name": "allow"}, "spec": spec});
    server.cluster.apply(&filter.to_string()).unwrap();
}

/// Whether the node's kernel answers a SYN to this closed port.
fn reaches(fleet: &Fleet, source: &str, port: u16) -> bool {
    fleet.hub.ip(&["address", "replace", source, "dev", "lo"]).unwrap();
    let connect = || {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.bind(&SocketAddr::new(source.parse()?, 0).into())?;
        Ok(socket.connect_timeout(&SocketAddr::new(NODE.parse()?, port).into(), Duration::from_millis(500)))
    };
    fleet.hub.inside(connect).unwrap().unwrap_err().kind() == ErrorKind::ConnectionRefused
}

fn wait_for_warning(server: &Server, part: Option<&str>) {
    let fits = |filter: &Value| match (filter["status"]["warnings"][0]["message"].as_str(), part) {
        (Some(found), Some(part)) => found.contains(part),
        (found, part) => found == part,
    };
    server.cluster.wait_for("xdpfilter", "allow", POLLS, fits).unwrap();
}

fn the_api_port_opens_only_on_a_node(server: &Server, fleet: &Fleet) {
    for (name, address, port) in [("managed", "10.80.9.9", 8443), ("microk8s", NODE, 16443)] {
        assert!(!reaches(fleet, STRANGER, port));
        let slice = json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
            "metadata": {"name": name, "labels": {"kubernetes.io/service-name": "kubernetes"}},
            "endpoints": [{"addresses": [address]}], "ports": [{"name": "https", "port": port}],
        });
        server.cluster.apply(&slice.to_string()).unwrap();
    }
    assert_eventually("the API port", PATIENCE, || reaches(fleet, STRANGER, 16443));
    assert!(!reaches(fleet, STRANGER, 8443));
}

fn join_ports_are_named(server: &Server, fleet: &Fleet) {
    server.kubectl(&["label", "node", "edge-1", "microk8s.io/cluster=true"]);
    for (version, ports) in
        [("v1.34.1", &[19001, 25000][..]), ("v1.34.1+rke2r1", &[9345]), ("v1.34.1+k0s", &[8132])]
    {
        set_status(server, "edge-1", &json!({"nodeInfo": {"kubeletVersion": version}}));
        wait_for_warning(server, Some(&format!("TCP ports {ports:?}")));
        allow(server, ports);
        wait_for_warning(server, None);
        assert_eventually(version, PATIENCE, || reaches(fleet, STRANGER, ports[0]));
    }
}

fn the_pools_of_the_cni_pass(server: &Server, fleet: &Fleet) {
    let pods_pass = || ["10.244.40.129", "10.245.0.7", "10.246.0.7"].map(|pod| reaches(fleet, pod, 53));
    assert_eq!(pods_pass(), [false; 3]);
    install(server, "crd.projectcalico.org/v1", "IPPool", &json!({"cidr": "10.244.0.0/16"}));
    install(server, "cilium.io/v2alpha1", "CiliumPodIPPool", &json!({"ipv4": {"cidrs": ["10.245.0.0/16"]}}));
    let pools = "--from-literal=cluster-pool-ipv4-cidr=10.246.0.0/16 10.80.0.0/16";
    server.kubectl(&["create", "configmap", "cilium-config", "-n=kube-system", pools]);
    assert_eventually("the pods", POLLS, || pods_pass() == [true; 3]);
    wait_for_warning(server, Some("leaves out the CNI's pool 10.80.0.0/16"));
    assert!(!reaches(fleet, "10.80.7.7", 53));
}

mod slow {
    use super::*;

    #[test]
    fn an_allow_list_learns_the_ports_and_pools_of_the_cluster() {
        let (server, directory) = (Server::start_without_agents("sldi"), TempDir::new().unwrap());
        let mut fleet = Fleet::build(Options::unique("sldi", 1, directory.path())).unwrap();
        let _proxy = FaultProxy::start(&fleet.hub, server.cluster.state().join("api.sock"));
        fleet.operator = Some(start_operator(&server, &fleet));
        join(&server, &mut fleet, 1, NODE);
        allow(&server, &[80]);
        server.wait_for_condition("xdpfilter/allow", "Programmed");
        let mut scenarios = Scenarios::from_env();
        scenarios.run("api-port", || the_api_port_opens_only_on_a_node(&server, &fleet));
        scenarios.run("join-ports", || join_ports_are_named(&server, &fleet));
        scenarios.run("cni-pools", || the_pools_of_the_cni_pass(&server, &fleet));
    }
}
