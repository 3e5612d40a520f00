//! Tests that whatever works through a Service's node port works through its VIP: on default veth pairs, without ready pods, and
//! while nodes, kube-proxy or the operator fail.

mod bare_interface;
mod bgp;
mod chaos;
mod cni;
mod floods;
mod flows;
mod maintenance;
mod outdated_endpoints;
mod partition;
mod placement;
mod port_range;
mod router;
mod security_group;

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::thread::sleep;
use std::time::Duration;

use serde_json::{Value, json};
use sluice_e2e::harness::cluster::{Cluster, Release, output};
use sluice_e2e::harness::scenarios::Scenarios;
use sluice_testkit::process::eventually;

use super::lan_client::{Client, Connection};
use super::services::{self, describe, kubectl};
use super::{NAMESPACE, NODES, PATIENCE, smoke};

const READINESS_GATE: &str = "example.com/in";

/// A test that runs on a shared cluster, with its name.
type Scenario = (&'static str, fn(&Lan));

struct Lan {
    client: Client,
    image: &'static str,
    cluster: Cluster,
}

impl Lan {
    fn start(name: &str, with_tunnels: bool) -> Lan {
        Lan::start_with(name, with_tunnels, &[])
    }

    /// `options` are those of `up.sh`.
    fn start_with(name: &str, with_tunnels: bool, options: &[&str]) -> Lan {
        let cluster =
            Cluster::with_nodes(name, &[options, &NODES].concat(), &[Release::this().unwrap()]).unwrap();
        let client = Client::join_lan(&cluster);
        if with_tunnels {
            Client::enable_tunnels(&cluster, &NODES);
        }
        smoke::install_with_defaults(&cluster, true);
        kubectl(&cluster, &["create", "namespace", "lan"]);
        Lan { client, image: cluster.load_web_image().unwrap(), cluster }
    }

    /// Runs each scenario in an empty namespace. Only the last one may leave a node damaged.
    fn run(&self, chain: &[Scenario]) {
        let mut scenarios = Scenarios::from_env();
        for (name, scenario) in chain {
            scenarios.run(name, || {
                self.kubectl("delete deployments,services,pods --all --now");
                self.wait("the namespace is empty", || {
                    self.kubectl("get pods,xlb,endpointslices -o=name").is_empty()
                });
                scenario(self);
            });
        }
    }

    fn kubectl(&self, command: &str) -> String {
        kubectl(&self.cluster, &command.split(' ').collect::<Vec<_>>())
    }

    /// Starts a ready pod, which all Services select.
    fn add_pod(&self, name: &str, node: &str) {
        let spec = json!({
            "nodeName": node, "readinessGates": [{"conditionType": READINESS_GATE}], "automountServiceAccountToken": false,
            "containers": [{"name": "web", "image": self.image, "imagePullPolicy": "Never"}],
        });
        let metadata = json!({"namespace": "lan", "name": name, "labels": {"app": "web"}});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}).to_string();
        eventually(PATIENCE, || Ok(self.cluster.apply(&pod).ok())).unwrap();
        self.set_ready(name, true);
    }

    fn set_ready(&self, pod: &str, is_ready: bool) {
        let status = if is_ready { "True" } else { "False" };
        let patch = json!({"status": {"conditions": [{"type": READINESS_GATE, "status": status}]}});
        self.kubectl(&format!("patch pod {pod} --subresource=status --patch={patch}"));
        self.kubectl(&format!("wait pod/{pod} --for=condition=Ready={status} --timeout=60s"));
    }

    fn expose(&self, name: &str, policy: &str, annotations: Value) -> SocketAddr {
        let vip = self.create_service(name, policy, annotations);
        self.wait("the VIP answers", || self.client.open(vip, 1).is_ok());
        vip
    }

    /// Like [`Self::expose`], but sends nothing to the VIP.
    fn create_service(&self, name: &str, policy: &str, annotations: Value) -> SocketAddr {
        let spec = json!({
            "type": "LoadBalancer", "externalTrafficPolicy": policy, "selector": {"app": "web"},
            "ports": [{"port": 80, "targetPort": 8080}],
        });
        let metadata = json!({"namespace": "lan", "name": name, "annotations": annotations});
        let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec});
        self.cluster.apply(&service.to_string()).unwrap();
        self.kubectl(&format!("wait service/{name} --for=condition=sluice.dev/Ready --timeout=60s"));
        let address =
            self.kubectl(&format!("get service/{name} -o=jsonpath={{.status.loadBalancer.ingress[0].ip}}"));
        SocketAddr::new(address.parse().unwrap(), 80)
    }

    #[track_caller]
    fn wait(&self, what: &str, holds: impl Fn() -> bool) {
        let result = eventually(PATIENCE, || Ok(holds().then_some(())));
        assert!(result.is_ok(), "waited in vain until {what}\n{}", describe(&self.cluster));
    }

    #[track_caller]
    fn open(&self, vips: &[SocketAddr], count: usize) -> Vec<Connection> {
        let all: Result<Vec<_>, _> = vips
            .iter()
            .map(|vip| self.client.open(*vip, count).map_err(|error| format!("{vip}: {error}")))
            .collect();
        assert!(all.is_ok(), "{:?}\n{}", all.err(), describe(&self.cluster));
        all.unwrap().into_iter().flatten().collect()
    }

    /// Asserts that every connection whose pod still exists answers, and forgets the others.
    #[track_caller]
    fn check(&self, held: &mut Vec<Connection>, after: &str) {
        let pods = self.kubectl("get pods -o=jsonpath={.items[*].metadata.name}");
        held.retain(|connection| pods.split(' ').any(|pod| pod == connection.pod));
        let total = held.len();
        assert!(total > 0, "no connection is left after {after}");
        for (position, connection) in held.iter_mut().enumerate() {
            let answer = connection.request().map(|(pod, _)| pod);
            let works = answer.as_ref().is_ok_and(|pod| *pod == connection.pod);
            assert!(
                works,
                "after {after}, connection {position} of {total}: {answer:?}\n{}",
                describe(&self.cluster)
            );
        }
    }

    /// The node's network namespace outlives the power-off, so its NAT rules and its pods' interfaces are removed by hand.
    fn power_cycle(&self, node: &str, while_off: impl FnOnce()) {
        self.cluster.unplug(node).unwrap();
        self.cluster.script("node.sh", &["stop", node]).unwrap();
        self.remove_nat_rules(node);
        let remove = "for link in $(ip -brief link | grep -Eo '^(veth|lxc)[^@ ]*'); do ip link delete $link || true; done";
        output(self.cluster.netns(node).command("sh").args(["-c", remove])).unwrap();
        while_off();
        self.cluster.plug_in(node).unwrap();
        self.cluster.script("node.sh", &["start", node]).unwrap();
    }

    fn remove_nat_rules(&self, node: &str) {
        output(self.cluster.netns(node).command("iptables").args(["--table=nat", "--flush"])).unwrap();
    }

    fn operator_node(&self) -> String {
        let get =
            ["get", "pods", "--namespace", NAMESPACE, "sluice-operator-0", "-o=jsonpath={.spec.nodeName}"];
        self.cluster.kubectl(&get).unwrap()
    }

    fn run_operator(&self, runs: bool) {
        let (replicas, state) = if runs { (1, "condition=Ready") } else { (0, "delete") };
        let run = |command: String| self.cluster.kubectl(&command.split(' ').collect::<Vec<_>>());
        run(format!("-n {NAMESPACE} scale statefulset/sluice-operator --replicas={replicas}")).unwrap();
        let wait = format!("-n {NAMESPACE} wait pod/sluice-operator-0 --for={state} --timeout=60s");
        self.wait("the operator has changed", || run(wait.clone()).is_ok());
    }

    /// Open connections survive the only pod's unreadiness, and new ones are refused at once.
    fn an_unready_pod_keeps_its_connections(&self, pod: &str, vips: &[SocketAddr]) {
        let mut held = self.open(vips, 10);
        self.set_ready(pod, false);
        sleep(Duration::from_secs(5));
        self.check(&mut held, "the pod became unready");
        self.assert_refused(vips);
        self.set_ready(pod, true);
        vips.iter().for_each(|vip| self.wait("the pod answers again", || self.client.open(*vip, 10).is_ok()));
        self.check(&mut held, "the pod became ready again");
    }

    /// kube-proxy ignores a Service with this label, so the nodes route its packets back to the LAN.
    fn packets_without_a_rule_do_not_loop(&self) {
        let vip = self.expose("ignored", "Cluster", json!({}));
        self.kubectl("label service ignored service.kubernetes.io/service-proxy-name=other");
        self.wait("kube-proxy has removed its rules", || self.client.open(vip, 1).is_err());
        let on_nodes = |command: String| {
            NODES.map(|node| {
                output(self.cluster.netns(node).command("iptables").args(command.split(' '))).unwrap()
            })
        };
        on_nodes(format!("-t mangle -I POSTROUTING -d {}", vip.ip()));
        (0..4).for_each(|_| assert!(self.client.open(vip, 1).is_err()));
        let packets = |rule: &String| rule.split_whitespace().next().unwrap().parse::<u32>().unwrap();
        let routed: u32 = on_nodes("-t mangle -nvxL POSTROUTING 1".into()).iter().map(packets).sum();
        assert!((4..=12).contains(&routed), "the nodes routed {routed} packets for at most 12 SYNs");
    }

    /// A node must not mistake another node's connection for its own earlier one from the same port.
    fn connections_from_reused_ports_survive_a_scale_up(&self, pod: &str, vip: SocketAddr) {
        let reaches_pod = || self.client.open(vip, 10).is_ok_and(|all| all.iter().any(|one| one.pod == pod));
        let avoids_pod = || self.client.open(vip, 10).is_ok_and(|all| all.iter().all(|one| one.pod != pod));
        self.set_ready(pod, true);
        self.wait("the pod gets connections", reaches_pod);
        self.client.reuse_ports(100);
        // After 12 s the node's claims have expired. Without a pause it still has them.
        for pause in [12, 0] {
            self.open(&[vip], 80);
            self.set_ready(pod, false);
            self.wait("the pod gets no connections", avoids_pod);
            sleep(Duration::from_secs(pause));
            let mut held = self.open(&[vip], 80);
            self.set_ready(pod, true);
            self.wait("the pod gets connections again", reaches_pod);
            self.check(&mut held, &format!("the node became a backend again after {pause} s"));
        }
    }

    fn assert_refused(&self, vips: &[SocketAddr]) {
        for vip in vips {
            let is_refused =
                || self.client.open(*vip, 1).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused);
            self.wait(&format!("{vip} refuses"), is_refused);
        }
    }
}

