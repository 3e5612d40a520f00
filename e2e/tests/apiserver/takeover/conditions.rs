//! Reads the Ready conditions in the API server, and compares them with the ports that answer.

use std::time::{Duration, Instant};

use serde_json::Value;

use super::node::Node;
use super::world::World;
use crate::apiserver::server::{NAMESPACE, ready};

/// A status may lag behind the node for this long. The operator learns of a boot only when the agent connects.
const STATUS_DELAY: Duration = Duration::from_secs(20);

impl World {
    /// Lists the objects of these kinds. Returns `None` while the API server does not answer.
    pub fn list(&self, kinds: &str) -> Option<Vec<Value>> {
        let printed = self.server.cluster.kubectl(&["get", kinds, "-n", NAMESPACE, "-o=json"]).ok()?;
        let list: Value = serde_json::from_str(&printed).unwrap();
        list["items"].as_array().cloned()
    }

    /// Waits until all nodes and filters are Ready. The nodes have then stored their plans.
    pub fn wait_until_ready(&self) {
        let is_ready = |object: &Value| {
            ready(object)["status"] == "True" && (object["kind"] == "XdpNode" || has_current_status(object))
        };
        let count = self.nodes.len() + self.applied.len();
        self.wait("the nodes and the filters are Ready", || {
            let objects = self.list("xdpnodes,xdpfilters");
            objects.is_some_and(|objects| objects.len() == count && objects.iter().all(is_ready))
        });
    }

    /// Waits until the node has reported to the operator, and is not Ready.
    pub fn wait_until_not_ready(&self, node: &Node) {
        self.wait(&format!("{} is not Ready", node.name), || self.ready_status(node) == "False");
    }

    pub fn wait_until_filters_are_read(&self) {
        self.wait("the operator has read the filters", || {
            self.list("xdpfilters").is_some_and(|filters| filters.iter().all(has_current_status))
        });
    }

    /// Fails if a node stays Ready while a port answers that it has lost in a boot.
    pub fn check_lost_ports(&self) {
        for node in &self.nodes {
            let seen = node.seen();
            let open_ports = &seen.lost - &seen.closed;
            // The probe needs the lock.
            drop(seen);
            if open_ports.is_empty() || self.ready_status(node) != "True" {
                node.seen().open_and_ready_since = None;
                continue;
            }
            let since = *node.seen().open_and_ready_since.get_or_insert_with(Instant::now);
            assert!(
                since.elapsed() < STATUS_DELAY,
                "{} is Ready, and the ports {open_ports:?} answer\n{}",
                node.name,
                self.describe()
            );
        }
    }

    fn ready_status(&self, node: &Node) -> Value {
        let object = self.server.cluster.object("xdpnode", &node.name).unwrap_or_default();
        ready(&object)["status"].clone()
    }
}

fn has_current_status(object: &Value) -> bool {
    ready(object)["observedGeneration"] == object["metadata"]["generation"]
}
