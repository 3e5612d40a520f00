//! Runs operators as a Deployment would, each with an empty data directory and another address, and fake agents that follow them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use sluice_client::Update;
use sluice_client::fake::{self, FakeAgent, FakeNode};
use sluice_e2e::harness::cluster::output;
use sluice_plan::{Epoch, Hash, NodePlan};
use sluice_proto::v1::PlanSummary;
use sluice_testkit::ports::unused_address;
use sluice_testkit::process::{eventually, program};
use tokio::runtime::Runtime;

use crate::apiserver::AUDIENCE;
use crate::apiserver::mitigations::NoShards;
use crate::apiserver::server::{NAMESPACE, Operator, Server};

const PATIENCE: Duration = Duration::from_secs(120);

/// What a node has after an update.
#[derive(Clone, Debug, Default)]
pub struct Enforced {
    pub epoch: Epoch,
    pub resources: BTreeMap<String, Hash>,
    /// The generation of each filter, by name.
    pub filters: BTreeMap<String, i64>,
}

pub struct Node {
    pub agent: FakeAgent,
    pub history: Arc<Mutex<Vec<Enforced>>>,
}

impl Node {
    pub fn now(&self) -> Enforced {
        self.history.lock().unwrap().last().cloned().unwrap_or_default()
    }
}

pub struct Site {
    pub nodes: Vec<Node>,
    pub operator: Operator,
    pub runtime: Runtime,
    pub server: Server,
    addresses: [SocketAddr; 2],
    pod: usize,
}

impl Site {
    pub fn start(name: &str, nodes: usize) -> Site {
        let (server, addresses) = (Server::start(name), [(); 2].map(|()| unused_address()));
        server.kubectl(&["delete", "nodes", "--all"]);
        let directory = server.directory.path();
        sluice_pki::Directory::open(directory, SystemTime::now()).unwrap();
        std::fs::create_dir(directory.join("addresses")).unwrap();
        std::fs::write(
            directory.join("addresses/candidates"),
            format!("{}\n{}\n", addresses[0], addresses[1]),
        )
        .unwrap();
        let operator = start_pod(&server, 0, addresses[0]);
        let mut site =
            Site { nodes: Vec::new(), operator, runtime: Runtime::new().unwrap(), server, addresses, pod: 0 };
        site.nodes = (1..=nodes).map(|number| site.start_node(number)).collect();
        site.wait_for_nodes(0);
        site
    }

