//! Tests filters, Services and protection on other CNIs than the reference plugin. `make test-cni` runs these tests.

mod allow_list;
mod protection;

use std::net::SocketAddr;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use serde_json::json;
use sluice_e2e::harness::cluster::output;
use sluice_e2e::harness::scenarios::Scenarios;
use sluice_testkit::process::program;

use super::Lan;
use crate::cluster::lan_client::{CLIENT, Session};
use crate::cluster::{NODES, address};

const NODE_PORT: u16 = 30_080;
/// Longer than the default drain timeout of UDP, and than the first scans of conntrack.
const DRAIN_SECONDS: u32 = 45;

fn everything_works(name: &str, options: &[&str]) {
    let lan = Lan::start_with(name, true, options);
    let mut scenarios = Scenarios::from_env();
    scenarios.run("check", || lan.the_installation_passes_the_check());
    lan.add_pod("first", NODES[0]);
    let vip = lan.expose("web", "Local", json!({}));
    let port = |protocol: &str| json!({"name": protocol.to_lowercase(), "protocol": protocol, "port": 80, "targetPort": 8080, "nodePort": NODE_PORT});
    lan.kubectl(&format!(
        "patch service web --type=merge --patch={}",
        json!({"spec": {"ports": [port("TCP"), port("UDP")]}})
    ));
    let node_port = SocketAddr::from((address(NODES[0]), NODE_PORT));
    for server in [vip, node_port] {
        let answers = || lan.client.open(server, 1).is_ok() && lan.client.open_sessions(server, 1).is_ok();
        lan.wait("both protocols answer", answers);
    }
    scenarios.run("node-port", || lan.a_filter_closes_a_node_port(node_port));
    scenarios.run("second-pod", || lan.sessions_survive_a_second_pod(vip));
    scenarios.run("uploads", || lan.uploads_need_no_icmp(vip));
    scenarios.run("protection", || lan.protection_spares_crowds_and_stops_floods(vip, node_port));
    scenarios.run("capacity", || lan.an_annotation_limits_a_crowd_at_its_service(vip));
}

impl Lan {
    fn the_installation_passes_the_check(&self) {
        let mut check = Command::new(program("kubectl-sluice").unwrap());
        let report =
            String::from_utf8(self.cluster.meant_by(check.arg("check")).output().unwrap().stdout).unwrap();
        println!("{report}");
        assert!(report.contains("3 of 3 agents are ready") && !report.contains("Failed"));
    }

    fn a_filter_closes_a_node_port(&self, node_port: SocketAddr) {
        let matches = json!({"protocols": ["TCP"], "sources": {"cidrs": [format!("{CLIENT}/32")]}, "destinationPorts": [NODE_PORT.to_string()]});
        let spec = json!({"interfaces": {"names": ["eth0"]}, "rules": [{"name": "client", "action": "Drop", "match": matches}]});
        let filter = json!({"apiVersion": "sluice.dev/v1alpha1", "kind": "XdpFilter", "metadata": {"name": "closed"}, "spec": spec});
        self.cluster.apply(&filter.to_string()).unwrap();
        self.kubectl("wait xdpfilter/closed --for=condition=Ready --timeout=60s");
        assert!(self.client.open(node_port, 1).is_err());
        self.client.open_sessions(node_port, 1).unwrap();
        self.kubectl("delete xdpfilter closed");
        self.wait("the port is open again", || self.client.open(node_port, 1).is_ok());
    }

    fn sessions_survive_a_second_pod(&self, vip: SocketAddr) {
        let (mut held, mut sessions) = (self.open(&[vip], 20), self.client.open_sessions(vip, 20).unwrap());
        let mut idle = self.open(&[vip], 20);
        self.add_pod("second", NODES[1]);
        for second in 0..DRAIN_SECONDS {
            if second == 6 {
                held.extend(self.open(&[vip], 20));
                sessions.extend(self.client.open_sessions(vip, 20).unwrap());
                assert!(held.iter().any(|connection| connection.pod == "second"));
            }
            let after = format!("{second} s with a second pod");
            self.check(&mut held, &after);
            let has_moved = |session: &&Session| session.request().ok().as_ref() != Some(&session.pod);
            assert_eq!(sessions.iter().filter(has_moved).count(), 0, "UDP sessions have moved after {after}");
            sleep(Duration::from_secs(1));
        }
        self.check(&mut idle, "an idle time");
    }

    fn uploads_need_no_icmp(&self, vip: SocketAddr) {
        output(self.client.0.command("iptables").args(["-A", "INPUT", "-p", "icmp", "-j", "DROP"])).unwrap();
        let uploads = self.open(&[vip], 20).into_iter().map(|mut connection| connection.upload(5_000));
        assert_eq!(uploads.filter(Result::is_err).count(), 0);
    }
}

mod slow {
    use super::*;

    #[test]
    fn cilium_without_kube_proxy_in_tunnel_mode_with_its_host_firewall() {
        let cilium =
            ["enable-host-firewall=true", "kube-proxy-replacement-healthz-bind-address=0.0.0.0:10256"];
        everything_works(
            "slct",
            &["--cni", "cilium", "--proxy-mode", "none", "--cilium", cilium[0], "--cilium", cilium[1]],
        );
    }

    #[test]
    fn cilium_without_kube_proxy_in_native_routing_mode() {
        let cilium = ["routing-mode=native", "enable-bpf-masquerade=true"];
        everything_works(
            "slcn",
            &["--cni", "cilium", "--proxy-mode", "none", "--cilium", cilium[0], "--cilium", cilium[1]],
        );
    }

    #[test]
    fn cilium_beside_kube_proxy() {
        everything_works("slck", &["--cni", "cilium"]);
    }

    #[test]
    fn a_bridge_with_vxlan_and_masquerading() {
        everything_works("slcf", &["--cni", "overlay"]);
    }
}
