//! Tests an operator without a volume on two nodes, behind an allow-list and without DNS.

use std::cell::Cell;
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::json;
use sluice_e2e::harness::cluster::{Cluster, Release, output};
use sluice_testkit::process::eventually;

use super::doc_commands::Terminal;
use super::lan_client::Client;
use super::{NAMESPACE, PATIENCE, address, install, upgrades};

const NODES: [&str; 2] = ["node-a", "node-b"];
const HELM: &str = "--namespace sluice-system --wait --timeout 180s";
const API_SERVER: &str = "172.30.0.10";
/// Two seconds at twice the default threshold.
const FLOOD_PACKETS: u64 = 80_000;
const PROTECTION: &str = include_str!("../../cluster/demo/protection.yaml");

struct Site<'c> {
    cluster: &'c Cluster,
    terminal: Terminal<'c>,
    client: Client,
    /// The TCP port that the latest edit has opened.
    port: Cell<u16>,
}

impl Site<'_> {
    fn install<'c>(cluster: &'c Cluster, chart: &str) -> Site<'c> {
        let site = Site {
            cluster,
            terminal: Terminal::open(cluster),
            client: Client::join_lan(cluster),
            port: Cell::new(7000),
        };
        Client::enable_tunnels(cluster, &NODES);
        site.run(&format!("helm install sluice {chart} {HELM} --create-namespace --set image.pullPolicy=Never,services.default=true"));
        site.edit(&NODES);
        site
    }

    /// Also freezes the published address of the operator, because ordinary kubelets take up to 90 s to deliver a new one.
    fn start_workload(&self) {
        self.client.0.ip(&["route", "add", "local", "100.64.0.0/24", "dev", "lo"]).unwrap();
        assert!(self.flood(NODES[0]) > FLOOD_PACKETS * 9 / 10, "the allow-list alone passes the flood");
        self.cluster.apply(PROTECTION).unwrap();
        self.cluster.load_web_image().unwrap();
        self.cluster.apply(include_str!("../../cluster/demo/web.yaml")).unwrap();
        self.cluster.script("control-plane.sh", &["stop", "dns"]).unwrap();
        self.run(&format!("kubectl delete rolebinding sluice-operator-addresses -n {NAMESPACE}"));
        self.serves_and_protects(NODES[0]);
    }

    #[track_caller]
    fn run(&self, command: &str) -> String {
        self.terminal.run(command).unwrap_or_else(|error| panic!("{error:#}\n{}", self.cluster.log_tails()))
    }

    #[track_caller]
    fn wait(&self, what: &str, holds: impl Fn() -> bool) {
        let has_held = eventually(2 * PATIENCE, || Ok(holds().then_some(()))).is_ok();
        assert!(
            has_held,
            "waited in vain: {what}\n{:?}\n{}",
            self.terminal.run("kubectl sluice status"),
            self.cluster.log_tails()
        );
    }

    fn operator_and_other_node(&self) -> (&'static str, &'static str) {
        let holder = self.run(&format!("kubectl get lease sluice-operator -n {NAMESPACE}"));
        if holder.contains(&address(NODES[0]).to_string()) {
            (NODES[0], NODES[1])
        } else {
            (NODES[1], NODES[0])
        }
    }

    fn wait_until_unreachable(&self, node: &str) -> Instant {
        self.run(&format!("kubectl wait node/{node} --for=condition=Ready=Unknown --timeout=90s"));
        Instant::now()
    }

    /// Opens the next port of the allow-list in place of the last one, and waits until the nodes answer only there.
    fn edit(&self, nodes: &[&str]) {
        let port = self.port.replace(self.port.get() + 1) + 1;
        let rule = json!({"name": "open", "action": "Pass", "match": {"protocols": ["TCP", "UDP"], "destinationPorts": ["80", port.to_string()]}});
        let pods =
            json!({"name": "pods", "action": "Pass", "match": {"sources": {"cidrs": ["10.244.0.0/16"]}}});
        let to_pods = json!({"name": "to-pods", "action": "Pass", "match": {"destinations": {"cidrs": ["10.244.0.0/16"]}}});
        let spec = json!({"interfaces": {"defaultRoute": true}, "defaultAction": "Drop", "rules": [rule, pods, to_pods]});
        let filter = json!({"apiVersion": "sluice.dev/v1alpha1", "kind": "XdpFilter", "metadata": {"name": "allowed"}, "spec": spec});
        self.cluster.apply(&filter.to_string()).unwrap();
        let answers = |node: &str, port| {
            let to = SocketAddr::from((address(node), port));
            let result =
                self.client.0.spawn(move || TcpStream::connect_timeout(&to, Duration::from_millis(200)));
            result.join().unwrap().unwrap_err().kind() == ErrorKind::ConnectionRefused
        };
        self.wait("the edit reaches the nodes", || {
            nodes.iter().all(|node| answers(node, port) && !answers(node, port - 1))
        });
    }

    fn edit_within(&self, nodes: &[&str], event: &str, begun: Instant, seconds: u64) {
        self.edit(nodes);
        println!("an edit is enforced {:.1?} after {event}", begun.elapsed());
        assert!(begun.elapsed() < Duration::from_secs(seconds), "{}", self.cluster.log_tails());
    }

    /// Checks that the first Service and a new one answer, and that the node stops a flood at an open port.
    fn serves_and_protects(&self, node: &str) {
        let name = format!("web-{}", self.port.get());
        // Kubernetes would leave the pods on a lost node for five minutes.
        self.run(&format!("kubectl delete pods --field-selector spec.nodeName!={node} --wait=false"));
        self.run(&format!(
            "kubectl expose deployment web --name={name} --type=LoadBalancer --port=80 --target-port=8080"
        ));
        let vip = |service: &str| {
            let text = self.run(&format!("kubectl get service {service} -o 'jsonpath={{..ingress[0].ip}}'"));
            Some(SocketAddr::new(text.parse().ok()?, 80))
        };
        for service in ["web", &name] {
            self.wait(&format!("{service} answers"), || {
                vip(service).is_some_and(|vip| self.client.open(vip, 20).is_ok())
            });
        }
        self.client.requests_during(vip("web").unwrap(), "a flood", || {
            assert!((0..8).any(|_| self.flood(node) < FLOOD_PACKETS / 10), "{}", self.cluster.log_tails());
        });
    }

    /// Sends NTP replies from 200 servers, and returns how many have reached the node's UDP stack.
    fn flood(&self, node: &str) -> u64 {
        let arrived = || -> u64 {
            let counter =
                output(self.cluster.netns(node).command("nstat").args(["-asz", "UdpNoPorts"])).unwrap();
            counter.split_whitespace().nth(2).unwrap().parse().unwrap()
        };
        let (before, target) = (arrived(), (address(node), self.port.get()));
        let sender = self.client.0.spawn(move || {
            let servers = Vec::from_iter(
                (1..=200).map(|host| UdpSocket::bind(format!("100.64.0.{host}:123")).unwrap()),
            );
            let (begun, reply) = (Instant::now(), [&[0x97, 0, 3, 0x2a][..], &[0; 436]].concat());
            for round in 0..FLOOD_PACKETS / 200 {
                sleep(Duration::from_millis(5 * round).saturating_sub(begun.elapsed()));
                servers.iter().for_each(|server| _ = server.send_to(&reply, target).unwrap());
            }
        });
        sender.join().unwrap();
        println!("{} of {FLOOD_PACKETS} flood packets reached {node}", arrived() - before);
        arrived() - before
    }
}

