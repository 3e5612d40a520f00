//! Tests that every kind of packet to a VIP arrives, or is answered, on a network with an MTU of 1500.

use std::net::{SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use serde_json::json;
use sluice_e2e::harness::scenarios::Scenarios;

use super::lan::{Lan, VIPS, backends, check, sh, v4, v6};

const BACKEND: usize = 2;

/// The fragments fill the MTU, so they do not fit the tunnel. An IPv6 sender loses one datagram to path MTU discovery.
fn datagrams_arrive_in_fragments(lan: &Lan, vip: &str) {
    let to = SocketAddr::new(vip.parse().unwrap(), 5000);
    let any = if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    let sink = lan.node(BACKEND).spawn(|| UdpSocket::bind("[::]:5000")).join().unwrap().unwrap();
    let source = lan.client.spawn(move || UdpSocket::bind(any)).join().unwrap().unwrap();
    let (datagram, mut buffer): (Vec<u8>, _) = ((0..4000u32).map(|byte| byte as u8).collect(), [0; 5000]);
    if to.is_ipv6() {
        source.send_to(&[0; 1452], to).unwrap();
        lan.wait_until("the client knows the path MTU", || {
            sh(&lan.client, &format!("ip route get {vip}")).contains(" mtu ")
        });
    }
    sink.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    for _ in 0..5 {
        source.send_to(&datagram, to).unwrap();
        let length =
            sink.recv(&mut buffer).unwrap_or_else(|error| panic!("{vip}: {error}{}", lan.fleet.log_tails()));
        assert_eq!(buffer[..length], datagram);
    }
}

fn ping_is_answered_and_unlisted_ports_do_not_loop(lan: &Lan) {
    sh(lan.node(1), "sysctl -qw net.ipv4.ip_forward=1");
    for vip in VIPS {
        sh(&lan.client, &format!("ping -c 1 -W 5 {vip}"));
        let before = lan.counted(vip, "drop");
        assert!(lan.ask(vip, 443, 1).is_err(), "the backend's other services stay private");
        lan.wait_until("the unlisted port is counted", || lan.counted(vip, "drop") > before);
    }
    assert_eq!(
        sh(lan.node(1), "awk '/^Ip: [0-9]/ {print $7}' /proc/net/snmp"),
        "0",
        "packets that the node forwarded"
    );
}

fn a_flushed_neighbour_entry_loses_nothing(lan: &Lan) {
    let unresolved =
        || lan.fleet.counters().unwrap().iter().filter_map(|node| node.stats.get("no_next_hop")).sum::<u64>();
    let before = unresolved();
    let begun = Instant::now();
    while begun.elapsed() < Duration::from_secs(1) {
        sh(lan.node(1), "ip neigh flush dev eth0");
        (0..10).for_each(|_| assert_eq!(lan.ask(VIPS[0], 80, 1001).unwrap(), BACKEND));
    }
    assert_eq!(unresolved(), before);
}

fn a_second_balancer_shares_the_vip(lan: &Lan) {
    let _server = lan.serve(3, "::", 443);
    let ports = json!([{"name": "https", "protocol": "TCP", "port": 443}]);
    lan.write("tls", json!({"ports": ports, "backends": backends([(v4(3), 1)]), "healthCheck": check("tcp", json!({"port": 443}))}));
    lan.wait_served(VIPS[0], 443, 3);
    lan.wait_served(VIPS[0], 80, BACKEND);
}

fn a_backend_that_moves_is_followed(lan: &Lan) {
    let _server = lan.serve(3, "::", 80);
    sh(lan.node(BACKEND), "ip addr add 192.0.2.99/24 dev eth0");
    lan.write(
        "web",
        json!({"backends": backends([("192.0.2.99".parse().unwrap(), 1)]), "draining": {"tcpTimeout": "0s"}}),
    );
    lan.wait_until("the new address is used", || {
        lan.ask(VIPS[0], 80, 1).is_ok() && lan.counted(&format!("{}:80/TCP>192.0.2.99", VIPS[0]), "pass") > 0
    });
    sh(lan.node(BACKEND), "ip addr del 192.0.2.99/24 dev eth0");
    let begun = Instant::now();
    sh(lan.node(3), "ip addr add 192.0.2.99/24 dev eth0");
    lan.wait_served(VIPS[0], 80, 3);
    println!("the moved backend was followed after {:?}", begun.elapsed());
    assert!(begun.elapsed() < Duration::from_secs(1), "{:?}", begun.elapsed());
}

mod alone {
    use super::*;

    #[test]
    fn every_packet_arrives_without_manual_setup() {
        let lan = Lan::open("slpk", &["edge", "web", "web"]);
        let _servers = [80, 8050, 443].map(|port| lan.serve(BACKEND, "::", port));
        let ports = json!([
            {"name": "http", "protocol": "TCP", "port": 80},
            {"name": "range", "protocol": "TCP", "port": 8000, "endPort": 8099},
            {"name": "data", "protocol": "UDP", "port": 5000},
        ]);
        let mut hash = String::new();
        let tunnels = [
            ("IPIP", vec![v4(BACKEND), v6(BACKEND)]),
            ("GUE", vec![v6(BACKEND)]),
            ("GUE", vec![v4(BACKEND)]),
            ("IPIP", vec![v4(BACKEND)]),
        ];
        for (mode, addresses) in tunnels {
            let backends = backends(addresses.into_iter().map(|address| (address, 1)));
            let (forwarding, draining) =
                (json!({"mode": mode}), json!({"tcpTimeout": "0s", "udpTimeout": "0s"}));
            lan.write(
                "web",
                json!({"ports": ports, "backends": backends, "forwarding": forwarding, "draining": draining}),
            );
            hash = lan.fleet.wait_ready("web", 1, &hash, crate::balancer::fixture::PATIENCE).unwrap().hash;
            for vip in VIPS {
                lan.wait_served(vip, 8050, BACKEND);
                sh(&lan.client, "ip route flush cache; ip -6 route flush cache");
                datagrams_arrive_in_fragments(&lan, vip);
                sh(&lan.client, "ip route flush cache; ip -6 route flush cache");
                assert_eq!(lan.ask(vip, 80, 50_000).unwrap(), BACKEND, "an upload to {vip} through {mode}");
            }
        }
        let mut scenarios = Scenarios::from_env();
        scenarios.run("ping", || ping_is_answered_and_unlisted_ports_do_not_loop(&lan));
        scenarios.run("flushed-neighbour", || a_flushed_neighbour_entry_loses_nothing(&lan));
        scenarios.run("second-balancer", || a_second_balancer_shares_the_vip(&lan));
        scenarios.run("moved-backend", || a_backend_that_moves_is_followed(&lan));
    }
}
