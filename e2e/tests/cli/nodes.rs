//! Tests `nodes NODE` on a node whose interfaces really fail.

use std::net::UdpSocket;

use serde_json::{Value, json};
use sluice_e2e::harness::cluster::output;
use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_testkit::netns::{End, Netns, connect};

use super::fleet::Cli;

const DIAGNOSIS: &str = "nodes edge-1 -o json";
const FILTER: &str = "apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: edge}
spec:
  interfaces: {names: [eth1]}
  rules: [{name: discard, action: Drop, match: {protocols: [UDP], destinationPorts: ['9']}}]
";

fn nic<'a>(node: &'a Value, name: &str) -> &'a Value {
    node["nics"].as_array().into_iter().flatten().find(|nic| nic["name"] == name).unwrap_or(&Value::Null)
}

/// Returns the findings about interfaces, each as "INTERFACE SEVERITY REASON".
fn findings(node: &Value) -> Vec<String> {
    let text = |finding: &Value| {
        let [interface, severity, reason] =
            ["interface", "severity", "reason"].map(|key| finding[key].as_str());
        Some(format!("{} {} {}", interface?, severity?, reason?))
    };
    node["findings"].as_array().unwrap().iter().filter_map(text).collect()
}

/// Adds a tunnel whose remote end is unreachable, so that each packet is a transmit error.
fn add_broken_tunnel(node: &Netns) {
    node.sysctl("net.ipv6.conf.default.disable_ipv6", "1").unwrap();
    for command in [
        "route add unreachable 192.0.2.1",
        "link add tunnel type vxlan id 1 remote 192.0.2.1 dstport 4789",
        "addr add 10.90.0.1/24 dev tunnel",
        "link set tunnel arp off up",
    ] {
        node.ip(&command.split(' ').collect::<Vec<_>>()).unwrap();
    }
}

fn send_into_tunnel(node: &Netns, count: usize) {
    let socket = node.spawn(|| UdpSocket::bind("10.90.0.1:0")).join().unwrap().unwrap();
    (0..count).for_each(|_| _ = socket.send_to(b"x", "10.90.0.2:9").unwrap());
}

#[test]
fn a_node_is_diagnosed_as_its_interfaces_fail_and_recover() {
    let directory = tempfile::tempdir().unwrap();
    let mut fleet = Fleet::build(Options::unique("slnd", 1, directory.path())).unwrap();
    let peer = End { netns: &fleet.hub, interface: "to-eth1", addresses: &[] };
    connect(peer, End { netns: &fleet.edges[0].netns, interface: "eth1", addresses: &[] }).unwrap();
    add_broken_tunnel(&fleet.edges[0].netns);
    send_into_tunnel(&fleet.edges[0].netns, 3);
    fleet.write_policy("edge.yaml", FILTER).unwrap();
    fleet.start().unwrap();
    let (cli, node) = (Cli(&fleet), &fleet.edges[0].netns);

    cli.until("nodes -o json", |all| nic(&all["nodes"][0], "eth1")["xdpMode"] == "native");
    let before = cli.run(DIAGNOSIS).json();
    assert_eq!(findings(&before), ["tunnel Note TransmitErrors"], "errors from before the agent are old");
    assert_eq!(nic(&before, "tunnel")["details"]["errors"]["txErrors"]["count"], 3);
    let details = &nic(&before, "eth0")["details"];
    assert_eq!((&details["duplex"], &details["adminUp"]), (&json!("full"), &json!(true)));
    assert_eq!(details["offloads"]["rx-checksum"], json!({"active": true, "fixed": false}));
    assert_eq!(details["offloads"]["rx-lro"], json!({"active": false, "fixed": true}));

    send_into_tunnel(node, 1);
    output(node.command("ethtool").args(["-K", "eth0", "rx", "off"])).unwrap();
    fleet.hub.ip(&["link", "set", "to-eth1", "down"]).unwrap();
    let broken = cli.until(DIAGNOSIS, |node| findings(node).len() == 2);
    assert_eq!(findings(&broken), ["eth1 Warning NoCarrier", "tunnel Warning TransmitErrors"]);
    assert_eq!(nic(&broken, "eth0")["details"]["offloads"]["rx-checksum"]["active"], false);
    assert!(nic(&broken, "eth1")["details"]["carrierLossesMs"][0].is_i64(), "{broken:#}");
    let text = cli.run("nodes edge-1").succeeds();
    println!("{text}");
    for expected in
        ["up, 10000 Mbit/s, full duplex", "txErrors 4+ (growing)", "warning: NoCarrier on eth1", "  fix: "]
    {
        assert!(text.contains(expected), "{expected}");
    }

    send_into_tunnel(node, 10);
    fleet.hub.ip(&["link", "set", "to-eth1", "up"]).unwrap();
    let after = cli.until(DIAGNOSIS, |node| findings(node) == ["tunnel Warning TransmitErrors"]);
    assert_eq!(nic(&after, "tunnel"), nic(&broken, "tunnel"), "further errors must not change the facts");

    let listed = &cli.run("nodes -o json").json()["nodes"][0];
    assert!(listed.get("findings").is_none() && nic(listed, "eth0").get("details").is_none(), "{listed}");
    cli.run("nodes edge-9").fails(1, &["node \"edge-9\" is unknown", "`kubectl sluice nodes`"]);
}
