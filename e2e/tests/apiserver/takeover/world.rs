//! A real API server, an operator without a volume that creates its own CA, and two real nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, SystemTime};

use nix::sys::signal::Signal;
use serde_json::json;
use sluice_e2e::harness::cluster::output;
use sluice_testkit::netns::ip;
use sluice_testkit::process::{eventually, program, tail};

use super::node::Node;
use crate::apiserver::server::{NAMESPACE, Operator, Server, ready};

/// An address in the test's own namespace.
pub const OPERATOR: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 81, 0, 1)), 9443);
/// The number of different filters.
pub const FILTERS: u16 = 6;
/// This filter has a staged rollout.
pub const STAGED: u16 = 0;
const SETTINGS: &str = "addressPools: [{name: own, prefixes: [198.19.0.0/24], namespaces: [sluice-system]}]";
const PATIENCE: Duration = Duration::from_secs(180);

/// The existing filters by number. A filter always closes its main port, and its second port if the value is true.
pub type Filters = BTreeMap<u16, bool>;

pub fn main_port(filter: u16) -> u16 {
    5000 + filter
}

fn second_port(filter: u16) -> u16 {
    5100 + filter
}

pub struct World {
    pub nodes: [Node; 2],
    /// The filters in the API server.
    pub applied: Filters,
    /// The hold after the first wave of the staged filter.
    pub hold: &'static str,
    operator: Option<Operator>,
    pods: usize,
    pub server: Server,
}

impl World {
    pub fn start(name: &str) -> World {
        let server = Server::start(name);
        server.kubectl(&["delete", "node", "lonely"]);
        ip(&["addr", "add", &format!("{}/32", OPERATOR.ip()), "dev", "lo"]).unwrap();
        let ports = Vec::from_iter((0..FILTERS).flat_map(|filter| [main_port(filter), second_port(filter)]));
        let nodes = [Node::create(&server, 'a', 1, ports.clone()), Node::create(&server, 'b', 2, ports)];
        let mut world = World { nodes, applied: Filters::new(), hold: "1s", operator: None, pods: 0, server };
        world.start_pod();
        world.nodes.iter_mut().for_each(Node::start_agent);
        world.converge();
        world
    }

    /// Starts an operator with an empty directory.
    pub fn start_pod(&mut self) {
        self.pods += 1;
        self.start_container();
        self.wait("the operator serves", || {
            self.operator.as_ref().is_some_and(|pod| pod.log().contains("serving"))
        });
        self.publish_ca();
    }

