//! Tests Services of type LoadBalancer with real pods, kube-proxy and a client on the nodes' LAN.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use serde_json::{Value, json};
use sluice_e2e::harness::cluster::Cluster;
use sluice_testkit::process::eventually;

use super::lan_client::{CLIENT, Client, Connection};
use super::{NODES, PATIENCE};

/// Enough connections to reach each of six pods almost always.
const CONNECTIONS: usize = 60;

/// A Deployment with its Service, in the namespace that has the LAN's pool.
struct Web<'a> {
    cluster: &'a Cluster,
    client: &'a Client,
    vip: SocketAddr,
}

/// The short path, for the smoke test.
pub fn a_deployment_answers_through_a_restart(cluster: &Cluster) {
    let client = Client::join_lan(cluster);
    Client::enable_tunnels(cluster, &NODES);
    kubectl(cluster, &["create", "namespace", "lan"]);
    let web = Web::expose(cluster, &client, 2);
    web.restart();
    web.delete();
}

pub fn connections_survive_rollouts_and_scaling_under_both_traffic_policies(
    cluster: &Cluster,
    client: &Client,
) {
    let web = Web::expose(cluster, client, 2);
    for policy in ["Cluster", "Local"] {
        web.patch(json!({"externalTrafficPolicy": policy}));
        let sees_client = |connection: &Connection| connection.source == CLIENT.to_string();
        web.wait_for_connections(policy, |all| all.iter().all(|one| sees_client(one) == (policy == "Local")));
        web.restart();
        // Nodes join the backends, change their weights and leave them.
        let mut held = web.connect_to_every_pod();
        for replicas in [6, 1, 2] {
            web.scale(replicas, &mut held);
        }
    }
    web.session_affinity_keeps_a_client_on_one_pod();
    web.source_ranges_admit_only_listed_clients();
    web.delete();
}

pub fn kubectl(cluster: &Cluster, arguments: &[&str]) -> String {
    let result = cluster.kubectl(&[&["--namespace=lan"], arguments].concat());
    result.unwrap_or_else(|error| panic!("{error:#}\n{}", describe(cluster)))
}

pub fn describe(cluster: &Cluster) -> String {
    let objects = cluster.kubectl(&["describe", "--namespace=lan", "service,xlb"]).unwrap_or_default();
    objects + &cluster.log_tails()
}

