//! Tests load balancers behind firewalls and filters that a server's own address works through.

use std::time::Duration;

use serde_json::json;

use super::fixture::PATIENCE;
use super::lan::{Lan, VIPS, backends, check, sh, v4, v6};

const BACKEND: usize = 2;

#[test]
fn uploads_need_no_icmp() {
    let lan = Lan::open("slmss", &["edge", "web"]);
    let _server = lan.serve(BACKEND, "::", 80);
    sh(
        &lan.client,
        "iptables -A INPUT -p icmp -j DROP; ip6tables -A INPUT -p icmpv6 --icmpv6-type packet-too-big -j DROP",
    );
    let mut hash = String::new();
    for (mode, backend) in [("IPIP", v4(BACKEND)), ("GUE", v6(BACKEND))] {
        let draining = json!({"tcpTimeout": "0s"});
        lan.write(
            "web",
            json!({"backends": backends([(backend, 1)]), "forwarding": {"mode": mode}, "draining": draining}),
        );
        hash = lan.fleet.wait_ready("web", 1, &hash, PATIENCE).unwrap().hash;
        for vip in VIPS {
            lan.wait_served(vip, 80, BACKEND);
            assert_eq!(lan.ask(vip, 80, 50_000).unwrap(), BACKEND, "an upload to {vip} through {mode}");
        }
    }
}

#[test]
fn health_checks_pass_a_default_drop_at_tc_ingress() {
    let lan = Lan::open("sltcf", &["edge", "web"]);
    let _server = lan.serve(BACKEND, "::", 80);
    let filter = "{apiVersion: sluice.dev/v1alpha1, kind: XdpFilter, metadata: {name: allow}, spec: {
        nodeSelector: {matchLabels: {role: edge}}, interfaces: {names: [eth0]}, attach: {hook: TcIngress}, defaultAction: Drop,
        rules: [{name: ip, action: Pass, match: {sources: {cidrs: [0.0.0.0/0, '::/0']}}}]}}";
    lan.fleet.write_policy("filter.yaml", filter).unwrap();
    lan.fleet.wait_ready("allow", 1, "", PATIENCE).unwrap();
    lan.write(
        "web",
        json!({"backends": backends([(v4(BACKEND), 1)]), "healthCheck": check("tcp", json!({"port": 80}))}),
    );
    lan.wait_until("the check passes", || lan.status("web")["backends"][0]["health"] == "Healthy");
    lan.wait_served(VIPS[0], 80, BACKEND);
}

mod slow {
    use super::*;

    #[test]
    fn a_node_avoids_a_dead_backend_without_the_operator() {
        let mut lan = Lan::open("slav", &["edge", "web", "web"]);
        let (dying, _server) = (lan.serve(BACKEND, "::", 80), lan.serve(3, "::", 80));
        let both = backends([(v4(BACKEND), 1), (v4(3), 1)]);
        lan.write("web", json!({"backends": both, "healthCheck": check("tcp", json!({"port": 80}))}));
        [BACKEND, 3].into_iter().for_each(|number| lan.wait_served(VIPS[0], 80, number));
        drop(lan.fleet.operator.take());
        drop(dying);
        std::thread::sleep(Duration::from_secs(5));
        lan.wait_until("every connection reaches the live backend", || {
            (0..30).all(|_| lan.ask(VIPS[0], 80, 1).ok() == Some(3))
        });
    }

    #[test]
    fn the_status_names_a_veth_peer_that_discards_tunnel_frames() {
        let lan = Lan::open("slgro", &["edge", "web"]);
        let _server = lan.serve(BACKEND, "::", 80);
        sh(&lan.fleet.hub, "ethtool -K to-edge-1 gro off");
        lan.write("web", json!({"backends": backends([(v4(BACKEND), 1)])}));
        lan.wait_until("the status names GRO", || {
            lan.status("web")["conditions"].to_string().contains("GRO off")
        });
        sh(&lan.fleet.hub, "ethtool -K to-edge-1 gro on");
        lan.fleet.wait_ready("web", 1, "", PATIENCE).unwrap();
        lan.wait_served(VIPS[0], 80, BACKEND);
    }

    #[test]
    fn the_status_names_a_bridge_port_that_merges_packets() {
        let lan = Lan::open("slmrg", &["edge", "web"]);
        let edge = lan.node(1);
        sh(
            edge,
            "ip link add br7 up type bridge; ip link add port up master br7 type veth; ethtool -K port gro on",
        );
        lan.write("web", json!({"backends": backends([(v4(BACKEND), 1)]), "interfaces": {"names": ["br7"]}}));
        let names_the_fix =
            || lan.status("web")["conditions"].to_string().contains("ethtool -K port gro off");
        lan.wait_until("the status names the fix", names_the_fix);
        sh(edge, "ethtool -K port gro off");
        lan.wait_until("the agent notices the fix", || !names_the_fix());
    }
}
