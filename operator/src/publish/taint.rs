//! Manages the taint that keeps ordinary pods off a node until its agent has programmed the node's plan.
//!
//! A node registers with the taint (the kubelet's `registerWithTaints`). The operator removes it once the kernel holds the node's
//! plan. It restores the taint if Kubernetes has lost the node, or if the node has rebooted since its agent last reported. A
//! disconnected agent on a live node does not cause a taint, because its programs stay attached.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use futures::StreamExt;
use k8s_openapi::api::core::v1::{Node, NodeStatus, Taint};
use kube::api::{Api, Patch, PatchParams};
use kube::runtime::{WatchStreamExt, reflector, watcher};
use kube::{Client, ResourceExt};
use serde_json::json;
use sluice_plan::Hash;
use sluice_policy::Mode;
use sluice_proto::v1::VerdictStage;
use sluice_source::kubernetes::{events, never, short_watches};
use sluice_status::NodeState;
use sluice_status::StatusInput;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::fleet_status::FleetStatus;

pub const KEY: &str = "sluice.dev/agent-not-ready";
/// The taints that Kubernetes sets on a node whose kubelet is not ready or does not report.
const LOST_NODE_TAINTS: [&str; 2] = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];
const ROUND_INTERVAL: Duration = Duration::from_millis(500);
const MAX_WRITES_PER_ROUND: usize = 20;
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether a node should have the taint. `None` leaves it unchanged. `expected` is the hash of the node's desired plan.
fn is_wanted(node: &Node, agent: &NodeState, expected: Option<Hash>) -> Option<bool> {
    let boot = node.status.as_ref().and_then(|status| status.node_info.as_ref()).map(|info| &info.boot_id);
    // A boot id is empty if the kubelet or the agent does not report it.
    let has_rebooted =
        boot.is_some_and(|boot| !boot.is_empty() && !agent.boot_id.is_empty() && *boot != agent.boot_id);
    let is_lost = taints(node).iter().any(|taint| LOST_NODE_TAINTS.contains(&taint.key.as_str()));
    let is_programmed = expected.is_some_and(|hash| agent.plan == Some((hash, VerdictStage::Programmed)));
    if agent.connected && is_programmed {
        Some(false)
    } else if !agent.connected && (has_rebooted || is_lost) {
        Some(true)
    } else {
        None
    }
}

/// Whether one of these filters is in the node's plan and not on every interface that it selects.
fn has_unenforced_filter(agent: &NodeState, filters: &BTreeSet<&str>) -> bool {
    agent.policies.unenforced().any(|uid| filters.contains(uid))
}

fn taints(node: &Node) -> &[Taint] {
    node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default()
}

/// The taint's key, and the clients that read and write nodes.
#[derive(Clone)]
pub struct Settings {
    pub key: String,
    pub watching: Client,
    /// Reuses its connections, because thousands of nodes may join at once.
    pub writing: Client,
}

/// Maintains the taint of every node that has an agent.
pub async fn reconcile(settings: Settings, fleet_status: watch::Receiver<Arc<FleetStatus>>) -> ! {
    let Settings { key, watching, writing } = settings;
    let api: Api<Node> = Api::all(writing);
    let (store, writer) = reflector::store();
    let nodes: Api<Node> = Api::all(watching);
    let watched = events(move || watcher(nodes.clone(), short_watches()), never());
    let mut watched = pin!(watched.modify(slim).reflect(writer));
    let mut rounds = interval(ROUND_INTERVAL);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // By node, the resource version that was last patched. The node is skipped until the watch delivers a newer one.
    let mut patched_versions: BTreeMap<String, String> = BTreeMap::new();
    loop {
        tokio::select! {
            event = watched.next() => if let Some(Err(error)) = event {
                tracing::warn!(%error, "cannot watch nodes; their taints stay unchanged");
            },
            _ = rounds.tick() => {
                let status = fleet_status.borrow().clone();
                for (node, tainted) in due(&key, &store.state(), &status, &patched_versions) {
                    let name = node.name_any();
                    let version = node.resource_version().unwrap_or_default();
                    match set(&api, &key, &node, tainted).await {
                        Ok(()) => tracing::info!(node = name, tainted, taint = key, "taint set"),
                        // Another client has changed the node. The watch will deliver the new version.
                        Err(error) if is_conflict(&error) => {}
                        Err(error) => {
                            tracing::warn!(node = name, error = format!("{error:#}"), "cannot set the taint; retrying");
                            // If the API server is down, the other writes would fail too.
                            break;
                        }
                    }
                    patched_versions.insert(name, version);
                }
            }
        }
    }
}

