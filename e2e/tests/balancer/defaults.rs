//! Tests static backends with the default health check and the default drains.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use nix::sys::signal::Signal;
use serde_json::json;

use super::echo::Connection;
use super::fixture::PATIENCE;
use super::lan::{Lan, VIPS, backends, sh, v4};

const VIP: &str = VIPS[0];

impl Lan {
    fn write_with_weights(&self, weights: [u16; 2]) {
        self.write(
            "web",
            json!({"addresses": [VIP], "backends": backends([v4(2), v4(3)].into_iter().zip(weights))}),
        );
    }

    /// Waits until 20 new connections in a row reach exactly these nodes.
    fn wait_for_nodes(&self, expected: &[usize]) {
        self.wait_until(&format!("the nodes {expected:?} serve"), || {
            let answers: Result<BTreeSet<_>, _> = (0..20).map(|_| self.ask(VIP, 80, 1)).collect();
            answers.is_ok_and(|nodes| nodes.iter().eq(expected))
        });
    }
}

#[test]
fn a_static_backend_is_checked_by_default_and_drains_until_its_connections_end() {
    let lan = Lan::open("sldc", &["edge", "web", "web"]);
    let _first_server = lan.serve(2, "::", 80);
    let second_server = lan.serve(3, "::", 80);
    lan.write_with_weights([1, 1]);
    lan.wait_for_nodes(&[2, 3]);
    drop(second_server);
    lan.wait_until("one backend is unhealthy", || lan.status("web")["healthy"] == "1/2");
    lan.wait_for_nodes(&[2]);

    let vip = SocketAddr::new(VIP.parse().unwrap(), 80);
    let mut held = lan.client.inside(move || Ok(Connection::open(vip, PATIENCE)?)).unwrap();
    let _second_server = lan.serve(3, "::", 80);
    lan.wait_for_nodes(&[2, 3]);
    lan.write_with_weights([0, 1]);
    let message = || lan.status("web")["backends"][0]["message"].clone();
    lan.wait_until("the status counts", || message() == "draining: it keeps 1 connection until it ends");
    assert_eq!(held.exchange("x").unwrap(), 2);
    drop(held);
    lan.wait_until("the drain is over", || message().is_null());
}

#[test]
fn a_default_check_that_fails_everywhere_stops_no_traffic() {
    let lan = Lan::open("sldf", &["edge", "web", "web"]);
    let _servers = [2, 3].map(|node| lan.serve(node, "::", 80));
    for node in [2, 3] {
        let chain = format!(
            "chain input {{ type filter hook input priority 0; ip saddr {} tcp dport 80 drop; }}",
            v4(1)
        );
        sh(lan.node(node), &format!("nft 'table ip wall {{ {chain}; }}'"));
    }
    lan.write_with_weights([1, 1]);
    lan.wait_until("the status explains", || lan.ready("web")["reason"] == "ChecksFailing");
    assert!(lan.ready("web")["message"].as_str().unwrap().contains("spec.healthCheck.enabled"));
    lan.wait_until("no backend counts as healthy", || lan.status("web")["healthy"] == "0/2");
    lan.wait_for_nodes(&[2, 3]);

    let unchecked = json!({"enabled": false});
    lan.write(
        "web",
        json!({"addresses": [VIP], "backends": backends([(v4(2), 1), (v4(3), 1)]), "healthCheck": unchecked}),
    );
    lan.wait_until("Ready", || lan.ready("web")["status"] == "True");
    lan.wait_for_nodes(&[2, 3]);
    assert_eq!(lan.status("web")["backends"][0]["health"], "Unknown");
}

#[test]
fn a_backend_that_shuts_down_drains_unless_it_is_the_last() {
    let mut lan = Lan::open("slds", &["edge", "web", "web"]);
    let _first_server = lan.serve(2, "::", 80);
    lan.write_with_weights([1, 1]);
    lan.wait_for_nodes(&[2]);
    let vip = SocketAddr::new(VIP.parse().unwrap(), 80);
    let mut held = lan.client.inside(move || Ok(Connection::open(vip, PATIENCE)?)).unwrap();

    lan.fleet.edges[1].agent.as_ref().unwrap().signal(Signal::SIGUSR2).unwrap();
    let message = || lan.status("web")["backends"][0]["message"].clone();
    lan.wait_until("the status explains", || message() == "the machine is shutting down");
    lan.wait_for_nodes(&[2]);

    let _second_server = lan.serve(3, "::", 80);
    lan.wait_for_nodes(&[3]);
    assert_eq!(held.exchange("x").unwrap(), 2);

    lan.fleet.edges[1].agent.take().unwrap().stop(PATIENCE).unwrap();
    lan.fleet.start_agent(1).unwrap();
    lan.wait_for_nodes(&[2, 3]);
}

#[test]
fn a_machine_that_shuts_down_hands_its_vip_over() {
    let lan = Lan::open("sldh", &["edge", "edge", "web"]);
    let _server = lan.serve(3, "::", 80);
    lan.write("web", json!({"addresses": [VIP], "backends": backends([(v4(3), 1)])}));
    lan.wait_served(VIP, 80, 3);
    let announcer = || lan.status("web")["announcements"][0]["node"].clone();
    lan.wait_until("a node announces the VIP", || announcer().is_string());
    let leaving = if announcer() == "edge-1" { 1 } else { 2 };

    lan.fleet.edges[leaving - 1].agent.as_ref().unwrap().signal(Signal::SIGUSR2).unwrap();
    lan.wait_until("the other node has the VIP", || announcer() == format!("edge-{}", 3 - leaving));
    assert_eq!(sh(lan.node(leaving), "ip route show table all | grep -c 'table 5353' || true"), "0");
    let other_mac = sh(lan.node(3 - leaving), "ip -brief link show eth0 | awk '{print $3}'");
    assert!(sh(&lan.fleet.hub, &format!("ip neigh show {VIP}")).contains(&other_mac));
}
