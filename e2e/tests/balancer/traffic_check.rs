//! Tests `kubectl sluice check --traffic` on a working LAN, and with stand-ins for the faults of real networks.

use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use serde_json::json;
use sluice_e2e::protection::{PROTECTION, protection};

use super::echo::Server;
use super::fixture::PATIENCE;
use super::lan::{Lan, VIPS, backends, sh, v4, v6};

const PORT: u16 = 9466;

/// Node 1 balances to node 2, and both are protected.
fn protect_and_balance(lan: &Lan) -> Server {
    let server = lan.serve(2, "::", 80);
    lan.fleet.write_policy("protection.yaml", &protection(&[])).unwrap();
    lan.write("web", json!({"backends": backends([(v4(2), 1), (v6(2), 1)])}));
    lan.fleet.wait_ready(PROTECTION, 2, "", 3 * PATIENCE).unwrap();
    lan.fleet.wait_ready("web", 1, "", 3 * PATIENCE).unwrap();
    VIPS.iter().for_each(|vip| lan.wait_served(vip, 80, 2));
    server
}

#[track_caller]
fn assert_says(lan: &Lan, texts: &[&str]) {
    let report = lan.fleet.check_traffic(&["--node", "edge-1"]).unwrap();
    assert!(report.only_says(texts), "{texts:?}: {:#?}{}", report.problems(), lan.fleet.log_tails());
}

#[track_caller]
fn assert_passes(lan: &Lan) {
    let report = lan.fleet.check_traffic(&[]).unwrap();
    assert_eq!((report.problems(), report.passes()), (vec![], [4, 4, 4, 4, 2]), "{}", lan.fleet.log_tails());
    assert_eq!([&report.0[0]["driver"], &report.0[0]["kernel"]], ["veth", &sh(&lan.client, "uname -r")]);
}

#[test]
fn a_working_network_passes_repeatedly_within_the_budget_and_undisturbed() {
    let lan = Lan::open("sltc", &["edge", "backend"]);
    lan.wait_until("both nodes take part", || lan.fleet.check_traffic(&[]).unwrap().passes()[0] == 4);
    assert_says(&lan, &["Unknown drop", "XdpProtection", "does not interrupt the link"]);
    assert!(!lan.fleet.is_attached(0).unwrap());
    let _server = protect_and_balance(&lan);

    lan.set_firewall(&format!(
        "ip saddr {} counter comment \"sent\"; ip6 saddr {} counter comment \"sent\"",
        v4(1),
        v6(1)
    ));
    assert_passes(&lan);
    let counters = sh(&lan.fleet.hub, "nft list ruleset | sed -n 's/.*packets \\([0-9]*\\).*sent.*/\\1/p'");
    let sent: u32 = counters.lines().map(|count| count.parse::<u32>().unwrap()).sum();
    println!("node 1 sent {sent} packets");
    assert!((300..1000).contains(&sent), "{sent}");

    // The second check finds both nodes trusted. Meanwhile another host sends to the check's own port.
    lan.set_firewall("accept");
    let chain =
        format!("type filter hook input priority 0; ip saddr 198.51.100.2 udp dport {PORT} counter drop");
    sh(lan.node(1), &format!("nft 'table ip seen {{ chain input {{ {chain}; }}; }}'"));
    let stranger = lan.client.inside(|| Ok(UdpSocket::bind("0.0.0.0:0")?)).unwrap();
    let mut sent = 0;
    std::thread::scope(|scope| {
        let check = scope.spawn(|| assert_passes(&lan));
        while !check.is_finished() {
            sent += stranger.send_to(b"x", (v4(1), PORT)).unwrap();
            std::thread::sleep(Duration::from_millis(10));
        }
    });
    lan.wait_until("all of the other host's datagrams arrive", || {
        sh(lan.node(1), "nft list ruleset").contains(&format!("packets {sent} "))
    });

    let _taken = lan.node(1).inside(|| Ok(UdpSocket::bind(SocketAddr::new(v4(1), PORT))?)).unwrap();
    assert_says(&lan, &["Unknown control", "cannot listen", "--port"]);
    let error = lan.fleet.check_traffic(&["--node", "198.51.100.2"]).unwrap_err();
    assert!(error.to_string().contains("no node is named"), "{error}");

    lan.fleet.write_policy("protection.yaml", &protection(&["mode: Observe"])).unwrap();
    lan.wait_until("the nodes only observe", || {
        lan.fleet.statuses().unwrap().iter().any(|status| status.mode == "Observe" && status.ready == "True")
    });
    let report = lan.fleet.check_traffic(&["--port", "9467"]).unwrap();
    assert!(report.only_says(&["Unknown drop", "in mode Auto"]), "{report:#?}");
}

mod slow {
    use super::*;

    #[test]
    fn each_fault_of_the_network_is_named() {
        let lan = Lan::open("sltf", &["edge", "backend"]);
        let _server = protect_and_balance(&lan);
        let faults: [(&str, &[&str]); 7] = [
            ("udp dport 9466 drop", &["Unknown control", "open UDP port 9466"]),
            ("meta length > 1400 drop", &["Failed", "1500 bytes", "MTU"]),
            ("tcp sport 9466 tcp flags == ack drop", &["Failed transmit: 0 of 32"]),
            (
                "tcp sport 9466 tcp flags == ack tcp dport & 2 == 2 drop",
                &["Failed transmit", "bond's members"],
            ),
            ("tcp sport 9466 tcp flags == ack @th,128,16 set 1", &["Failed transmit", "wrong TCP checksum"]),
            ("tcp flags == rst drop", &["Failed challenge", "the reset from edge-2 does not arrive"]),
            ("ct state invalid drop", &["Failed balance", "replies from the VIP", "security group"]),
        ];
        for (rule, texts) in faults {
            lan.set_firewall(rule);
            assert_says(&lan, texts);
        }
    }

    /// Azure's virtual function has the MAC address of its synthetic NIC, and normally runs that NIC's program.
    #[test]
    fn a_virtual_function_is_defended_only_with_the_program() {
        let lan = Lan::open("sltv", &["edge", "backend"]);
        let mac = sh(lan.node(1), "ip -brief link show eth0 | awk '{print $3}'");
        sh(
            lan.node(1),
            &format!(
                "ip link add vf0 address {mac} type veth peer name to-vf netns {}",
                lan.fleet.hub.name()
            ),
        );
        sh(
            lan.node(1),
            "sysctl -qw net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.vf0.rp_filter=0; ip link set vf0 up",
        );
        let _server = protect_and_balance(&lan);
        sh(
            &lan.fleet.hub,
            "ethtool -K to-vf tx off gro on; ip link set to-vf up; tc qdisc add dev to-edge-1 clsact
         tc filter add dev to-edge-1 egress protocol ip u32 match ip protocol 17 0xff action mirred egress redirect dev to-vf",
        );
        assert_says(&lan, &["Failed drop: 64 of 64 datagrams were delivered", "virtual function"]);
        sh(
            lan.node(1),
            r"bpftool net attach xdpdrv id $(ip link show eth0 | sed -n 's/.*prog.xdp id \([0-9]*\).*/\1/p') dev vf0",
        );
        lan.wait_until("the check passes", || {
            lan.fleet.check_traffic(&["--node", "edge-1"]).unwrap().problems().is_empty()
        });
    }
}
