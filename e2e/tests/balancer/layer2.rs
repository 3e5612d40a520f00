//! Tests the election and the announcements of VIPs on a LAN.

use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::json;
use sluice_e2e::traffic::capture::Capture;
use sluice_testkit::netns::mac;

use super::fixture::PATIENCE;
use super::lan::{Lan, VIPS, backends, sh, v4, v6};

/// Drops everything that the failsafe does not pass, except the test's connections and their tunnels.
const RULES: &str =
    "rules: [{name: web, action: Pass, match: {protocols: [TCP, \"4\", \"41\"]}}], defaultAction: Drop";

impl Lan {
    fn mac_of(&self, number: usize) -> String {
        mac(self.node(number), "eth0").unwrap().map(|byte| format!("{byte:02x}")).join(":")
    }

    fn write_with_backend(&self, name: &str, addresses: &[impl AsRef<str>], number: usize) {
        let addresses: Vec<&str> = addresses.iter().map(AsRef::as_ref).collect();
        let own = [v4(number), v6(number)].into_iter();
        let used = own.filter(|own| addresses.iter().any(|vip| vip.contains(':') == own.is_ipv6()));
        self.write(name, json!({"addresses": addresses, "backends": backends(used.map(|own| (own, 1)))}));
    }

    /// Whether the status names this node for both VIPs, and the router sends them there.
    fn is_owner(&self, number: usize) -> bool {
        let expected = VIPS.map(|vip| json!({"address": vip, "node": format!("edge-{number}")}));
        let is_known =
            |vip| sh(&self.fleet.hub, &format!("ip neigh show {vip}")).contains(&self.mac_of(number));
        self.status("web")["announcements"] == json!(expected) && VIPS.iter().all(is_known)
    }

    fn wait_owner(&self, number: usize, backend: usize) {
        for vip in VIPS {
            self.wait_served(vip, 80, backend);
        }
        self.wait_until(&format!("node {number} owns the VIPs"), || self.is_owner(number));
    }

    fn has_announced(&self, number: usize) -> bool {
        let log = self.fleet.edges[number - 1].agent.as_ref().unwrap().log();
        log.contains("now announces")
    }

    fn start_as_balancer(&mut self, number: usize) {
        self.fleet.edges[number - 1].arguments[1] = "role=edge".to_owned();
        self.fleet.start_agent(number - 1).unwrap();
    }
}

#[test]
fn an_address_that_is_not_free_is_reported_instead_of_taken() {
    let lan = Lan::open("sltk", &["edge", "", "server", "spare"]);
    let _servers = [2, 3].map(|number| lan.serve(number, "::", 80));
    let [vip4, vip6] = VIPS;
    sh(lan.node(2), &format!("ip addr add {vip4}/24 dev eth0; ip addr add {vip6}/64 dev eth0 nodad"));
    // None of these is a conflict: a router with proxy ARP, and a node with kube-proxy in IPVS mode.
    sh(&lan.fleet.hub, "sysctl -qw net.ipv4.conf.lan.proxy_arp_pvlan=1 net.ipv4.neigh.lan.proxy_delay=0");
    sh(lan.node(4), "ip link add kube-ipvs0 type bridge; ip addr add 192.0.2.201/32 dev kube-ipvs0");
    // The node has its IPv6 address from DHCPv6, and the prefix from a router advertisement.
    let own = v6(1);
    sh(
        lan.node(1),
        &format!(
            "ip addr del {own}/64 dev eth0; ip route replace 2001:db8:1::/64 dev eth0 proto ra
             ip addr add {own}/128 dev eth0 nodad"
        ),
    );
    lan.write_with_backend("web", &VIPS, 3);
    lan.write_with_backend("ipvs", &["192.0.2.201"], 3);
    lan.write_with_backend("broadcast", &["192.0.2.255"], 3);
    let wait_conflict = |name: &str, text: &str| {
        lan.wait_until(&format!("{name} reports: {text}"), || {
            let ready = lan.ready(name);
            (ready["status"] == "False" && ready["reason"] == "AddressInUse")
                && ready["message"].as_str().is_some_and(|message| message.contains(text))
        });
    };
    wait_conflict("broadcast", "192.0.2.255 is the network or broadcast address of a subnet of node edge-1");
    lan.wait_until("the answer of a Sluice node is ignored", || {
        lan.status("ipvs")["announcements"][0]["node"] == "edge-1" && lan.ready("ipvs")["status"] == "True"
    });
    for (vip, length) in [(vip4, 24), (vip6, 64)] {
        wait_conflict("web", &format!("{} uses {vip} on the LAN of node edge-1", lan.mac_of(2)));
        lan.wait_served(vip, 80, 2);
        sh(lan.node(2), &format!("ip addr del {vip}/{length} dev eth0"));
    }
    lan.wait_owner(1, 3);
    assert_eq!(lan.ready("web")["status"], "True");
}