    fn start_node(&self, number: usize) -> Node {
        let (name, address) = (format!("node-{number}"), format!("192.0.2.{number}"));
        let status = json!({"addresses": [{"type": "InternalIP", "address": address}]});
        let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "status": status});
        self.server.cluster.apply(&node.to_string()).unwrap();
        let bound = format!("--audience={AUDIENCE} --bound-object-kind=Node --bound-object-name={name}");
        let [ca, token, published] =
            ["pki/ca.crt", &name, "addresses"].map(|file| self.server.directory.path().join(file));
        std::fs::write(&token, self.kubectl(&format!("create token sluice-agent {bound}"))).unwrap();
        let mut config = fake::config(name, self.operator.address.clone(), ca, token);
        config.published = Some(published);
        let history = Arc::<Mutex<Vec<Enforced>>>::default();
        let recorded = history.clone();
        let on_update = move |node: &mut FakeNode, update: &Update| {
            node.apply(update, fake::plan_of(update).map(|(_, plan)| fake::policies_of(update.schema, plan)));
            if let Some((_, plan)) = fake::plan_of(update) {
                node.applied.summary = Some(PlanSummary::of(&NodePlan::decode(update.schema, plan).unwrap()));
            }
            let filters =
                node.policies.iter().map(|policy| (policy.name.clone(), policy.generation)).collect();
            recorded.lock().unwrap().push(Enforced {
                epoch: update.epoch,
                resources: node.applied.resources.clone(),
                filters,
            });
            node.verdicts(update.nonce)
        };
        let _context = self.runtime.enter();
        let agent =
            FakeAgent::start(config, Arc::default(), Arc::new(NoShards), FakeNode::default(), on_update);
        agent.telemetry.send_modify(|telemetry| telemetry.facts.addresses = vec![address]);
        Node { agent, history }
    }

    /// Starts the next pod, and returns the previous one.
    pub fn start_successor(&mut self) -> Operator {
        self.pod += 1;
        self.restart_container()
    }

    pub fn restart_container(&mut self) -> Operator {
        std::mem::replace(&mut self.operator, start_pod(&self.server, self.pod, self.addresses[self.pod % 2]))
    }

    /// Kills the operator. Shortening its Lease only saves the test's time.
    pub fn kill(&mut self) {
        self.operator.process.kill().unwrap();
        self.kubectl(r#"patch lease sluice-operator --patch={"spec":{"leaseDurationSeconds":1}}"#);
    }

    /// Kills the operator, and waits until the nodes follow a new pod.
    pub fn replace(&mut self) {
        self.kill();
        let term = self.term();
        self.start_successor();
        self.wait_for_nodes(term + 1);
    }

    pub fn term(&self) -> u64 {
        self.nodes.iter().map(|node| node.now().epoch.term).max().unwrap()
    }

    pub fn wait_for_nodes(&self, term: u64) {
        self.wait("the nodes follow the operator", || {
            self.nodes.iter().all(|node| node.now().epoch.term > term)
        });
    }

    pub fn data(&self) -> PathBuf {
        self.server.directory.path().join(format!("pod-{}", self.pod))
    }

    pub fn apply(&self, kind: &str, name: &str, spec: &Value) {
        let object = json!({"apiVersion": "sluice.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec});
        self.server.cluster.apply(&object.to_string()).unwrap();
    }

    /// Returns the filter's generation on each node, in descending order. A node without the filter has 0.
    pub fn generations(&self, filter: &str) -> Vec<i64> {
        let mut all = Vec::from_iter(
            self.nodes.iter().map(|node| node.now().filters.get(filter).copied().unwrap_or(0)),
        );
        all.sort_by_key(|generation| -generation);
        all
    }

    pub fn kubectl(&self, line: &str) -> String {
        self.server.kubectl(&Vec::from_iter(line.split(' ').chain(["--namespace", NAMESPACE])))
    }

    pub fn sluice(&self, line: &str) -> anyhow::Result<String> {
        let mut command = Command::new(program("kubectl-sluice")?);
        command.args(line.split(' ')).args(["--operator", &self.operator.address, "--pki"]);
        output(command.arg(self.server.directory.path().join("pki")))
    }

    #[track_caller]
    pub fn wait_for_status(&self, text: &str) {
        self.wait(text, || self.sluice("status").is_ok_and(|status| status.contains(text)));
    }

    #[track_caller]
    pub fn wait(&self, what: &str, mut holds: impl FnMut() -> bool) {
        let has_held = eventually(PATIENCE, || Ok(holds().then_some(()))).is_ok();
        assert!(has_held, "waited in vain: {what}\n{:?}\n{}", self.sluice("status"), self.operator.log());
    }

    /// Returns the credential and the resource of each write by an operator. Each pod has its own credential.
    pub fn writes(&self) -> Vec<(String, String)> {
        let log = std::fs::read_to_string(self.server.cluster.audit_log()).unwrap();
        let events = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let writes =
            events.filter(|event| !["get", "list", "watch"].iter().any(|verb| event["verb"] == *verb));
        let describe = |event: Value| {
            (event["user"]["extra"].to_string(), event["objectRef"]["resource"].as_str().unwrap().to_owned())
        };
        writes.map(describe).collect()
    }
}

fn start_pod(server: &Server, number: usize, address: SocketAddr) -> Operator {
    let fleet =
        "addressPools: [{name: all, prefixes: [198.19.0.0/16]}]\nfeedTargets: [{prefix: 127.0.0.1/32}]";
    let ca = format!("--ca-dir={}/pki", server.directory.path().display());
    let pod = format!("--pod=pod-{number}");
    let arguments = [&ca, &pod, "--storage=ephemeral", "--replica=127.0.0.1:1", "--replicas=127.0.0.1:1"];
    server.spawn_operator(&format!("pod-{number}"), fleet, address, &arguments)
}