mod slow {
    use super::*;

    #[test]
    fn a_wrong_image_tag_leaves_the_operator_running() {
        let cluster = Cluster::with_nodes("slw", &NODES, &[Release::this().unwrap()]).unwrap();
        let site = Site::install(&cluster, "charts/sluice --set operator.persistence.enabled=false");
        let upgrade = format!("helm upgrade sluice charts/sluice -n {NAMESPACE} --reset-then-reuse-values");
        let generations = format!(
            "kubectl get deployments,daemonsets -n {NAMESPACE} -o 'jsonpath={{.items[*].metadata.generation}}'"
        );
        let before = site.run(&generations);
        let stopped = site.terminal.run(&format!("{upgrade} --set image.tag=wrong --timeout=10s"));
        let error = format!("{:#}", stopped.unwrap_err());
        assert!(error.contains("pre-upgrade hooks failed"), "{error}");
        assert_eq!(site.run(&generations), before);

        site.run(&format!("{upgrade} --set image.tag=wrong --no-hooks"));
        // Without the check, the upgrade stops one agent, and only a running operator can report that.
        site.run("kubectl wait xdpfilter/allowed --for=condition=Ready=False --timeout=90s");

        site.run(&format!("{upgrade} {HELM} --set image.tag=,operator.logLevel=debug"));
        site.edit(&NODES);
        site.run("kubectl wait xdpfilter/allowed --for=condition=Ready --timeout=90s");
    }

