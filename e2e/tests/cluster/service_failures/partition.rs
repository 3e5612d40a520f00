//! Tests Services while a node is cut off, and after its return.

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::json;
use sluice_e2e::harness::cluster::output;
use sluice_testkit::bridge;

use super::Lan;
use crate::cluster::lan_client::Connection;
use crate::cluster::{NAMESPACE, NODES, address};

const OUTAGE: Duration = Duration::from_secs(10);

mod slow {
    use super::*;

    #[test]
    fn a_node_gets_no_new_connections_right_after_a_partition() {
        let lan = Lan::start("slp", true);
        let with_operator = lan.operator_node();
        let cut_off = NODES.into_iter().find(|node| *node != with_operator).unwrap();
        lan.add_pod("old", &with_operator);
        lan.add_pod("kept", cut_off);
        let vip = lan.expose("web", "Cluster", json!({}));
        let carries = || lan.open(&[vip], 30).iter().any(|one| one.source == address(cut_off).to_string());
        lan.wait("the node forwards connections", carries);
        let node_port = lan.kubectl("get service web -o=jsonpath={.spec.ports[0].nodePort}");
        let node_port = SocketAddr::from((address(cut_off), node_port.parse().unwrap()));

        // TCP's backoff delays the watch by a random time. The firewall makes that time certain.
        let firewall = |verb| {
            let rule = [verb, "INPUT", "-p", "tcp", "--sport", "443", "-j", "DROP"];
            output(lan.cluster.netns(cut_off).command("iptables").args(rule)).unwrap();
        };
        lan.cluster.unplug(cut_off).unwrap();
        let end = Instant::now() + OUTAGE;
        firewall("-I");
        lan.add_pod("new", &with_operator);
        lan.kubectl("delete pod old");
        sleep(end.saturating_duration_since(Instant::now()));
        for node in NODES {
            let flooded = bridge::packets_for_other_hosts(&lan.cluster.netns(node)).unwrap();
            assert_eq!(flooded, 0, "{node} must get no packet for the node that is cut off");
        }
        lan.cluster.plug_in(cut_off).unwrap();
        lan.client.requests_during(vip, "the node returns", || sleep(OUTAGE / 2));
        assert!(lan.client.open(node_port, 30).is_err(), "the node's kube-proxy must still have the old pod");

        firewall("-D");
        // kube-proxy may first add the new pod, and remove the old one in its next update.
        lan.wait("kube-proxy has caught up", || lan.client.open(node_port, 30).is_ok());
        lan.wait("the node forwards connections again", carries);
    }

    #[test]
    fn a_node_without_an_agent_keeps_its_connections_while_another_is_cut_off() {
        let lan = Lan::start("slq", true);
        let with_operator = lan.operator_node();
        let others: Vec<&str> = NODES.into_iter().filter(|node| *node != with_operator).collect();
        let (unattended, cut_off) = (others[0], others[1]);
        for (pod, node) in [("first", with_operator.as_str()), ("unattended", unattended), ("lost", cut_off)]
        {
            lan.add_pod(pod, node);
        }
        let cluster_vip = lan.expose("cluster", "Cluster", json!({}));
        let local_vip = lan.expose("local", "Local", json!({}));
        // With the policy Cluster, a pod sees the address of the node that has forwarded the connection, unless that is its own.
        let is_forwarded_by_node = |connection: &Connection| {
            connection.pod == "first" && connection.source == address(unattended).to_string()
        };
        let open_cluster =
            || Vec::from_iter(lan.open(&[cluster_vip], 90).into_iter().filter(is_forwarded_by_node));
        let is_served_by_node = |connection: &Connection| connection.pod == "unattended";
        let open_local = || Vec::from_iter(lan.open(&[local_vip], 30).into_iter().filter(is_served_by_node));
        lan.wait("the node forwards connections", || !open_cluster().is_empty() && !open_local().is_empty());
        let mut held = open_cluster();
        held.extend(open_local());

        lan.kubectl(&format!("label node {with_operator} {cut_off} example.com/agent=yes"));
        let template = json!({"spec": {"nodeSelector": {"example.com/agent": "yes"}}});
        let patch = json!({"spec": {"updateStrategy": {"type": "OnDelete", "rollingUpdate": null}, "template": template}});
        lan.cluster
            .kubectl(&["-n", NAMESPACE, "patch", "daemonset/sluice-agent", "--patch", &patch.to_string()])
            .unwrap();
        lan.wait("the agent has exited", || {
            lan.cluster.on_node(unattended, &["/usr/bin/pgrep", "-x", "sluice-agent"]).is_err()
        });
        held.extend(open_cluster());
        held.extend(open_local());
        // The node keeps its VIPs for 10 s, and cannot avoid a failed backend meanwhile.
        sleep(Duration::from_secs(13));
        lan.cluster.unplug(cut_off).unwrap();
        lan.wait("new connections avoid the silent node", || lan.client.open(local_vip, 30).is_ok());
        lan.check(&mut held, "another node was cut off");
        // With the policy Cluster, kube-proxy picks the lost pod until Kubernetes has noticed the loss.
        lan.wait("new connections avoid the lost pod", || lan.client.open(cluster_vip, 30).is_ok());
        lan.check(&mut held, "the lost pod left the Service");
    }
}
