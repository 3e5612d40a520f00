//! Tests of a new leader's handling of the stored state and the first agent reports, including after a store was lost.

mod takeover;

use serde_json::json;
use sluice_crds::Kind;
use sluice_distribute::{AgentEvent, AgentEventKind};
use sluice_index::rollout::{Phase, Progress};
use sluice_index::{Node, NodeObject, Object, ObjectKey};
use sluice_proto::v1::{Hello, Nic, NodeFacts};
use sluice_raft::{Blob, Options, Raft};
use tempfile::TempDir;

use super::*;
use crate::planner::AllDrains;

const NODES: [&str; 3] = ["a", "b", "c"];

/// Returns a filter that selects all nodes by a label, and rolls out to one node first.
fn desired() -> Arc<Desired> {
    let filter = json!({
        "apiVersion": "sluice.dev/v1alpha1", "kind": "XdpFilter", "metadata": {"name": "edge"},
        "spec": {
            "nodeSelector": {"matchLabels": {"role": "edge"}},
            "interfaces": {"names": ["eth0"]},
            "rules": [{"name": "bad", "action": "Drop", "match": {"protocols": ["UDP"]}}],
            "rollout": {"steps": [{"nodes": "1"}]},
        },
    });
    let filter = Object::Filter(serde_json::from_value(filter).expect("a filter"));
    let labels = BTreeMap::from([("role".to_owned(), "edge".to_owned())]);
    let node = |name: &str| (name.to_owned(), NodeObject { labels: labels.clone(), ..NodeObject::default() });
    Arc::new(Desired {
        synced: true,
        objects: [(ObjectKey::new(Kind::XdpFilter, "", "edge"), Arc::new(filter))].into(),
        nodes: Some(NODES.map(node).into()),
        ..Desired::default()
    })
}

async fn open(dir: &TempDir) -> Raft {
    Raft::open(dir.path(), Options::new(|reason| panic!("the store failed: {reason}"))).await.unwrap()
}

async fn new_leader(raft: &Raft) -> Reconciler {
    let leadership = raft.lead().await.unwrap();
    let index = stored::index::open(&leadership).await.unwrap();
    Reconciler::new(
        leadership,
        index,
        None,
        watch::Sender::new(Arc::default()),
        Watchdog::default(),
        ChangeTracker::new(0),
        None,
    )
}

fn read_source(operator: &mut Reconciler) {
    read(operator, desired());
}

/// Returns true if the plans must change.
fn read(operator: &mut Reconciler, desired: Arc<Desired>) -> bool {
    let fed = operator.feeds.open(&operator.leadership.raft().state().borrow());
    operator.take_desired(&mut watch::channel(desired).1, &fed)
}

fn progress(operator: &Reconciler) -> Progress {
    let entry = operator.index.state().entries.values().next().expect("the filter");
    entry.rollout.as_ref().expect("its rollout").progress.clone()
}

/// Returns true if the plans must change.
fn hear(operator: &mut Reconciler, node: &str, kind: AgentEventKind) -> bool {
    operator.on_agent_event(RelayedEvent::Agent {
        replica: 0,
        event: AgentEvent { node: node.to_owned(), session: 1, kind },
    })
}

/// Stores the state of a previous leader that had begun to roll out the filter.
async fn begin(raft: &Raft) {
    let mut index = Index::default();
    NODES.iter().for_each(|name| _ = index.set_node(name, Node::default()));
    index.update(desired());
    index.begin_rollouts(monotonic_now());
    let filters = index.snapshot().filters;
    index.set_active([], filters.iter().map(AsRef::as_ref));
    let blobs = IndexWriter::default().entries(index.state(), &State::default()).into_iter().collect();
    raft.propose(Command::PutBlobs { blobs }).await.unwrap();
}

fn ahead() -> AgentEventKind {
    AgentEventKind::Ahead { epoch: Epoch::default(), hello: Box::default() }
}

