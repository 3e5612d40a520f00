//! The events that disturb nodes and the control plane.

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::Duration;

use serde_json::json;
use sluice_e2e::harness::cluster::output;

use super::super::floods::Packets;
use super::history::{Event, Node};
use super::journal::State;
use super::world::{AGENT_LABEL, World};
use crate::cluster::{NAMESPACE, address, install};

/// The time between the end of a drain and the power-off.
const MAINTENANCE_DELAY: Duration = Duration::from_secs(8);
/// The time by which a new node's Service proxy starts after its agent.
const PROXY_DELAY: Duration = Duration::from_secs(8);

impl World {
    /// `wait` passes the time until the event is undone.
    pub fn fail(&self, event: Event, wait: impl Fn()) {
        let (journal, cluster) = (&self.journal, &self.lan.cluster);
        match event {
            Event::Cordon(node) => self.cordoned(node, wait),
            Event::Maintain(node) => self.cordoned(node, || {
                self.kubectl(&format!(
                    "drain {node} --ignore-daemonsets --pod-selector=app=web --timeout=30s"
                ));
                sleep(MAINTENANCE_DELAY);
                self.reboot(node, wait);
            }),
            Event::Reboot(node) => self.reboot(node, wait),
            Event::Join(node) => self.replace(node, wait),
            Event::Partition(node) => journal.during(State::Partitioned(node), || self.unplugged(node, wait)),
            Event::BreakPodNetwork(node) => self.break_pod_network(node, wait),
            Event::StopAgent(node) => journal.during(State::AgentStopped(node), || {
                self.kubectl(&format!("label node {node} {AGENT_LABEL}-"));
                wait();
                self.start_agent(node);
            }),
            Event::StopProxy(node) => self.stop_proxy(node, wait),
            Event::StopOperator => journal.during(State::OperatorDown, || {
                self.kubectl(&format!(
                    "--namespace={NAMESPACE} scale statefulset/sluice-operator --replicas=0"
                ));
                wait();
                self.kubectl(&format!(
                    "--namespace={NAMESPACE} scale statefulset/sluice-operator --replicas=1"
                ));
                self.wait_for_operator();
            }),
            Event::StopApiServer => journal.during(State::ApiServerDown, || {
                cluster.script("control-plane.sh", &["stop", "kube-apiserver"]).unwrap();
                wait();
                cluster.script("control-plane.sh", &["start", "kube-apiserver"]).unwrap();
            }),
            Event::Upgrade => journal.during(State::OperatorDown, || {
                self.helm("upgrade", &install::chart());
                self.kubectl(&format!(
                    "--namespace={NAMESPACE} rollout status daemonset/sluice-agent --timeout=60s"
                ));
            }),
            Event::Flood => self.flood(wait),
            _ => unreachable!("{event:?} changes objects"),
        }
    }

    /// A flood could overflow the delay line and displace the checked traffic, so the switch sends it for a delayed client.
    fn flood(&self, wait: impl FnOnce()) {
        let (host, interface) = if self.delay_line.is_some() { ("cp", "br0") } else { ("client", "eth0") };
        let target = SocketAddr::from((address(self.nodes[0]), 30_999));
        self.lan.while_sending_from(
            &self.lan.cluster.netns(host),
            interface,
            Packets::Datagrams,
            target,
            wait,
        );
    }

    fn cordoned(&self, node: Node, work: impl FnOnce()) {
        self.kubectl(&format!("cordon {node}"));
        self.journal.during(State::Cordoned(node), work);
        self.kubectl(&format!("uncordon {node}"));
    }

    fn unplugged(&self, node: Node, work: impl FnOnce()) {
        self.lan.cluster.unplug(node).unwrap();
        work();
        self.lan.cluster.plug_in(node).unwrap();
    }

    fn reboot(&self, node: Node, wait: impl FnOnce()) {
        self.journal.during(State::Off(node), || {
            self.lan.power_cycle(node, wait);
            self.wait_for_agent(node);
        });
        self.wait_for_operator_on(node);
    }