    /// Gives the CA in the Secret to the CLI, and to the nodes as their kubelets would.
    fn publish_ca(&self) {
        // A restarted container has the directory of its pod.
        _ = std::fs::remove_dir_all(self.pki());
        std::fs::create_dir(self.pki()).unwrap();
        for file in ["ca.crt", "ca.key"] {
            let template = format!(r#"-o=go-template={{{{index .data "{file}" | base64decode}}}}"#);
            let text = self.server.kubectl(&["get", "secret/sluice-ca", "-n", NAMESPACE, &template]);
            std::fs::write(self.pki().join(file), text).unwrap();
        }
        sluice_pki::Directory::at(self.pki(), SystemTime::now()).unwrap();
        let staged = self.server.directory.path().join("next-ca.crt");
        std::fs::copy(self.pki().join("ca.crt"), &staged).unwrap();
        std::fs::rename(staged, self.server.directory.path().join("ca.crt")).unwrap();
    }

    /// Returns the CA that the nodes trust.
    pub fn ca(&self) -> String {
        std::fs::read_to_string(self.server.directory.path().join("ca.crt")).unwrap()
    }

    fn start_container(&mut self) {
        let arguments = ["--storage=ephemeral", "--ca-secret=sluice-ca", "--create-ca"];
        self.operator =
            Some(self.server.spawn_operator(&format!("pod-{}", self.pods), SETTINGS, OPERATOR, &arguments));
    }

    /// Waits until the operator exits, and starts it again with its directory, as a kubelet would.
    pub fn restart_container_after_exit(&mut self) {
        self.operator.take().unwrap().process.wait(PATIENCE).unwrap();
        self.start_container();
        self.publish_ca();
    }

    pub fn stop_pod(&mut self, signal: Signal) {
        self.operator.take().unwrap().process.end(signal);
        self.shorten_lease();
    }

    /// This only saves the test's time.
    pub fn shorten_lease(&self) {
        self.kubectl(r#"patch lease sluice-operator --patch={"spec":{"leaseDurationSeconds":1}}"#);
    }

    fn pki(&self) -> PathBuf {
        self.server.directory.path().join(format!("pki-{}", self.pods))
    }

    pub fn apply(&mut self, filter: u16, closes_second_port: bool) {
        let mut ports = vec![main_port(filter).to_string()];
        if closes_second_port {
            ports.push(second_port(filter).to_string());
        }
        let rule = json!({"name": "closed", "action": "Drop", "match": {"protocols": ["UDP"], "destinationPorts": ports}});
        let interfaces =
            if filter.is_multiple_of(2) { json!({"names": ["eth0"]}) } else { json!({"defaultRoute": true}) };
        let mut spec = json!({"interfaces": interfaces, "rules": [rule]});
        if filter == STAGED {
            spec["rollout"] = json!({"steps": [{"nodes": "1", "hold": self.hold}]});
        }
        let metadata = json!({"name": format!("filter-{filter}")});
        let object = json!({"apiVersion": "sluice.dev/v1alpha1", "kind": "XdpFilter", "metadata": metadata, "spec": spec});
        self.server.cluster.apply(&object.to_string()).unwrap();
        self.applied.insert(filter, closes_second_port);
    }

    /// Records that the user gives the filter up, so that its port may open.
    pub fn give_up(&self, filter: u16) {
        for node in &self.nodes {
            node.seen().guarded.remove(&main_port(filter));
            node.seen().lost.remove(&main_port(filter));
        }
    }

    /// Waits until the nodes follow the operator and close exactly the ports of the applied filters. Those must then stay closed.
    pub fn converge(&self) {
        let main_ports: BTreeSet<u16> = self.applied.keys().copied().map(main_port).collect();
        let mut expected = main_ports.clone();
        expected
            .extend(self.applied.iter().filter(|(_, both)| **both).map(|(filter, _)| second_port(*filter)));
        for node in &self.nodes {
            self.wait("the node enforces the applied filters", || {
                node.seen().closed == expected && self.follows(node)
            });
            node.seen().guarded.extend(&main_ports);
            node.seen().lost.clear();
        }
        // A kept filter closes the same ports as the one that returns.
        self.wait("no node keeps an object", || {
            self.sluice("status").is_ok_and(|status| !status.contains("ObjectsKept"))
        });
    }

    /// Whether the node has confirmed a plan of the current pod.
    fn follows(&self, node: &Node) -> bool {
        let Ok(printed) = self.sluice("nodes -o json") else { return false };
        let listed: serde_json::Value = serde_json::from_str(&printed).unwrap();
        let mut nodes = listed["nodes"].as_array().into_iter().flatten();
        nodes.any(|found| found["name"] == node.name && found["connected"] == true && found["plan"] != "")
    }

    /// Waits until each node follows the current pod, and its status says that it keeps this.
    pub fn wait_for_loss(&self, loss: &str) {
        for node in &self.nodes {
            self.wait(&format!("{} keeps {loss}", node.name), || {
                let object = self.server.cluster.object("xdpnode", &node.name).unwrap_or_default();
                let is_shown = ready(&object)["reason"] == "ObjectsKept"
                    && ready(&object)["message"].to_string().contains(loss);
                // The status may be that of an earlier pod.
                let is_about_node = |line: &str| line.contains(&node.name) && line.contains(loss);
                is_shown
                    && self.follows(node)
                    && self.sluice("status").is_ok_and(|status| status.lines().any(is_about_node))
            });
        }
    }

    pub fn kubectl(&self, line: &str) -> String {
        self.server.kubectl(&Vec::from_iter(line.split(' ').chain(["--namespace", NAMESPACE])))
    }

    pub fn sluice(&self, line: &str) -> anyhow::Result<String> {
        let mut command = Command::new(program("kubectl-sluice")?);
        output(
            command
                .args(line.split(' '))
                .args(["--operator", &OPERATOR.to_string(), "--pki"])
                .arg(self.pki()),
        )
    }

    /// Fails as soon as a guarded port is open, or a node stays Ready with a lost port.
    #[track_caller]
    pub fn wait(&self, what: &str, mut holds: impl FnMut() -> bool) {
        let leaks = || Vec::from_iter(self.nodes.iter().flat_map(|node| node.seen().leaks.clone()));
        let result = eventually(PATIENCE, || {
            self.check_lost_ports();
            let is_over = holds() || !leaks().is_empty();
            std::thread::sleep(Duration::from_millis(100));
            Ok(is_over.then_some(()))
        });
        assert!(leaks().is_empty(), "datagrams reached the ports {:?}\n{}", leaks(), self.describe());
        assert!(result.is_ok(), "waited in vain: {what}\n{}", self.describe());
    }

    pub fn describe(&self) -> String {
        let mut text = format!("applied: {:?}\n{}", self.applied, self.sluice("status").unwrap_or_default());
        text += &self.operator.as_ref().map_or_default(|operator| tail(&operator.log(), 30));
        for node in &self.nodes {
            let log = node.log_tail();
            text += &format!("\n--- {} closes {:?}\n{log}", node.name, node.seen().closed);
        }
        text
    }
}
