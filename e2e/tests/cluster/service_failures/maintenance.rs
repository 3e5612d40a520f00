//! Tests that planned work costs a Service nothing: drains, reboots, upgrades of agents and new pods.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::thread::sleep;
use std::time::Duration;

use serde_json::json;
use sluice_e2e::harness::cluster::{Cluster, Release, output};

use super::Lan;
use crate::cluster::lan_client::Client;
use crate::cluster::{NAMESPACE, NODES, smoke};

const AGENT_LABEL: &str = "example.com/agent";
/// Longer than the leader and the election wait for an agent.
const ABSENCE: Duration = Duration::from_secs(15);
const SETTLING_TIME: Duration = Duration::from_secs(5);

impl Lan {
    /// The operator has no volume, so a drain moves it. An agent runs while its node has [`AGENT_LABEL`].
    fn start_for_maintenance(name: &str) -> Lan {
        let cluster = Cluster::with_nodes(name, &NODES, &[Release::this().unwrap()]).unwrap();
        let client = Client::join_lan(&cluster);
        Client::enable_tunnels(&cluster, &NODES);
        smoke::install_with_defaults(&cluster, false);
        let lan = Lan { client, image: cluster.load_web_image().unwrap(), cluster };
        lan.kubectl("create namespace lan");
        lan.kubectl(&format!("label nodes --all {AGENT_LABEL}=yes"));
        let template = json!({"spec": {"nodeSelector": {AGENT_LABEL: "yes"}}});
        let patch = json!({"spec": {"updateStrategy": {"type": "OnDelete", "rollingUpdate": null}, "template": template}});
        lan.cluster
            .kubectl(&["-n", NAMESPACE, "patch", "daemonset/sluice-agent", "--patch", &patch.to_string()])
            .unwrap();
        lan
    }

    fn has_agent(&self, node: &str) -> bool {
        self.cluster.on_node(node, &["/usr/bin/pgrep", "-x", "sluice-agent"]).is_ok()
    }

    fn without_agent(&self, node: &str, work: impl FnOnce()) {
        self.kubectl(&format!("label node {node} {AGENT_LABEL}-"));
        self.wait("the agent has exited", || !self.has_agent(node));
        work();
        self.kubectl(&format!("label node {node} {AGENT_LABEL}=yes"));
        self.wait("the agent runs", || self.has_agent(node));
        self.kubectl(&format!("wait xdpnode/{node} --for=condition=Ready --timeout=90s"));
    }

    fn balancer_field(&self, service: &str, path: &str) -> String {
        self.kubectl(&format!(
            "get xlb -l sluice.dev/service={service} -o=jsonpath={{.items[0].status.{path}}}"
        ))
    }

    fn vips_by_node(&self) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        for node in self.kubectl("get xlb -o=jsonpath={..announcements[*].node}").split_whitespace() {
            *counts.entry(node.to_owned()).or_default() += 1;
        }
        counts
    }

    /// Like [`Client::requests_during`] for two VIPs, but a SYN must not even be sent twice.
    fn every_connection_opens_during(&self, vips: [SocketAddr; 2], what: &str, change: impl FnOnce()) {
        let repeated_syns =
            || output(self.client.0.command("nstat").args(["-asz", "TcpExtTCPSynRetrans"])).unwrap();
        let before = repeated_syns();
        self.client.requests_during(vips[0], what, || self.client.requests_during(vips[1], what, change));
        assert_eq!(repeated_syns(), before, "{what}");
    }
}

fn a_new_service_does_not_drain_and_names_its_node(lan: &Lan) {
    lan.kubectl("create service loadbalancer web --tcp=80:8080");
    lan.wait("a node announces the VIP", || !lan.vips_by_node().is_empty());
    lan.add_pod("first", NODES[0]);
    lan.kubectl("wait service/web --for=condition=sluice.dev/Ready --timeout=60s");
    lan.wait("nothing drains", || !lan.balancer_field("web", "backends").contains("draining"));
    lan.wait("an Event and a column name the node", || {
        let events = lan.kubectl("get events --field-selector=reason=NodeAssigned,involvedObject.name=web");
        events.contains(&format!("node {} announces", NODES[0])) && lan.kubectl("get xlb").contains(NODES[0])
    });
}