fn a_thousand_connections_live_as_long_as_their_pods(lan: &Lan) {
    let with_operator = lan.operator_node();
    let others: Vec<&str> = NODES.into_iter().filter(|node| *node != with_operator).collect();
    lan.add_pod("first", &with_operator);
    // A Service's connections must outlast its load balancer's drain timeout.
    let own = "{apiVersion: sluice.dev/v1alpha1, kind: XdpLoadBalancer, metadata: {name: own, namespace: lan}, spec: {
        addresses: [172.30.0.245], ports: [{name: http, protocol: TCP, port: 80}], interfaces: {defaultRoute: true},
        backends: {service: {name: local}}, hashing: {slots: 4096}, draining: {tcpTimeout: 2s}, forwarding: {mode: GUE}}}";
    lan.cluster.apply(own).unwrap();
    let vips = [lan.expose("cluster", "Cluster", json!({})), lan.expose("local", "Local", json!({}))];
    lan.an_unready_pod_keeps_its_connections("first", &vips);
    let mut held = lan.open(&vips, 500);
    let outlast_the_timeout = || sleep(Duration::from_secs(10));

    lan.add_pod("second", others[0]);
    lan.add_pod("third", others[1]);
    outlast_the_timeout();
    held.extend(lan.open(&vips, 100));
    lan.check(&mut held, "scaling up");
    lan.kubectl("delete pod second");
    lan.check(&mut held, "scaling down");
    lan.kubectl(&format!("drain {} --ignore-daemonsets --force", others[1]));
    lan.add_pod("fourth", others[0]);
    lan.check(&mut held, "a node drain");
    lan.run_operator(false);
    held.extend(lan.open(&vips, 100));
    sleep(Duration::from_secs(10));
    lan.check(&mut held, "the operator stopped");
    lan.run_operator(true);
    outlast_the_timeout();
    lan.check(&mut held, "the operator returned");
    assert!(held.len() >= 1000, "{}", held.len());

    lan.set_ready("first", false);
    let is_draining = || lan.kubectl("get xlb own -o=jsonpath={.status.backends}").contains("draining");
    lan.wait("the node of the first pod drains", is_draining);
    drop(held);
    lan.connections_from_reused_ports_survive_a_scale_up("first", vips[1]);
}

