//! Tests that enforcement continues when pods or namespaces are deleted, nodes restart, or the leader or API server is killed.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use serde_json::Value;
use sluice_e2e::harness::cluster::Cluster;
use sluice_e2e::traffic::http::ask;
use sluice_e2e::traffic::{Route, Traffic};
use sluice_testkit::process::eventually;

use super::ready_checker::{ReadyChecker, an_edit_reaches_every_node};
use super::recovery::node_of;
use super::users::User;
use super::{NAMESPACE, NODES, PATIENCE, address};

/// The status must report an unreachable node within this time. A restarted operator waits 35 s for an agent to reconnect.
pub const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(45);
/// Packets per second to each node. The rate is low because the whole cluster shares two CPUs.
const PER_SECOND: u64 = 6_000;

/// Traffic to every node's eth0, where the example drops port 5001. A checker compares the example's Ready condition with the
/// nodes' verdicts at the same time.
pub struct Floods {
    traffic: BTreeMap<&'static str, Traffic>,
    checker: ReadyChecker,
}

impl Floods {
    pub fn start(cluster: &Cluster) -> Floods {
        let traffic = NODES.into_iter().map(|node| (node, flood(cluster, node))).collect();
        let floods = Floods { traffic, checker: ReadyChecker::start(cluster) };
        floods.flow();
        an_edit_reaches_every_node(cluster);
        floods
    }

    /// Waits until every node has received more of the traffic that must pass.
    pub fn flow(&self) {
        for (node, traffic) in &self.traffic {
            traffic.flow(1000, PATIENCE).unwrap_or_else(|error| panic!("{node}: {error:#}"));
        }
    }

    /// Returns how many frames a node has wrongly passed, including those during a pause in checking.
    pub fn leaked(&self, node: &str) -> u64 {
        self.traffic[node].leaked()
    }

    /// Call this before a node loses power or its link. Checks the traffic so far and resets [`Floods::leaked`].
    pub fn judge_nothing(&mut self, cluster: &Cluster, node: &str) {
        let (node, before) = self.traffic.remove_entry(node).unwrap();
        self.checker.exclude(node);
        assert_no_wrong_verdicts(node, before);
        let traffic = flood(cluster, node);
        traffic.judge_nothing();
        self.traffic.insert(node, traffic);
    }

    pub fn judge_from_now(&mut self, node: &str) {
        let (node, traffic) = self.traffic.iter_mut().find(|(name, _)| **name == node).unwrap();
        traffic.judge_from_now().unwrap();
        self.checker.include(node);
    }

    pub fn stop(self) {
        println!("Ready was verified {} times", self.checker.finish());
        self.traffic.into_iter().for_each(|(node, traffic)| assert_no_wrong_verdicts(node, traffic));
    }
}

fn flood(cluster: &Cluster, node: &str) -> Traffic {
    let (from, to) = (cluster.netns("cp"), cluster.netns(node));
    let route = Route {
        from: &from,
        to: &to,
        interface: &format!("v-{node}"),
        address: address(node),
        passed: 7001,
        dropped: 5001,
    };
    Traffic::start(route, PER_SECOND).unwrap()
}

fn assert_no_wrong_verdicts(node: &str, traffic: Traffic) {
    let tally = traffic.stop().unwrap();
    println!("{node}: {tally:?}");
    assert_eq!(tally.wrong(), 0, "{node}: {tally:?}");
}

pub fn agent_pod_deleted(cluster: &Cluster, node: &str) {
    let of_node = format!("--field-selector=spec.nodeName={node}");
    let agents = ["-n", NAMESPACE, "-l", "app.kubernetes.io/component=agent"];
    cluster.kubectl(&[&["delete", "pod"], &agents[..], &[&of_node]].concat()).unwrap();
    cluster.kubectl(&["rollout", "status", "-n", NAMESPACE, "ds/sluice-agent", "--timeout=30s"]).unwrap();
    ready_everywhere(cluster);
}

pub fn node_off_and_on(cluster: &Cluster, node: &str, floods: &mut Floods) {
    floods.judge_nothing(cluster, node);
    let begun = Instant::now();
    cluster.script("node.sh", &["stop", node]).unwrap();
    let told = |object: &Value| reports_lost_node(object, node);
    cluster.wait_for("xdpfilter", "edge", UNREACHABLE_TIMEOUT, told).unwrap();
    println!("node off → status updated: {:.1} s", begun.elapsed().as_secs_f64());
    cluster.script("node.sh", &["start", node]).unwrap();
    let begun = Instant::now();
    ready_within(cluster, Duration::from_secs(90));
    println!("node on → Ready again: {:.1} s", begun.elapsed().as_secs_f64());
    let leaked = floods.leaked(node);
    floods.judge_from_now(node);
    floods.flow();
    assert_eq!(floods.leaked(node), leaked, "packets leaked after Ready");
}