fn an_absent_agent_and_a_new_pod_move_no_client_with_affinity(lan: &Lan) {
    lan.add_pod("first", NODES[0]);
    lan.add_pod("second", NODES[1]);
    let vips = [("cluster", "Cluster"), ("local", "Local")].map(|(name, policy)| {
        let vip = lan.expose(name, policy, json!({}));
        lan.kubectl(&format!(r#"patch service {name} --patch={{"spec":{{"sessionAffinity":"ClientIP"}}}}"#));
        vip
    });
    let clients = Vec::from_iter((101..=160).map(|host| Ipv4Addr::new(172, 30, 0, host)));
    for client in &clients {
        lan.client.0.ip(&["address", "add", &format!("{client}/24"), "dev", "eth0"]).unwrap();
    }
    let (early, late) = clients.split_at(30);
    let pods_of = |clients: &[Ipv4Addr], vip| {
        Vec::from_iter(clients.iter().map(|client| lan.client.open_from(*client, vip).unwrap().pod))
    };
    let early_pods = || vips.map(|vip| pods_of(early, vip));
    sleep(SETTLING_TIME);
    let bound = early_pods();

    let announcer = lan.balancer_field("cluster", "announcements[0].node");
    lan.without_agent(&announcer, || {
        sleep(ABSENCE);
        assert_eq!(early_pods(), bound, "without the agent");
    });
    assert_eq!(early_pods(), bound, "after the agent's return");

    lan.add_pod("third", NODES[2]);
    sleep(SETTLING_TIME);
    assert_eq!(early_pods(), bound, "after a new pod");
    assert!(pods_of(late, vips[1]).contains(&"third".to_owned()), "the new pod gets new clients");
}

fn namespaces_share_an_address_if_their_pool_allows_it(lan: &Lan) {
    let pool = "{apiVersion: sluice.dev/v1alpha1, kind: XdpAddressPool, metadata: {name: home},
        spec: {addresses: [172.30.0.230-172.30.0.235], sharing: [{namespaces: [lan, git]}]}}";
    lan.cluster.apply(pool).unwrap();
    lan.add_pod("first", NODES[0]);
    let annotations = json!({"sluice.dev/pool": "home", "metallb.io/allow-shared-ip": "edge"});
    let vip = lan.expose("ingress", "Cluster", annotations.clone());
    let pod_address = lan.kubectl("get pod first -o=jsonpath={.status.podIP}");
    for (namespace, port, reason) in [("git", 2222, "Programmed"), ("zoo", 25, "NotShared")] {
        lan.kubectl(&format!("create namespace {namespace}"));
        let labels = json!({"kubernetes.io/service-name": "other"});
        let metadata =
            json!({"namespace": namespace, "name": "other", "annotations": annotations, "labels": labels});
        let spec = json!({"type": "LoadBalancer", "ports": [{"port": port}]});
        let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec});
        let slice = json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": metadata, "addressType": "IPv4",
            "ports": [{"name": "", "port": 8080}], "endpoints": [{"addresses": [pod_address], "nodeName": NODES[0]}],
        });
        lan.cluster.apply(&format!("{service}\n---\n{slice}")).unwrap();
        let get = ["get", "service/other", "-n", namespace, "-o=jsonpath={.status.conditions[0].reason}"];
        lan.wait(reason, || lan.cluster.kubectl(&get).unwrap() == reason);
    }
    lan.open(&[vip, SocketAddr::new(vip.ip(), 2222)], 5);
    assert!(lan.client.open(SocketAddr::new(vip.ip(), 25), 1).is_err());
    lan.kubectl("delete namespaces git zoo");
}

fn a_cordoned_node_counts_its_connections(lan: &Lan) {
    lan.add_pod("first", NODES[0]);
    let held = lan.open(&[lan.expose("web", "Local", json!({}))], 7);
    lan.kubectl(&format!("cordon {}", NODES[0]));
    let says = |text: &str| lan.balancer_field("web", "backends").contains(text);
    lan.wait("the status counts them", || says("switching it off ends 7 connections"));
    drop(held);
    lan.wait("the status has none", || says("has no connections"));
    lan.kubectl(&format!("uncordon {}", NODES[0]));
}

mod slow {
    use super::*;

    #[test]
    fn services_keep_their_clients_and_report_their_state() {
        Lan::start_for_maintenance("slm").run(&[
            ("new-service", a_new_service_does_not_drain_and_names_its_node),
            ("sharing", namespaces_share_an_address_if_their_pool_allows_it),
            ("count", a_cordoned_node_counts_its_connections),
            ("affinity", an_absent_agent_and_a_new_pod_move_no_client_with_affinity),
        ]);
    }

    #[test]
    fn a_loop_of_drains_reboots_and_upgrades_fails_no_new_connection() {
        let lan = Lan::start_for_maintenance("sln");
        for node in NODES {
            lan.add_pod(node, node);
        }
        let vips = [lan.expose("local", "Local", json!({})), lan.expose("cluster", "Cluster", json!({}))];
        for name in ["a", "b", "c", "d"] {
            lan.expose(name, "Local", json!({}));
        }

        for node in NODES {
            lan.every_connection_opens_during(vips, &format!("the agent of {node} is upgraded"), || {
                lan.without_agent(node, || sleep(ABSENCE));
            });
            lan.every_connection_opens_during(vips, &format!("{node} is drained and rebooted"), || {
                lan.kubectl(&format!("drain {node} --ignore-daemonsets --delete-emptydir-data --force"));
                lan.wait("the node has handed its VIPs over", || {
                    let counts = lan.vips_by_node();
                    !counts.contains_key(node) && counts.values().sum::<usize>() == 6
                });
                lan.without_agent(node, || lan.power_cycle(node, || sleep(SETTLING_TIME)));
                lan.kubectl(&format!("uncordon {node}"));
                lan.add_pod(node, node);
                sleep(SETTLING_TIME);
            });
        }
        lan.every_connection_opens_during(vips, "the VIPs spread out", || {
            sleep(Duration::from_secs(25));
            lan.wait("each node has two VIPs", || {
                BTreeSet::from_iter(lan.vips_by_node().into_values()) == [2].into()
            });
        });
    }
}
