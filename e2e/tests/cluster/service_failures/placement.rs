//! Tests that a Service's state stays on its node, and that the VIP follows the node that has all traffic.

use std::net::{Ipv4Addr, SocketAddr};
use std::thread::sleep;
use std::time::Duration;

use serde_json::json;
use sluice_e2e::harness::cluster::output;

use super::Lan;
use crate::cluster::NODES;
use crate::cluster::lan_client::Session;

/// Long enough for a plan to reach the nodes.
const SETTLING_TIME: Duration = Duration::from_secs(6);
const SESSIONS: usize = 100;
/// The payload of a datagram that fills an MTU of 1,500 bytes.
const FULL_PAYLOAD: usize = 1472;

pub(super) fn a_cordon_or_a_new_pod_moves_no_bound_client_and_no_udp_sender(lan: &Lan) {
    lan.add_pod("first", NODES[0]);
    lan.add_pod("second", NODES[1]);
    let with_affinity = lan.expose("affinity", "Cluster", json!({}));
    lan.kubectl(r#"patch service affinity --patch={"spec":{"sessionAffinity":"ClientIP"}}"#);
    let with_udp = lan.expose_with_udp("datagrams", "Cluster");
    let clients = Vec::from_iter((101..=130).map(|host| Ipv4Addr::new(172, 30, 0, host)));
    let edit_addresses = |verb| {
        for client in &clients {
            lan.client.0.ip(&["address", verb, &format!("{client}/24"), "dev", "eth0"]).unwrap();
        }
    };
    edit_addresses("add");
    sleep(SETTLING_TIME);

    let pod_of = |client: &Ipv4Addr| lan.client.open_from(*client, with_affinity).unwrap().pod;
    let bound_pods = Vec::from_iter(clients.iter().map(pod_of));
    let assert_nothing_moves = |change: &str, apply: &dyn Fn()| {
        let sessions = lan.client.open_sessions(with_udp, SESSIONS).unwrap();
        apply();
        sleep(SETTLING_TIME);
        assert_eq!(Vec::from_iter(clients.iter().map(pod_of)), bound_pods, "after {change}");
        let has_moved = |session: &&Session| session.request().unwrap() != session.pod;
        assert_eq!(sessions.iter().filter(has_moved).count(), 0, "UDP sessions have moved after {change}");
    };
    for node in &NODES[..2] {
        for verb in ["cordon", "uncordon"] {
            let command = format!("{verb} {node}");
            assert_nothing_moves(&command, &|| drop(lan.kubectl(&command)));
        }
    }
    assert_nothing_moves("a third pod", &|| lan.add_pod("third", NODES[2]));
    edit_addresses("delete");
}

pub(super) fn full_datagrams_arrive_after_the_only_pod_has_moved(lan: &Lan) {
    let drop_icmp = |verb| {
        output(lan.client.0.command("iptables").args([verb, "INPUT", "-p", "icmp", "-j", "DROP"])).unwrap();
    };
    drop_icmp("-I");
    lan.add_pod(NODES[0], NODES[0]);
    let vip = lan.expose_with_udp("stream", "Local");
    let wait_for_full_datagram = |pod: &str| {
        lan.wait(&format!("a full datagram reaches {pod}"), || {
            let Ok(sessions) = lan.client.open_sessions(vip, 1) else { return false };
            sessions[0].upload(FULL_PAYLOAD).is_ok_and(|answer| answer == pod)
        });
    };
    wait_for_full_datagram(NODES[0]);
    for [previous, next] in [[NODES[0], NODES[1]], [NODES[1], NODES[2]]] {
        let mut held = lan.open(&[vip], 20);
        lan.add_pod(next, next);
        let reaches_next =
            || lan.client.open(vip, 10).is_ok_and(|all| all.iter().any(|connection| connection.pod == next));
        lan.wait("the new pod gets connections", reaches_next);
        lan.client.requests_during(vip, "the VIP moves", || {
            lan.set_ready(previous, false);
            wait_for_full_datagram(next);
        });
        lan.check(&mut held, "the VIP moved");
    }
    drop_icmp("-D");
}

impl Lan {
    pub(super) fn expose_with_udp(&self, name: &str, policy: &str) -> SocketAddr {
        let vip = self.expose(name, policy, json!({}));
        let port = |protocol: &str| json!({"name": protocol.to_lowercase(), "protocol": protocol, "port": 80, "targetPort": 8080});
        let patch = json!({"spec": {"ports": [port("TCP"), port("UDP")]}});
        self.kubectl(&format!("patch service {name} --type=merge --patch={patch}"));
        self.wait("the UDP port answers", || self.client.open_sessions(vip, 20).is_ok());
        vip
    }
}