/// A policy with a lost node is not Ready until Kubernetes reports that node as down.
pub fn reports_lost_node(object: &Value, node: &str) -> bool {
    let is_down = object["status"]["conditions"].to_string().contains(&format!("reports {node} as down"));
    object["status"]["nodes"]["unreachable"] == 1
        && condition(object, "Ready") == if is_down { "Programmed" } else { "Unreachable" }
}

/// Kills the leader with SIGKILL and immediately makes an edit.
pub fn leader_killed(cluster: &Cluster, viewer: &User, floods: &Floods) {
    let node = node_of(cluster, viewer.find_leader());
    cluster.on_node(&node, &["/bin/sh", "-c", KILL]).unwrap();
    an_edit_reaches_every_node(cluster);
    floods.flow();
}

const KILL: &str = "kill -KILL $(/usr/bin/pgrep -x sluice-operator)";

/// Agents must keep enforcing, and all replicas must restart from their stores alone. An edit must take effect once the API
/// server is back.
pub fn api_server_killed(cluster: &Cluster, floods: &Floods) {
    cluster.script("control-plane.sh", &["stop", "kube-apiserver"]).unwrap();
    for node in NODES {
        cluster.on_node(node, &["/bin/sh", "-c", KILL]).unwrap();
    }
    let begun = Instant::now();
    let serves_all = |node| {
        metrics(cluster, node).is_ok_and(|text| text.lines().any(|line| line == "sluice_agents_connected 3"))
    };
    let together = || Ok(NODES.into_iter().any(serves_all).then_some(()));
    eventually(UNREACHABLE_TIMEOUT, together).expect("replicas elect a leader without the API server");
    println!("all replicas killed → the leader has all agents: {:.1} s", begun.elapsed().as_secs_f64());
    floods.flow();
    cluster.script("control-plane.sh", &["start", "kube-apiserver"]).unwrap();
    // The API server responds before it serves custom resources again.
    let before = cluster.wait_for("xdpfilter", "edge", PATIENCE, |_| true).unwrap();
    // Restart these components, because their watches take up to a minute to recover and would delay later steps.
    for order in ["stop", "start"] {
        cluster.script("control-plane.sh", &[order, "kube-controller-manager", "kube-scheduler"]).unwrap();
    }
    let patch = r#"[{"op":"replace","path":"/spec/rules/4/match/destinationPorts","value":["1-21"]}]"#;
    cluster.kubectl(&["patch", "xdpfilter", "edge", "--type=json", "-p", patch]).unwrap();
    let changed = |object: &Value| {
        object["status"]["hash"] != before["status"]["hash"] && condition(object, "Ready") == "Programmed"
    };
    cluster.wait_for("xdpfilter", "edge", PATIENCE, changed).unwrap();
}

/// Scrapes the operator replica on a node.
fn metrics(cluster: &Cluster, node: &str) -> anyhow::Result<String> {
    let address = SocketAddr::from((address(node), 9465));
    let connect = move || TcpStream::connect_timeout(&address, Duration::from_secs(1));
    ask(cluster.netns("cp").spawn(connect).join().unwrap()?, "/metrics")
}

pub fn ready_everywhere(cluster: &Cluster) -> Value {
    ready_within(cluster, PATIENCE)
}

pub fn ready_within(cluster: &Cluster, within: Duration) -> Value {
    let ready = |object: &Value| {
        object["status"]["nodes"]["summary"] == "3/3" && condition(object, "Ready") == "Programmed"
    };
    cluster.wait_for("xdpfilter", "edge", within, ready).unwrap()
}

/// A balancer must not block the deletion of its namespace.
pub fn namespace_deleted(cluster: &Cluster) {
    cluster.apply(SHOP).unwrap();
    let wait = ["wait", "--for=condition=Ready", "--timeout=20s", "-n=shop", "xdploadbalancer/shop"];
    cluster.kubectl(&wait).unwrap();
    cluster.kubectl(&["delete", "namespace", "shop", "--timeout=30s"]).unwrap();
    ready_everywhere(cluster);
}

const SHOP: &str = "
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: sluice.dev/v1alpha1
kind: XdpLoadBalancer
metadata: {name: shop, namespace: shop}
spec:
  nodeSelector: {matchLabels: {role: edge}}
  interfaces: {names: [eth0]}
  addresses: [203.0.113.20]
  ports: [{name: http, protocol: TCP, port: 80}]
  backends: {static: [{address: 192.0.2.11}]}
  healthCheck: {enabled: false}
";

/// The reason of a condition.
pub fn condition(object: &Value, kind: &str) -> String {
    let conditions = object["status"]["conditions"].as_array().cloned().unwrap_or_default();
    let found = conditions.iter().find(|one| one["type"] == kind);
    found.and_then(|one| one["reason"].as_str()).unwrap_or_default().to_owned()
}