impl<'a> Web<'a> {
    fn expose(cluster: &'a Cluster, client: &'a Client, replicas: usize) -> Web<'a> {
        let (image, replicas) =
            (format!("--image={}", cluster.load_web_image().unwrap()), format!("--replicas={replicas}"));
        kubectl(cluster, &["create", "deployment", "web", &image, &replicas]);
        kubectl(
            cluster,
            &["expose", "deployment", "web", "--type=LoadBalancer", "--port=80", "--target-port=8080"],
        );
        kubectl(cluster, &["rollout", "status", "deployment/web", "--timeout=60s"]);
        kubectl(cluster, &["wait", "service/web", "--for=condition=sluice.dev/Ready", "--timeout=60s"]);
        let ip =
            kubectl(cluster, &["get", "service/web", "-o=jsonpath={.status.loadBalancer.ingress[0].ip}"]);
        assert_eq!(ip, "172.30.0.241");
        let web = Web { cluster, client, vip: SocketAddr::new(ip.parse().unwrap(), 80) };
        web.connect_to_every_pod();
        web
    }

    /// Includes terminating pods.
    fn pods(&self) -> BTreeSet<String> {
        let names = kubectl(self.cluster, &["get", "pods", "-o=jsonpath={.items[*].metadata.name}"]);
        names.split_whitespace().map(str::to_owned).collect()
    }

    fn patch(&self, spec: Value) {
        kubectl(
            self.cluster,
            &["patch", "service/web", "--type=merge", "--patch", &json!({"spec": spec}).to_string()],
        );
    }

    /// Opens batches of connections until one has no failure and satisfies `is_expected`.
    fn wait_for_connections(
        &self,
        what: &str,
        is_expected: impl Fn(&[Connection]) -> bool,
    ) -> Vec<Connection> {
        let mut last = String::new();
        let found = eventually(PATIENCE, || {
            let batch = self.client.open(self.vip, CONNECTIONS);
            let answers = batch
                .as_ref()
                .map(|all| all.iter().map(|one| (&one.pod, &one.source)).collect::<BTreeSet<_>>());
            last = format!("{answers:?}");
            Ok(batch.ok().filter(|all| is_expected(all)))
        });
        found.unwrap_or_else(|_| panic!("{what}: {last}\n{}", describe(self.cluster)))
    }

    fn connect_to_every_pod(&self) -> Vec<Connection> {
        let pods = self.pods();
        self.wait_for_connections("every pod answers", |all| pods_of(all) == pods)
    }

    /// Runs a kubectl command under traffic, until the Deployment has rolled out and its old pods are gone.
    fn change(&self, command: &[&str], replicas: usize) {
        self.client.requests_during(self.vip, &command.join(" "), || {
            kubectl(self.cluster, command);
            kubectl(self.cluster, &["rollout", "status", "deployment/web", "--timeout=60s"]);
            eventually(PATIENCE, || Ok((self.pods().len() == replicas).then_some(()))).unwrap();
            std::thread::sleep(Duration::from_millis(500));
        });
    }

    fn restart(&self) {
        let old = self.pods();
        self.change(&["rollout", "restart", "deployment/web"], old.len());
        assert!(pods_of(&self.connect_to_every_pod()).is_disjoint(&old));
    }

    /// Checks that the held connections of surviving pods still work, and adds connections to all current pods.
    fn scale(&self, replicas: usize, held: &mut Vec<Connection>) {
        self.change(&["scale", "deployment/web", &format!("--replicas={replicas}")], replicas);
        let pods = self.pods();
        held.retain(|connection| pods.contains(&connection.pod));
        assert!(!held.is_empty());
        for connection in held.iter_mut() {
            let answer = connection.request().map(|(pod, _)| pod).map_err(|error| error.to_string());
            assert_eq!(
                answer.as_ref(),
                Ok(&connection.pod),
                "after scaling to {replicas}\n{}",
                describe(self.cluster)
            );
        }
        held.extend(self.connect_to_every_pod());
    }

    fn session_affinity_keeps_a_client_on_one_pod(&self) {
        self.scale(6, &mut self.connect_to_every_pod());
        self.patch(json!({"sessionAffinity": "ClientIP"}));
        self.wait_for_connections("one pod answers", |all| pods_of(all).len() == 1);
        self.patch(json!({"sessionAffinity": "None"}));
        self.connect_to_every_pod();
    }

    fn source_ranges_admit_only_listed_clients(&self) {
        self.patch(json!({"loadBalancerSourceRanges": ["192.0.2.0/24"]}));
        self.wait_until_closed();
        self.patch(json!({"loadBalancerSourceRanges": [format!("{CLIENT}/32")]}));
        self.connect_to_every_pod();
    }

    fn wait_until_closed(&self) {
        let is_closed = || Ok((0..3).all(|_| self.client.open(self.vip, 1).is_err()).then_some(()));
        eventually(PATIENCE, is_closed).unwrap_or_else(|_| panic!("{} still answers", self.vip));
    }

    fn delete(self) {
        kubectl(self.cluster, &["delete", "service/web", "deployment/web", "--wait=false"]);
        let is_gone = || Ok(kubectl(self.cluster, &["get", "xlb", "-o=name"]).is_empty().then_some(()));
        eventually(PATIENCE, is_gone).unwrap_or_else(|_| panic!("{}", describe(self.cluster)));
    }
}

fn pods_of(connections: &[Connection]) -> BTreeSet<String> {
    connections.iter().map(|connection| connection.pod.clone()).collect()
}