/// Returns the nodes to patch in this round, each with whether it should have the taint.
fn due(
    key: &str,
    nodes: &[Arc<Node>],
    fleet_status: &FleetStatus,
    patched_versions: &BTreeMap<String, String>,
) -> Vec<(Arc<Node>, bool)> {
    // Only filters count. Balancers belong to tenants, who must not be able to keep all pods off a node.
    let enforces =
        |input: &StatusInput| input.filter().is_some_and(|filter| filter.mode == Some(Mode::Enforce));
    let enforcing = fleet_status.objects.values().filter(|(input, _)| enforces(input));
    let filters: BTreeSet<&str> = enforcing.map(|(input, _)| input.uid.as_str()).collect();

    let due = nodes.iter().filter_map(|node| {
        let name = node.name_any();
        let agent = fleet_status.nodes.get(&name)?;
        let wants_taint = is_wanted(node, agent, fleet_status.expected_plan(&name))?;
        let has_taint = taints(node).iter().any(|taint| taint.key == key);
        let is_patched = patched_versions.get(&name) == node.resource_version().as_ref();
        if has_taint == wants_taint || is_patched {
            return None;
        }
        if !wants_taint && has_unenforced_filter(agent, &filters) {
            return None;
        }
        Some((node.clone(), wants_taint))
    });
    due.take(MAX_WRITES_PER_ROUND).collect()
}

/// Adds or removes the taint. Fails if the node has changed since it was read, so that no other controller's taint is lost.
async fn set(api: &Api<Node>, key: &str, node: &Node, tainted: bool) -> anyhow::Result<()> {
    let mut all: Vec<Taint> = taints(node).iter().filter(|taint| taint.key != key).cloned().collect();
    if tainted {
        all.push(Taint { key: key.to_owned(), effect: "NoSchedule".to_owned(), ..Taint::default() });
    }

    let patch = json!({"metadata": {"resourceVersion": node.resource_version()}, "spec": {"taints": all}});
    let parameters =
        PatchParams { field_manager: Some("sluice-operator".to_owned()), ..PatchParams::default() };
    let name = node.name_any();
    let patch = Patch::Merge(&patch);
    timeout(CALL_TIMEOUT, api.patch(&name, &parameters, &patch))
        .await
        .context("the API server is not responding")??;
    Ok(())
}

fn is_conflict(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(kube::Error::Api(status)) if status.is_conflict())
}