    fn replace(&self, node: Node, wait: impl FnOnce()) {
        let disk = self.lan.cluster.state().join(format!("nodes/{node}/root"));
        std::thread::scope(|threads| {
            self.journal.during(State::Replaced(node), || {
                self.lan.power_cycle(node, || {
                    self.kubectl(&format!("delete node {node}"));
                    _ = std::fs::remove_dir_all(disk.join("var/lib/sluice-agent"));
                    // A new node is not Ready until Cilium has written this file.
                    _ = std::fs::remove_file(disk.join("etc/kubernetes/cni/05-cilium.conflist"));
                    wait();
                });
                if self.has_cilium {
                    let range =
                        json!({"spec": {"podCIDR": format!("10.244.{}.0/24", address(node).octets()[3])}});
                    self.kubectl(&format!("patch node {node} --patch={range}"));
                } else {
                    self.hold_proxy(node);
                    self.lan.remove_nat_rules(node);
                    threads.spawn(|| {
                        self.wait_for_agent(node);
                        sleep(PROXY_DELAY);
                        self.release_proxy(node);
                    });
                }
                self.start_agent(node);
            });
        });
        self.wait_for_operator_on(node);
    }

    /// A CNI reports this failure in the Node's conditions, as Calico and Flannel do.
    fn break_pod_network(&self, node: Node, wait: impl FnOnce()) {
        let run = |command: &str| {
            _ = output(self.lan.cluster.netns(node).command("sh").args(["-c", command])).unwrap()
        };
        let report = |status| {
            let patch = json!({"status": {"conditions": [{"type": "NetworkUnavailable", "status": status}]}});
            self.kubectl(&format!("patch node {node} --subresource=status --patch={patch}"));
        };
        let [cut, repair] = if self.has_cilium {
            ["tc qdisc replace dev cilium_vxlan root pfifo limit 0", "tc qdisc del dev cilium_vxlan root"]
        } else {
            ["iptables -t mangle -I FORWARD -j DROP", "iptables -t mangle -D FORWARD -j DROP"]
        };
        self.journal.during(State::PodNetworkBroken(node), || {
            run(cut);
            report("True");
            wait();
            run(repair);
            report("False");
        });
    }

    fn stop_proxy(&self, node: Node, wait: impl FnOnce()) {
        self.journal.during(State::ProxyStopped(node), || {
            self.hold_proxy(node);
            wait();
            self.release_proxy(node);
        });
    }

    fn hold_proxy(&self, node: Node) {
        let name = self.proxy();
        self.on_node(node, &format!("touch /run/hold-{name} && test -s /run/{name}.pid && {{ kill $(cat /run/{name}.pid) || true; }}"));
    }

    fn release_proxy(&self, node: Node) {
        self.on_node(node, &format!("rm -f /run/hold-{}", self.proxy()));
    }

    fn proxy(&self) -> &'static str {
        if self.has_cilium { "cilium" } else { "kube-proxy" }
    }

    fn start_agent(&self, node: Node) {
        self.kubectl(&format!("label node {node} --overwrite {AGENT_LABEL}=yes"));
        self.wait_for_agent(node);
    }

    fn wait_for_agent(&self, node: Node) {
        self.on_node(node, "pgrep -x sluice-agent");
    }

    fn wait_for_operator_on(&self, node: Node) {
        if self.journal.write().operator_node == node {
            self.journal.during(State::OperatorDown, || self.wait_for_operator());
        }
    }

    /// The operator's volume is on one node, so its pod cannot start before that node is uncordoned.
    fn wait_for_operator(&self) {
        let node = self.journal.write().operator_node;
        let is_cordoned =
            || self.kubectl(&format!("get node {node} --output=jsonpath={{.spec.unschedulable}}")) == "true";
        self.insist(|| {
            let runs = self.lan.cluster.on_node(node, &["/usr/bin/pgrep", "-x", "sluice-operator"]);
            if runs.is_err() && is_cordoned() {
                self.kubectl(&format!("uncordon {node}"));
                self.journal.end(State::Cordoned(node));
            }
            runs
        });
    }

    /// Repeats a shell command until the node is on and the command succeeds.
    fn on_node(&self, node: Node, command: &str) {
        self.insist(|| self.lan.cluster.on_node(node, &["/usr/bin/sh", "-c", command]));
    }
}