mod slow {
    use super::*;

    #[test]
    fn services_work_on_veth_pairs_with_default_settings() {
        let lan = Lan::start("slw", false);
        lan.add_pod("first", NODES[0]);
        let without_tunnel = json!({"sluice.dev/forwarding": "None"});
        let local = lan.expose("local", "Local", json!({}));
        let mut early = lan.open(&[local], 20);
        lan.add_pod("brief", NODES[1]);
        for _ in 0..8 {
            sleep(Duration::from_secs(1));
            lan.check(&mut early, "a node became a backend for the first time");
        }
        lan.kubectl("delete pod brief");
        let vips = [
            lan.expose("cluster", "Cluster", json!({})),
            local,
            lan.expose("direct", "Local", without_tunnel),
        ];
        let mut held = lan.open(&vips, 60);
        let conditions =
            || lan.kubectl("get xlb -l sluice.dev/service=cluster -o=jsonpath={.items[0].status.conditions}");
        lan.wait("the status explains", || {
            conditions().contains("nodes hand packets to their own kube-proxy")
        });
        lan.an_unready_pod_keeps_its_connections("first", &vips);
        lan.add_pod("second", NODES[1]);
        lan.add_pod("third", NODES[2]);
        sleep(Duration::from_secs(8));
        held.extend(lan.open(&vips, 60));
        lan.check(&mut held, "scaling up");
        lan.client.requests_during(vips[0], "the agents restart", || {
            let rollout = |verb| {
                lan.cluster.kubectl(&["-n", NAMESPACE, "rollout", verb, "daemonset/sluice-agent"]).unwrap()
            };
            _ = ["restart", "status"].map(rollout);
            sleep(Duration::from_secs(7));
        });
        lan.check(&mut held, "the agents restarted");
        lan.kubectl("delete pods first third");
        sleep(Duration::from_secs(3));
        lan.open(&vips, 60);
        lan.kubectl("delete pod second");
        lan.assert_refused(&vips);
        // The kernel sends a client one ICMP error per second, and redirects must not use them up.
        for attempt in 0..12 {
            let error = lan.client.open(vips[0], 1).err().map(|error| error.kind());
            assert_eq!(error, Some(ErrorKind::ConnectionRefused), "attempt {attempt}");
        }
    }

