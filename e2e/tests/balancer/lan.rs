//! Test fixture with nodes on one LAN, and a client behind the router of that LAN.
//!
//! The VIPs lie in the LAN's subnets, so the router has no route for them and relies on the nodes' announcements.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use serde_json::{Value, json};
use sluice_e2e::harness::fleet::{Fleet, Options, labelled};
use sluice_testkit::bridge;
use sluice_testkit::netns::{End, Netns, connect};
use sluice_testkit::process::eventually;

use super::echo::{self, Server};
use super::fixture::PATIENCE;

pub const VIPS: [&str; 2] = ["192.0.2.200", "2001:db8:1::200"];
const POOLS: &str = "addressPools: [{name: lan, prefixes: [192.0.2.192/26, \"2001:db8:1::200/120\"]}]\n";

pub struct Lan {
    pub fleet: Fleet,
    pub client: Netns,
    _directory: tempfile::TempDir,
}

impl Lan {
    /// Node N has the addresses [`v4`] and [`v6`] of N, and an agent with the label `role=ROLE` unless its role is empty.
    pub fn open(prefix: &str, roles: &[&str]) -> Lan {
        let directory = tempfile::tempdir().unwrap();
        let mut fleet = Fleet::build(Options::unique(prefix, roles.len(), directory.path())).unwrap();
        let client = Netns::create(&format!("{}-client", fleet.options.prefix)).unwrap();
        let wan =
            End { netns: &fleet.hub, interface: "wan", addresses: &["198.51.100.1/24", "2001:db8:c::1/64"] };
        connect(
            wan,
            End { netns: &client, interface: "eth0", addresses: &["198.51.100.2/24", "2001:db8:c::2/64"] },
        )
        .unwrap();
        // A veth leaves checksums and segmentation to a NIC, and takes XDP frames only while it has GRO or a program.
        sh(
            &client,
            "ethtool -K eth0 tx off; ip route add default via 198.51.100.1; ip route add default via 2001:db8:c::1",
        );
        sh(
            &fleet.hub,
            "sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 net.ipv6.conf.default.accept_dad=0
             ip link add lan address 02:00:00:00:00:01 type bridge mcast_snooping 0; ip link set lan up
             ip addr add 192.0.2.1/24 dev lan; ip addr add 2001:db8:1::1/64 dev lan nodad",
        );
        for (number, edge) in (1..).zip(&mut fleet.edges) {
            let port = format!("to-{}", edge.name);
            sh(&fleet.hub, &format!("ip addr flush dev {port}; ethtool -K {port} tx off gro on"));
            bridge::plug_in(&fleet.hub, "lan", &port, &edge.netns).unwrap();
            let (v4, v6) = (v4(number), v6(number));
            sh(
                &edge.netns,
                &format!(
                    "ethtool -K eth0 tx off; ip addr flush dev eth0 scope global; ip addr add {v4}/24 dev eth0
                     ip addr add {v6}/64 dev eth0 nodad; ip route add default via 192.0.2.1; ip route replace default via 2001:db8:1::1"
                ),
            );
            edge.operator = "192.0.2.1:9443".to_owned();
            edge.arguments = labelled(&format!("role={}", roles[number - 1]));
            edge.arguments.push(format!("--bgp-passwords={}", directory.path().display()));
            edge.arguments.extend(["--report-interval", "250ms"].map(str::to_owned));
        }
        fleet.write_policy("fleet.yaml", POOLS).unwrap();
        fleet.start_operator().unwrap();
        (0..roles.len())
            .filter(|edge| !roles[*edge].is_empty())
            .for_each(|edge| fleet.start_agent(edge).unwrap());
        fleet.hub.wait_for_link_local("wan").unwrap();
        fleet.edges.iter().for_each(|edge| edge.netns.wait_for_link_local("eth0").unwrap());
        Lan { fleet, client, _directory: directory }
    }

    pub fn node(&self, number: usize) -> &Netns {
        &self.fleet.edges[number - 1].netns
    }

    /// Starts a server that answers with the node's number.
    pub fn serve(&self, number: usize, address: &str, port: u16) -> Server {
        Server::start(self.node(number), SocketAddr::new(address.parse().unwrap(), port), number)
    }

    /// Writes the load balancer `name` with both VIPs and 80/TCP. The fields of `spec` replace these.
    pub fn write(&self, name: &str, spec: Value) {
        let mut full = json!({
            "addresses": VIPS,
            "ports": [{"name": "http", "protocol": "TCP", "port": 80}],
            "nodeSelector": {"matchLabels": {"role": "edge"}},
            "interfaces": {"names": ["eth0"]},
            "hashing": {"slots": 4096},
        });
        full.as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
        let metadata = json!({"namespace": "shop", "name": name});
        let object = json!({"apiVersion": "sluice.dev/v1alpha1", "kind": "XdpLoadBalancer", "metadata": metadata, "spec": full});
        self.fleet.write_policy(&format!("{name}.yaml"), &object.to_string()).unwrap();
    }