#[test]
fn a_node_with_many_vips_stays_below_the_arp_limit_of_switches() {
    let lan = Lan::open("slar", &["edge", "server"]);
    let (node, capture) = (mac(lan.node(1), "eth0").unwrap(), Capture::start(&lan.fleet.hub, "lan").unwrap());
    let is_arp = |frame: &[u8]| frame[6..12] == node && frame[12..14] == [8, 6];
    let vips: Vec<String> = (200..240).map(|host| format!("192.0.2.{host}")).collect();
    for (number, addresses) in vips.chunks(8).enumerate() {
        lan.write_with_backend(&format!("web{number}"), addresses, 2);
    }
    let started = Instant::now();
    // 40 VIPs need 200 probes and broadcasts, so the node sends at its full rate.
    for _ in 0..45 {
        capture.wait(PATIENCE, is_arp).unwrap();
    }
    assert!(started.elapsed() > Duration::from_secs(4), "45 frames took {:?}", started.elapsed());
    lan.wait_until("every VIP is announced", || {
        (0..5).all(|number| lan.status(&format!("web{number}"))["announcements"].get(7).is_some())
    });
}

mod slow {
    use super::*;

    #[test]
    fn an_owner_keeps_its_vips_until_its_plan_is_stale() {
        let mut lan = Lan::open("slow", &["edge", "", "server", "server"]);
        let _servers = [3, 4].map(|number| lan.serve(number, "::", 80));
        for hook in ["Xdp", "TcIngress", "TcEgress"] {
            let filter = format!(
                "{{apiVersion: sluice.dev/v1alpha1, kind: XdpFilter, metadata: {{name: {}}}, spec: {{attach: {{hook: {hook}}}, \
                 nodeSelector: {{matchLabels: {{role: edge}}}}, interfaces: {{names: [eth0]}}, {RULES}}}}}",
                hook.to_lowercase()
            );
            lan.fleet.write_policy(&format!("{hook}.yaml"), &filter).unwrap();
        }
        lan.write_with_backend("web", &VIPS, 3);
        lan.wait_owner(1, 3);

        lan.start_as_balancer(2);
        for name in ["xdp", "tcingress", "tcegress", "web"] {
            lan.fleet.wait_ready(name, 2, "", PATIENCE).unwrap();
        }
        sleep(Duration::from_secs(2));
        lan.fleet.edges[0].agent.take().unwrap().kill().unwrap();
        sleep(Duration::from_secs(3));
        lan.wait_owner(1, 3);
        lan.fleet.start_agent(0).unwrap();
        sleep(Duration::from_secs(2));
        lan.wait_owner(1, 3);
        assert!(!lan.has_announced(2), "a join or a restart moved a VIP{}", lan.fleet.log_tails());

        sh(lan.node(1), "ip rule add ipproto tcp dport 9443 prohibit");
        sh(&lan.fleet.hub, &format!("ip rule add to {} ipproto tcp sport 9443 prohibit", v4(1)));
        lan.write_with_backend("web", &VIPS, 4);
        for vip in VIPS {
            lan.wait_served(vip, 80, 4);
        }
        assert!(lan.has_announced(2));
    }
}
