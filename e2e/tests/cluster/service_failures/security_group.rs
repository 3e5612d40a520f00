//! Tests a Service on nodes whose hypervisor tracks their connections, and drops invalid packets.

use std::process::Command;

use serde_json::json;
use sluice_e2e::harness::fleet::traffic_check::TrafficReport;
use sluice_testkit::process::program;

use super::{Lan, NODES};

/// Drops the SYN-ACK of a node that has not received the SYN outside a tunnel, as a firewall on each port of the switch would.
const FIREWALL: &str = "table ip group {
    set opened { typeof ether daddr . ip saddr . tcp sport; flags dynamic; }
    chain forward {
        type filter hook forward priority 0
        tcp dport 80 tcp flags == syn add @opened { ether daddr . ip saddr . tcp sport }
        tcp sport 80 tcp flags == (syn | ack) ether saddr . ip daddr . tcp dport != @opened drop
    }
}";

pub fn a_service_works_without_its_tunnel_behind_a_stateful_firewall(lan: &Lan) {
    let switch = lan.cluster.netns("cp");
    let conditions = || lan.kubectl("get xlb -o=jsonpath={.items[*].status.conditions}");
    let check = || {
        let mut cli = Command::new(program("kubectl-sluice").unwrap());
        TrafficReport::of(lan.cluster.meant_by(&mut cli), &[]).unwrap()
    };
    lan.add_pod("first", NODES[0]);
    lan.add_pod("second", NODES[1]);
    switch.ip(&["link", "set", "br0", "type", "bridge", "nf_call_iptables", "1"]).unwrap();
    switch.run("nft", &[FIREWALL]).unwrap();
    let vips = [lan.expose("cluster", "Cluster", json!({})), lan.expose("local", "Local", json!({}))];
    lan.open(&vips, 40);
    lan.wait("the status explains", || conditions().contains("stateful security group"));
    let mut held = lan.open(&vips, 40);
    let report = check();
    assert!(report.passes()[4] == 0 && report.problems().concat().contains("security group"), "{report:#?}");

    switch.run("nft", &["delete table ip group"]).unwrap();
    switch.ip(&["link", "set", "br0", "type", "bridge", "nf_call_iptables", "0"]).unwrap();
    lan.wait("the tunnel is in use", || !conditions().contains("tunnel"));
    lan.open(&vips, 40);
    lan.check(&mut held, "the firewall was removed");
    let report = check();
    assert!(report.passes()[4] > 0 && report.only_says(&["XdpProtection"]), "{report:#?}");
}