/// Drops unused fields, so that the cache does not hold the images, addresses and heartbeats of thousands of nodes.
fn slim(node: &mut Node) {
    node.metadata.managed_fields = None;
    node.metadata.annotations = None;
    let info = node.status.take().and_then(|status| status.node_info);
    node.status = Some(NodeStatus { node_info: info, ..NodeStatus::default() });
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::{NodeSpec, NodeSystemInfo};
    use sluice_crds::Kind;
    use sluice_index::{Monotonic, ObjectKey};
    use sluice_proto::v1::{Hello, PolicyVerdict, ResourceVerdict, Verdicts};
    use sluice_status::{BalancerInfo, Detail, FilterInfo, NodeCounts, NodeRegistry};

    use super::*;

    const PLAN: Hash = Hash([7; 32]);

    fn node(taint: &str, boot: &str) -> Node {
        let taint = Taint { key: taint.to_owned(), effect: "NoSchedule".to_owned(), ..Taint::default() };
        let info = NodeSystemInfo { boot_id: boot.to_owned(), ..NodeSystemInfo::default() };
        Node {
            spec: Some(NodeSpec { taints: Some(vec![taint]), ..NodeSpec::default() }),
            status: Some(NodeStatus { node_info: Some(info), ..NodeStatus::default() }),
            ..Node::default()
        }
    }

    fn agent(connected: bool, holds: Option<Hash>) -> NodeState {
        let plan = holds.map(|hash| (hash, VerdictStage::Programmed));
        NodeState { connected, plan, boot_id: "first".to_owned(), ..NodeState::default() }
    }

    #[test]
    fn the_taint_is_removed_only_once_the_desired_plan_is_programmed() {
        let new = node(KEY, "first");
        assert_eq!(is_wanted(&new, &agent(true, Some(PLAN)), Some(PLAN)), Some(false));
        assert_eq!(is_wanted(&new, &agent(true, Some(PLAN)), Some(Hash([8; 32]))), None, "an older plan");
        assert_eq!(is_wanted(&new, &agent(true, None), Some(PLAN)), None);
        assert_eq!(is_wanted(&new, &agent(true, Some(PLAN)), None), None, "nothing is planned yet");
        let accepted = NodeState { plan: Some((PLAN, VerdictStage::Accepted)), ..agent(true, None) };
        assert_eq!(is_wanted(&new, &accepted, Some(PLAN)), None);
        assert_eq!(is_wanted(&new, &agent(false, Some(PLAN)), Some(PLAN)), None, "it is disconnected");
    }

    #[test]
    fn the_taint_stays_while_an_enforcing_filter_is_rejected() {
        use VerdictStage::{Programmed, Rejected};
        let filter = |mode| Detail::Filter(FilterInfo { mode: Some(mode), ..FilterInfo::default() });
        for (kind, detail, stage, goes) in [
            (Kind::XdpFilter, filter(Mode::Enforce), Programmed, true),
            (Kind::XdpFilter, filter(Mode::Enforce), Rejected, false),
            (Kind::XdpFilter, filter(Mode::Audit), Rejected, true),
            (Kind::XdpLoadBalancer, Detail::Balancer(BalancerInfo::default()), Rejected, true),
        ] {
            let plan = ResourceVerdict {
                key: sluice_proto::PLAN.into(),
                hash: PLAN.0.into(),
                stage: Programmed.into(),
                policies: vec![PolicyVerdict { uid: "u".into(), stage: stage.into(), ..Default::default() }],
                ..Default::default()
            };
            let (mut registry, mut new) = (NodeRegistry::default(), node(KEY, ""));
            (new.metadata.name, new.metadata.resource_version) = (Some("a".into()), Some("1".into()));
            registry.connected("a", &Hello::default(), Monotonic(0));
            registry.verdicts("a", &Verdicts { resources: vec![plan], ..Default::default() }, Monotonic(0));
            let input = StatusInput { uid: "u".into(), detail: detail.clone(), ..StatusInput::default() };
            let mut fleet_status = FleetStatus::default();
            fleet_status.objects.insert(ObjectKey::new(kind, "", "edge"), (input, NodeCounts::default()));
            fleet_status.nodes = registry.nodes().clone();
            fleet_status.node_class.insert("a".into(), "class".into());
            fleet_status.class_plans.insert("class".into(), PLAN);
            assert_eq!(
                due(KEY, &[Arc::new(new)], &fleet_status, &BTreeMap::new()).len(),
                usize::from(goes),
                "{detail:?} {stage:?}"
            );
        }
    }

    #[test]
    fn a_reboot_or_a_lost_node_restores_the_taint_but_a_disconnect_does_not() {
        let away = agent(false, Some(PLAN));
        assert_eq!(is_wanted(&node("else", "first"), &away, Some(PLAN)), None);
        for lost in LOST_NODE_TAINTS {
            assert_eq!(is_wanted(&node(lost, "first"), &away, Some(PLAN)), Some(true));
            let answers = agent(true, Some(PLAN));
            assert_eq!(
                is_wanted(&node(lost, "first"), &answers, Some(PLAN)),
                Some(false),
                "its kubelet is down"
            );
        }
        assert_eq!(is_wanted(&node("else", "second"), &away, Some(PLAN)), Some(true));
        assert_eq!(is_wanted(&node("else", ""), &away, Some(PLAN)), None, "the Node has no boot id");
    }

    #[test]
    fn a_taint_change_is_written_once_per_resource_version() {
        let mut lost = node(LOST_NODE_TAINTS[0], "first");
        lost.metadata.name = Some("edge-1".to_owned());
        lost.metadata.resource_version = Some("5".to_owned());
        let mut stranger = lost.clone();
        stranger.metadata.name = Some("without-agent".to_owned());
        let nodes = [Arc::new(lost), Arc::new(stranger)];
        let mut fleet_status = FleetStatus::default();
        fleet_status.nodes.insert("edge-1".to_owned(), Arc::new(agent(false, None)));
        let due = |patched_versions: &[(&str, &str)]| {
            let patched_versions =
                patched_versions.iter().map(|(node, version)| ((*node).to_owned(), (*version).to_owned()));
            due(KEY, &nodes, &fleet_status, &patched_versions.collect()).len()
        };
        assert_eq!(due(&[]), 1, "a node without an agent is not tainted");
        assert_eq!((due(&[("edge-1", "5")]), due(&[("edge-1", "4")])), (0, 1));
    }
}