    pub fn status(&self, name: &str) -> Value {
        let file = self.fleet.data().join(format!("status/xdploadbalancer-shop-{name}.yaml"));
        let object: Value =
            serde_saphyr::from_str(&std::fs::read_to_string(file).unwrap_or_default()).unwrap_or_default();
        object["status"].clone()
    }

    /// Returns the Ready condition.
    pub fn ready(&self, name: &str) -> Value {
        let status = self.status(name);
        let mut conditions = status["conditions"].as_array().into_iter().flatten();
        conditions.find(|condition| condition["type"] == "Ready").cloned().unwrap_or_default()
    }

    /// Sends a line of `bytes` bytes on a new connection, and returns the node that answers.
    pub fn ask(&self, vip: &str, port: u16, bytes: usize) -> std::io::Result<usize> {
        let to = SocketAddr::new(vip.parse().unwrap(), port);
        let timeout = if bytes > 1000 { PATIENCE } else { Duration::from_millis(300) };
        self.client
            .spawn(move || echo::Connection::open(to, timeout)?.exchange(&"x".repeat(bytes)))
            .join()
            .unwrap()
    }

    pub fn wait_until(&self, what: &str, mut holds: impl FnMut() -> bool) {
        let reached = eventually(PATIENCE, || Ok(holds().then_some(())));
        assert!(reached.is_ok(), "not reached: {what}\n{:#}{}", self.status("web"), self.fleet.log_tails());
    }

    pub fn wait_served(&self, vip: &str, port: u16, number: usize) {
        self.wait_until(&format!("node {number} serves {vip} port {port}"), || {
            self.ask(vip, port, 1).ok() == Some(number)
        });
    }

    /// Replaces the nftables rules that the switch applies to the packets that it forwards, with connection tracking.
    pub fn set_firewall(&self, rules: &str) {
        let chain = format!(
            "chain forward {{ type filter hook forward priority 0; ct state new counter; {rules}; }}"
        );
        let hooks = "ip link set lan type bridge nf_call_iptables 1 nf_call_ip6tables 1";
        sh(&self.fleet.hub, &format!("{hooks}; nft 'flush ruleset; table inet switch {{ {chain}; }}'"));
    }

    /// Sums a counter of the nodes.
    pub fn counted(&self, name: &str, verdict: &str) -> u64 {
        let counters = self.fleet.counters().unwrap_or_default().into_iter().flat_map(|node| node.counters);
        counters
            .filter(|found| found.rule == name && found.verdict == verdict)
            .map(|found| found.packets)
            .sum()
    }
}

pub fn v4(number: usize) -> IpAddr {
    format!("192.0.2.{}", 10 + number).parse().unwrap()
}

pub fn v6(number: usize) -> IpAddr {
    format!("2001:db8:1::{}", 10 + number).parse().unwrap()
}

/// Returns `spec.backends` for these addresses and weights.
pub fn backends(all: impl IntoIterator<Item = (IpAddr, u16)>) -> Value {
    json!({"static": all.into_iter().map(|(address, weight)| json!({"address": address, "weight": weight})).collect::<Vec<_>>()})
}

/// Returns a fast `spec.healthCheck` of one kind.
pub fn check(kind: &str, settings: Value) -> Value {
    json!({kind: settings, "interval": "500ms", "timeout": "500ms", "rise": 1, "fall": 3})
}

pub fn sh(netns: &Netns, script: &str) -> String {
    let output = netns.command("sh").args(["-ec", script]).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

#[test]
fn the_frames_for_a_lost_node_reach_no_other_node() {
    let lan = Lan::open("slfl", &["", ""]);
    let switch = &lan.fleet.hub;
    let lost_address = SocketAddr::new(v4(1), 9000);
    let receiver = lan.node(1).inside(|| Ok(UdpSocket::bind(lost_address)?)).unwrap();
    receiver.set_read_timeout(Some(PATIENCE)).unwrap();
    let sender = switch.inside(|| Ok(UdpSocket::bind("192.0.2.1:0")?)).unwrap();
    let send = || sender.send_to(b"x", lost_address).unwrap();
    let flooded = || bridge::packets_for_other_hosts(lan.node(2)).unwrap();
    send();
    receiver.recv(&mut [0]).expect("the router resolves the node");

    sh(switch, "ip link set to-edge-1 nomaster");
    send();
    bridge::plug_in(switch, "lan", "to-edge-1", lan.node(1)).unwrap();
    send();
    receiver.recv(&mut [0]).expect("a node that returns gets its frames");
    assert_eq!(flooded(), 0);

    sh(switch, "ip link set to-edge-1 nomaster; bridge link set dev to-edge-2 flood on");
    send();
    lan.wait_until("the counter shows a flooded packet", || flooded() > 0);
}