    #[test]
    fn services_on_a_lan_with_tunnels() {
        Lan::start("slt", true).run(&[
            ("rollouts", |lan| {
                services::connections_survive_rollouts_and_scaling_under_both_traffic_policies(
                    &lan.cluster,
                    &lan.client,
                )
            }),
            (
                "bare-interface",
                bare_interface::a_service_works_on_an_interface_without_an_address_with_any_reverse_path_filter,
            ),
            (
                "outdated-endpoints",
                outdated_endpoints::a_node_whose_endpoints_are_outdated_gets_no_new_connections,
            ),
            // The nodes would still claim the client's ports for the UDP sessions of an earlier scenario.
            ("udp-sessions", flows::udp_sessions_stay_on_their_pod_while_new_ones_follow_the_weights),
            ("port-range", port_range::a_service_grows_to_a_thousand_ports_and_keeps_its_connections),
            ("kept-state", placement::a_cordon_or_a_new_pod_moves_no_bound_client_and_no_udp_sender),
            ("full-datagrams", placement::full_datagrams_arrive_after_the_only_pod_has_moved),
            ("ack-flood", flows::an_ack_flood_is_dropped_after_a_scale_up),
            ("security-group", security_group::a_service_works_without_its_tunnel_behind_a_stateful_firewall),
            ("thousand-connections", a_thousand_connections_live_as_long_as_their_pods),
        ]);
    }

    #[test]
    fn nodes_avoid_failed_backends_by_themselves() {
        let lan = Lan::start("slf", true);
        let with_operator = lan.operator_node();
        let others: Vec<&str> = NODES.into_iter().filter(|node| *node != with_operator).collect();
        lan.add_pod("first", others[0]);
        lan.packets_without_a_rule_do_not_loop();
        let cluster = [lan.expose("cluster", "Cluster", json!({}))];
        let mut held = lan.open(&cluster, 60);

        let stop = "touch /run/hold-kube-proxy; kill $(cat /run/kube-proxy.pid)";
        lan.cluster.on_node(others[1], &["/usr/bin/sh", "-c", stop]).unwrap();
        let backends =
            || lan.kubectl("get xlb -l sluice.dev/service=cluster -o=jsonpath={.items[0].status.backends}");
        lan.wait("the status names kube-proxy", || backends().contains("kube-proxy is not healthy"));
        lan.open(&[lan.expose("late", "Cluster", json!({}))], 60);
        lan.check(&mut held, "kube-proxy stopped");
        lan.cluster.on_node(others[1], &["/usr/bin/rm", "/run/hold-kube-proxy"]).unwrap();
        lan.wait("kube-proxy is back", || !backends().contains("kube-proxy"));

        let vips = [cluster[0], lan.expose("local", "Local", json!({}))];
        lan.run_operator(false);
        lan.add_pod("moved", &with_operator);
        lan.kubectl("delete pod first");
        lan.wait("the moved pod answers without the operator", || lan.client.open(vips[1], 30).is_ok());
        // A namespace keeps forwarding for a moment after its processes have ended.
        lan.cluster.netns("cp").ip(&["link", "set", &format!("v-{}", others[0]), "down"]).unwrap();
        lan.cluster.script("node.sh", &["stop", others[0]]).unwrap();
        for vip in vips {
            lan.wait("the dead node is avoided without the operator", || lan.client.open(vip, 60).is_ok());
        }
        let mut held = lan.open(&vips, 60);
        lan.run_operator(true);
        lan.wait("the operator knows the dead node", || backends().contains("Unhealthy"));
        sleep(Duration::from_secs(3));
        lan.check(&mut held, "the operator returned");
    }
}