/// Without the nodes' labels, selectors match nothing, and a wave without nodes would count as complete.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rollout_waits_for_a_new_leaders_first_plan() {
    let dir = tempfile::tempdir().unwrap();
    let raft = open(&dir).await;
    begin(&raft).await;
    let mut operator = new_leader(&raft).await;
    let before = progress(&operator);
    read_source(&mut operator);
    operator.publish_status();
    assert_eq!(progress(&operator), before);
    operator.plan().await.unwrap();
    assert_eq!(progress(&operator).phase, Phase::Advancing);
    raft.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waves_take_no_filter_off_nodes_that_have_it_from_a_lost_store() {
    let dir = tempfile::tempdir().unwrap();
    let raft = open(&dir).await;
    let mut operator = new_leader(&raft).await;
    // The nodes are known from their statuses.
    operator.await_known_nodes(&NODES.map(str::to_owned).into());
    read_source(&mut operator);
    operator.plan().await.unwrap();
    assert_eq!(progress(&operator).phase, Phase::Advancing, "as in a new cluster");
    let hello = Hello::default();
    hear(&mut operator, "a", AgentEventKind::Connected(Box::new(hello)));
    for (node, phase) in [("b", Phase::Advancing), ("c", Phase::Done)] {
        assert!(hear(&mut operator, node, ahead()), "{node}");
        operator.plan().await.unwrap();
        assert_eq!(progress(&operator).phase, phase, "{node}");
    }
    raft.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stale_abort_removes_no_filter_after_a_store_loss() {
    let dir = tempfile::tempdir().unwrap();
    let raft = open(&dir).await;
    let mut operator = new_leader(&raft).await;
    let mut aborted = Desired::clone(&desired());
    for object in aborted.objects.values_mut() {
        let Object::Filter(filter) = Arc::make_mut(object) else { unreachable!() };
        filter.metadata.annotations =
            Some([(sluice_index::rollout::ANNOTATION.into(), "abort@1".into())].into());
    }
    read(&mut operator, Arc::new(aborted));
    while operator.plan().await.unwrap() {}
    NODES.iter().for_each(|node| _ = hear(&mut operator, node, ahead()));
    while operator.plan().await.unwrap() {}
    let filtered =
        operator.plans.current().snapshot.classes.values().filter(|class| !class.filters.is_empty());
    assert_eq!(filtered.flat_map(|class| &class.nodes).count(), NODES.len());
    raft.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_from_a_lost_store_gets_no_plan_until_its_labels_are_known() {
    let dir = tempfile::tempdir().unwrap();
    let raft = open(&dir).await;
    raft.raise(1).await.unwrap();
    let directory = Arc::new(Desired { nodes: None, ..Desired::clone(&desired()) });
    let mut operator = new_leader(&raft).await;
    operator.await_known_nodes(&["a".to_owned()].into());
    for leader in ["the first leader", "the next leader"] {
        read(&mut operator, directory.clone());
        operator.plan().await.unwrap();
        assert!(raft.state().borrow().plan_of("a").is_none(), "{leader}");
        operator = new_leader(&raft).await;
    }
    read(&mut operator, directory);
    let labels = [("role".to_owned(), "edge".to_owned())].into();
    let hello = Hello { labels, ..Hello::default() };
    assert!(hear(&mut operator, "a", AgentEventKind::Connected(Box::new(hello))));
    operator.plan().await.unwrap();
    assert!(raft.state().borrow().plan_of("a").is_some());
    assert_eq!(operator.plans.current().snapshot.class_of("a").unwrap().filters.len(), 1);
    raft.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_agent_gets_the_fix_for_its_source_and_adds_no_node() {
    let dir = tempfile::tempdir().unwrap();
    let raft = open(&dir).await;
    let directory = Arc::new(Desired { nodes: None, ..Desired::clone(&desired()) });
    for (source, fix) in [(directory, "`kubectl sluice join a`"), (desired(), "spec.nodeName=a ")] {
        let mut operator = new_leader(&raft).await;
        operator.await_known_nodes(&["a".to_owned()].into());
        read(&mut operator, source);
        for claimed in ["a", "b", "stranger"] {
            assert!(!hear(&mut operator, claimed, AgentEventKind::Refused), "{claimed} caused a plan");
        }
        let nodes = operator.agents.registry().nodes();
        assert_eq!(Vec::from_iter(nodes.keys()), ["a"]);
        let message = nodes["a"].unreachable_message();
        assert!(message.contains(fix), "{message}");
    }
    raft.shutdown().await;
}

/// Such a node may be the first to connect after a restart.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_from_another_fleet_does_not_complete_a_rollout() {
    let dir = tempfile::tempdir().unwrap();
    let raft = open(&dir).await;
    begin(&raft).await;
    let mut operator = new_leader(&raft).await;
    read_source(&mut operator);
    hear(&mut operator, "a", ahead());
    operator.plan().await.unwrap();
    assert_eq!(progress(&operator).phase, Phase::Advancing);
    raft.shutdown().await;
}

/// No node is ahead of a store that `sluice-operator recover` created.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_plan_of_a_recovered_store_skips_the_waves() {
    let dir = tempfile::tempdir().unwrap();
    let raft = open(&dir).await;
    raft.raise(1).await.unwrap();
    let mut operator = new_leader(&raft).await;
    operator.await_known_nodes(&NODES.map(str::to_owned).into());
    read_source(&mut operator);
    operator.plan().await.unwrap();
    assert_eq!(progress(&operator).phase, Phase::Done);
    raft.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_relist_the_leader_plans_only_with_the_committed_labels() {
    let dir = tempfile::tempdir().unwrap();
    let raft = open(&dir).await;
    begin(&raft).await;
    let mut operator = new_leader(&raft).await;
    let mut other = Desired::clone(&desired());
    other.nodes.as_mut().unwrap().get_mut("a").unwrap().labels.clear();
    assert!(!read(&mut operator, Arc::new(other.without_objects())) && !operator.is_synced);
    assert!(read(&mut operator, Arc::new(desired().without_objects())));
    assert!(read(&mut operator, Arc::new(other)), "after the relist");
    raft.shutdown().await;
}

/// Returns a directory with one balancer that has this backend.
fn balancer(backend: &str) -> Arc<Desired> {
    let balancer = json!({
        "apiVersion": "sluice.dev/v1alpha1", "kind": "XdpLoadBalancer", "metadata": {"namespace": "web", "name": "shop"},
        "spec": {
            "addresses": ["203.0.113.10"], "ports": [{"name": "http", "protocol": "TCP", "port": 80}],
            "interfaces": {"names": ["eth0"]}, "backends": {"static": [{"address": backend}]},
        },
    });
    let balancer = Object::Balancer(serde_json::from_value(balancer).expect("a balancer"));
    let fleet =
        json!({"addressPools": [{"name": "public", "prefixes": ["203.0.113.0/24"], "namespaces": ["web"]}]});
    Arc::new(Desired {
        synced: true,
        objects: [(ObjectKey::new(Kind::XdpLoadBalancer, "web", "shop"), Arc::new(balancer))].into(),
        fleet: Some(serde_json::from_value(fleet).expect("a fleet configuration")),
        ..Desired::default()
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drains_keep_their_deadline_across_a_leader_change() {
    let dir = tempfile::tempdir().unwrap();
    let raft = open(&dir).await;
    let mut operator = new_leader(&raft).await;
    operator.index.set_node("a", Node::default());
    read(&mut operator, balancer("192.0.2.11"));
    operator.plan().await.unwrap();
    assert!(!raft.state().borrow().blobs.contains_key(AllDrains::KEY));
    read(&mut operator, balancer("192.0.2.12"));
    assert!(!operator.plan().await.unwrap());
    let (deadline, epoch) = (operator.plans.drain_deadline(), raft.state().borrow().epoch);
    assert!(deadline.is_some_and(|at| at > now()));

    let mut next = new_leader(&raft).await;
    read(&mut next, balancer("192.0.2.12"));
    next.plan().await.unwrap();
    assert_eq!((next.plans.drain_deadline(), raft.state().borrow().epoch), (deadline, epoch));
    let status = next.status.current().clone();
    let removed = &status.objects.values().next().unwrap().0.balancer().unwrap().removed;
    assert!(
        removed[0].message.starts_with("draining: it keeps its existing connections until 2"),
        "{removed:?}"
    );
    raft.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renamed_balancer_takes_over_only_if_its_interfaces_exist() {
    let named = |name: &str, interfaces: &serde_json::Value| {
        let mut desired = Arc::unwrap_or_clone(balancer("192.0.2.11"));
        let mut object = desired.objects.values().next().unwrap().balancer().unwrap().clone();
        object.metadata.name = Some(name.to_owned());
        object.spec.interfaces = serde_json::from_value(interfaces.clone()).unwrap();
        desired.objects =
            [(ObjectKey::new(Kind::XdpLoadBalancer, "web", name), Arc::new(Object::Balancer(object)))].into();
        Arc::new(desired)
    };
    for (interfaces, expected) in [
        (json!({"patterns": ["eht*"]}), "old"),
        (json!({"patterns": ["eht*", "bond*"]}), "old"),
        (json!({"names": ["eht0"]}), "old"),
        (json!({"defaultRoute": true}), "old"),
        (json!({"patterns": ["eth*", "ens*"]}), "new"),
        (json!({"patterns": ["bond*"]}), "new"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let raft = open(&dir).await;
        let mut operator = new_leader(&raft).await;
        let nics = ["eth0", "bond0"].map(|name| Nic { name: name.into(), ..Nic::default() }).into();
        let facts = Some(NodeFacts { nics, ..NodeFacts::default() });
        let hello = Hello { facts, ..Hello::default() };
        hear(&mut operator, "a", AgentEventKind::Connected(Box::new(hello)));
        for desired in [named("old", &json!({"names": ["eth0"]})), named("new", &interfaces)] {
            read(&mut operator, desired);
            while operator.plan().await.unwrap() {}
        }
        let active = operator.plans.current().snapshot.balancers.iter().map(|one| &one.object.name);
        assert_eq!(Vec::from_iter(active), [expected], "{interfaces}");
        raft.shutdown().await;
    }
}
