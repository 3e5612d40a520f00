//! Measures the latency from changing an object until the last node enforces it.

use std::collections::BTreeMap;
use std::time::Duration;

use kube::api::{Api, Patch, PatchParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use serde_json::{Value, json};
use sluice_crds::XdpFilter;
use sluice_e2e::harness::cluster::Cluster;
use tokio::runtime::Runtime;

use super::{NAMESPACE, NODES, PATIENCE};

const EDITS: usize = 3;

/// Makes the same kind of edit that `make bench` measures without a cluster.
pub fn of_one_policy(cluster: &Cluster) {
    cluster.apply(PLAIN).unwrap();
    cluster.kubectl(&["wait", "--for=condition=Ready", "--timeout=20s", "xdpfilter/plain"]).unwrap();
    reach_every_node(cluster, "plain", "/spec/rules/0/match/destinationPorts", |port| {
        json!([port.to_string()])
    });
    cluster.kubectl(&["delete", "xdpfilter/plain"]).unwrap();
}

const PLAIN: &str = "
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: plain}
spec:
  interfaces: {names: [eth0]}
  rules: [{name: flood, action: Drop, match: {protocols: [UDP], destinationPorts: ['5000']}}]
";

/// Each edit also reloads the other policies on the node, including a balancer.
pub fn of_the_example(cluster: &Cluster) {
    reach_every_node(cluster, "edge", "/spec/rules/3/match/destinationPorts", |port| {
        json!(["9", "5000-5999", port.to_string()])
    });
}

/// Each edit must produce a new hash on all nodes. Times start before the API request and use the clock that all namespaces
/// share. They are only printed, because the machine is busy with other work.
fn reach_every_node(cluster: &Cluster, filter: &str, path: &str, value: impl Fn(usize) -> Value) {
    let (mut committed, mut enforced) = (Vec::new(), Vec::new());
    let editor = Editor::new(cluster, filter);
    for edit in 0..EDITS {
        let before = cluster.object("xdpfilter", filter).unwrap();
        let from = jiff::Timestamp::now();
        editor.replace(path, value(20_000 + edit));
        let ready = |object: &Value| {
            let (status, generation) = (&object["status"], object["metadata"]["generation"].as_i64());
            status["observedGeneration"].as_i64() == generation
                && status["hash"] != before["status"]["hash"]
                && status["nodes"]["summary"] == "3/3"
        };
        cluster.wait_for("xdpfilter", filter, PATIENCE, ready).unwrap();
        committed.push(times_until_logged(cluster, "operator", "plans committed", from)[0]);
        let agents = times_until_logged(cluster, "agent", "plan applied", from);
        assert_eq!(agents.len(), NODES.len(), "{}", cluster.log_tails());
        enforced.extend(agents.into_iter().max());
    }
    for (what, mut took) in
        [("the leader committed", committed), ("the last of three nodes enforces", enforced)]
    {
        took.sort();
        println!(
            "{filter} edited → {what}: median {:?} of {EDITS}, {:?} to {:?}",
            took[EDITS / 2],
            took[0],
            took[EDITS - 1]
        );
    }
}

/// An API client that stays connected, like a controller's.
struct Editor {
    runtime: Runtime,
    filters: Api<XdpFilter>,
    filter: String,
}

impl Editor {
    fn new(cluster: &Cluster, filter: &str) -> Editor {
        let kubeconfig = Kubeconfig::read_from(&cluster.kubeconfig).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let filters = runtime.block_on(async {
            let options = KubeConfigOptions::default();
            let config = Config::from_custom_kubeconfig(kubeconfig, &options).await.unwrap();
            let filters: Api<XdpFilter> = Api::all(Client::try_from(config).unwrap());
            filters.get(filter).await.unwrap();
            filters
        });
        Editor { runtime, filters, filter: filter.to_owned() }
    }

    fn replace(&self, path: &str, value: Value) {
        let patch = json!([{"op": "replace", "path": path, "value": value}]);
        let patch: Patch<()> = Patch::Json(serde_json::from_value(patch).unwrap());
        self.runtime.block_on(self.filters.patch(&self.filter, &PatchParams::default(), &patch)).unwrap();
    }
}

/// Returns, for each pod of a component, the time from `from` until it first logged `message`.
fn times_until_logged(
    cluster: &Cluster,
    component: &str,
    message: &str,
    from: jiff::Timestamp,
) -> Vec<Duration> {
    let of = format!("app.kubernetes.io/component={component}");
    let since = format!("--since-time={from}");
    let logs =
        cluster.kubectl(&["logs", "-n", NAMESPACE, "-l", &of, "--prefix", &since, "--tail=-1"]).unwrap();
    let mut first = BTreeMap::new();
    for (pod, at) in
        logs.lines().filter_map(|line| parse_log_line(line, message)).filter(|(_, at)| *at >= from)
    {
        let known = first.entry(pod.to_owned()).or_insert(at);
        *known = at.min(*known);
    }
    first.into_values().map(|at| at.duration_since(from).unsigned_abs()).collect()
}

fn parse_log_line<'a>(line: &'a str, message: &str) -> Option<(&'a str, jiff::Timestamp)> {
    let (pod, json) = line.split_once(' ')?;
    let said: Value = serde_json::from_str(json).ok()?;
    let at = said["timestamp"].as_str()?.parse().ok()?;
    (said["fields"]["message"] == message).then_some((pod, at))
}