    #[test]
    fn two_nodes_are_drained_and_switched_off_in_turn() {
        let cluster = Cluster::with_nodes("slv", &NODES, &[Release::this().unwrap()]).unwrap();
        let site = Site::install(&cluster, "charts/sluice --set operator.persistence.enabled=false");
        site.start_workload();
        for _ in NODES {
            let (from, to) = site.operator_and_other_node();
            let begun = Instant::now();
            site.run(&format!(
                "kubectl drain {from} --ignore-daemonsets --delete-emptydir-data --timeout=90s"
            ));
            site.edit_within(&NODES, "a drain", begun, 20);
            site.serves_and_protects(to);
            site.run(&format!("kubectl uncordon {from}"));
        }
        for _ in NODES {
            let (from, to) = site.operator_and_other_node();
            cluster.script("node.sh", &["stop", from]).unwrap();
            site.edit_within(&[to], "a node was marked unreachable", site.wait_until_unreachable(from), 60);
            site.serves_and_protects(to);
            cluster.script("node.sh", &["start", from]).unwrap();
            site.run(&format!("kubectl wait node/{from} xdpnode/{from} --for=condition=Ready --timeout=90s"));
            Client::enable_tunnels(&cluster, &NODES);
            site.edit(&NODES);
        }

        // The old pod keeps running, and both agents can still reach it.
        let (from, _) = site.operator_and_other_node();
        cluster.netns(from).ip(&["route", "add", "blackhole", API_SERVER]).unwrap();
        site.edit_within(&NODES, "a node lost only the API server", site.wait_until_unreachable(from), 60);
        cluster.netns(from).ip(&["route", "del", "blackhole", API_SERVER]).unwrap();
        site.run(&format!("kubectl wait node/{from} --for=condition=Ready --timeout=90s"));
        site.run(&format!("helm uninstall sluice {HELM}"));
        assert_eq!(site.run(&format!("kubectl get deployments,secrets -n {NAMESPACE} -o name")), "");
    }

    mod upgrade {
        use super::*;

        #[test]
        fn upgrades_keep_the_state_and_the_ca_with_and_without_a_volume() {
            let releases = [upgrades::previous_release().unwrap(), Release::this().unwrap()];
            let cluster = Cluster::with_nodes("slu", &NODES, &releases).unwrap();
            install::prepare_nodes(&cluster, &NODES[..1]);
            let site = Site::install(
                &cluster,
                &format!("{} --set operator.persistence.storageClass=-", upgrades::previous_chart()),
            );
            cluster.apply(PROTECTION).unwrap();
            site.run("kubectl sluice mitigations pause");
            let ca = || {
                site.run(&format!(
                    "kubectl get secret,configmap sluice-ca -n {NAMESPACE} -o 'jsonpath={{..data}}'"
                ))
            };
            let first_ca = ca();
            let change = |command: &str, is_paused: bool| {
                println!("{command}");
                site.run(command);
                site.run(&format!(
                    "kubectl rollout status statefulsets,deployments,daemonsets -n {NAMESPACE} --timeout=120s"
                ));
                site.edit(&NODES);
                assert_eq!(ca(), first_ca);
                assert_eq!(site.run("kubectl sluice status").contains("paused"), is_paused);
            };
            let upgrade = format!("helm upgrade sluice charts/sluice {HELM} --reset-then-reuse-values");
            let with_volume =
                |has_volume: bool| format!("{upgrade} --set operator.persistence.enabled={has_volume}");
            // The quota keeps the operator from saving a new checkpoint.
            site.run(&format!("kubectl create quota no-secrets -n {NAMESPACE} --hard=secrets=0"));
            site.run(&format!(
                "kubectl wait quota/no-secrets -n {NAMESPACE} '--for=jsonpath={{.status.used.secrets}}'"
            ));
            site.run(&format!("kubectl delete secrets -n {NAMESPACE} -l sluice.dev/checkpoint"));
            let refused = format!("{:#}", site.terminal.run(&with_volume(false)).unwrap_err());
            assert!(refused.contains("has saved no checkpoint"), "{refused}");
            site.run(&format!("kubectl delete quota no-secrets -n {NAMESPACE}"));
            change(&upgrade, true);
            change(&format!("helm rollback sluice {HELM}"), true);
            // Like Argo CD: the fields' owner applies a render that was made without a cluster.
            site.run(&format!("helm get values sluice -n {NAMESPACE} -o yaml >values.yaml"));
            let render = format!(
                "helm template sluice charts/sluice -n {NAMESPACE} --kube-version=1.37.0 --no-hooks -f values.yaml"
            );
            change(
                &format!(
                    "{render} | kubectl apply --server-side --force-conflicts --field-manager=helm -f -"
                ),
                true,
            );
            change(&format!("{} --take-ownership", with_volume(false)), true);
            // Without a volume, each release continues from the other's checkpoint.
            let previous = upgrades::previous_chart();
            change(&format!("helm upgrade sluice {previous} {HELM} --reset-then-reuse-values"), true);
            change(&upgrade, true);
            // The volume still has the pause.
            site.run("kubectl sluice mitigations resume");
            change(&with_volume(true), false);
            let manifest = site.run(&format!("helm get manifest sluice -n {NAMESPACE}"));
            assert!(
                !manifest.contains("-----BEGIN"),
                "a rollback would restore this CA after it was replaced"
            );
        }
    }
}
