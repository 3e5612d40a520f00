//! Tests which nodes a leader admits after its store was lost. These nodes bring no policies, so they wait instead of keeping them.

mod kept;

use ipnet::IpNet;
use serde_json::Value;
use sluice_distribute::may_serve;
use sluice_plan::encode;
use sluice_proto::v1::{BlockList, PlanSummary, VipOwner};
use sluice_raft::PlanOrigin;

use super::*;
use crate::takeover::Loss;

const LOST_EPOCH: Epoch = Epoch { incarnation: 1, term: 7, index: 70 };

fn object(kind: Kind, name: &str, spec: &Value) -> (ObjectKey, Arc<Object>) {
    let text =
        json!({"apiVersion": "sluice.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec});
    let object = match kind {
        Kind::XdpAddressSet => Object::Set(serde_json::from_value(text).unwrap()),
        Kind::XdpProtection => Object::Protection(serde_json::from_value(text).unwrap()),
        Kind::XdpAddressPool => Object::AddressPool(serde_json::from_value(text).unwrap()),
        Kind::XdpBgpPeer => Object::BgpPeer(serde_json::from_value(text).unwrap()),
        _ => Object::Filter(serde_json::from_value(text).unwrap()),
    };
    (ObjectKey::new(kind, "", name), Arc::new(object))
}

fn drop_spec(condition: &Value) -> Value {
    json!({"interfaces": {"names": ["eth0"]}, "rules": [{"name": "bad", "action": "Drop", "match": condition}]})
}

fn port_spec(port: u16) -> Value {
    drop_spec(&json!({"protocols": ["UDP"], "destinationPorts": [port.to_string()]}))
}

fn filter(name: &str) -> (ObjectKey, Arc<Object>) {
    object(Kind::XdpFilter, name, &port_spec(53))
}

fn staged_filter(port: u16) -> (ObjectKey, Arc<Object>) {
    let mut spec = port_spec(port);
    spec["rollout"] = json!({"steps": [{"nodes": "1", "hold": "1h"}]});
    object(Kind::XdpFilter, "staged", &spec)
}

fn source(objects: &[(ObjectKey, Arc<Object>)]) -> Arc<Desired> {
    Arc::new(Desired { objects: objects.iter().cloned().collect(), ..Desired::clone(&desired()) })
}

fn hello(node: &str) -> Hello {
    Hello { node: node.to_owned(), ..Hello::default() }
}

/// A leader in a cluster, with a new store.
struct Leader {
    reconciler: Reconciler,
    raft: Raft,
    _dir: TempDir,
}

impl Leader {
    async fn start() -> Leader {
        let dir = tempfile::tempdir().unwrap();
        let raft = open(&dir).await;
        let mut reconciler = new_leader(&raft).await;
        reconciler.takeover.set_exclusivity(Exclusivity::AllReplicas(1));
        Leader { reconciler, raft, _dir: dir }
    }

    async fn apply(&mut self, objects: &[(ObjectKey, Arc<Object>)]) {
        read(&mut self.reconciler, source(objects));
        self.plan().await;
    }

    async fn plan(&mut self) {
        while self.reconciler.plan().await.unwrap() {}
    }

    fn report(&mut self, node: &str, plan: &PlanSummary) {
        let hello = Hello {
            last_epoch: Some(LOST_EPOCH.into()),
            cluster_id: "lost".to_owned(),
            enforced: Some(plan.clone()),
            ..hello(node)
        };
        hear(&mut self.reconciler, node, AgentEventKind::Ahead { epoch: LOST_EPOCH, hello: Box::new(hello) });
    }

    fn report_all(&mut self, plan: &PlanSummary) {
        for node in NODES {
            self.report(node, plan);
        }
    }

    fn serves(&self, node: &str) -> bool {
        let origin = PlanOrigin { cluster_id: "lost".to_owned(), epoch: LOST_EPOCH };
        may_serve(node, &origin, &self.raft.state().borrow(), &self.raft.identity().cluster_id)
    }

    fn losses(&self, node: &str) -> Vec<Loss> {
        self.reconciler.takeover.ahead()[node].losses.clone().unwrap()
    }

    fn planned(&self, node: &str) -> PlanSummary {
        let state = self.raft.state().borrow().clone();
        let (_, plan) = state.plan_of(node).unwrap();
        PlanSummary {
            blocks: Some(BlockList::default()),
            ..PlanSummary::of(&state.decode_plan(plan).unwrap())
        }
    }

    fn nodes_with(&self, path: &str) -> Vec<&'static str> {
        NODES
            .into_iter()
            .filter(|node| self.planned(node).objects.iter().any(|found| found == path))
            .collect()
    }
}

/// Returns the plan that a lost store with these objects had given its nodes.
async fn lost_plan(objects: &[(ObjectKey, Arc<Object>)]) -> PlanSummary {
    let mut leader = Leader::start().await;
    for node in NODES {
        hear(&mut leader.reconciler, node, AgentEventKind::Connected(Box::new(hello(node))));
    }
    leader.apply(objects).await;
    leader.reconciler.index.assume_rolled_out();
    leader.plan().await;
    leader.planned("a")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_node_is_admitted_once_it_would_lose_nothing() {
    let both = [filter("first"), filter("second")];
    let mut leader = Leader::start().await;
    leader.report_all(&lost_plan(&both).await);
    leader.report("a", &lost_plan(&both[..1]).await);

    leader.apply(&both[..1]).await;
    assert_eq!(NODES.map(|node| leader.serves(node)), [true, false, false]);
    assert_eq!(leader.losses("b"), [Loss::Policy("XdpFilter/second".to_owned())]);
    assert!(!leader.serves("offline"), "the new incarnation must not admit a node that has not reported");

    leader.apply(&both).await;
    assert_eq!(NODES.map(|node| leader.serves(node)), [true; 3]);
    assert_eq!(leader.raft.state().borrow().epoch.incarnation, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_takeover_waits_for_the_other_nodes_and_replicas() {
    let plan = lost_plan(&[]).await;
    let mut leader = Leader::start().await;
    leader.report("a", &plan);
    leader.apply(&[]).await;
    assert!(!leader.serves("a"), "the plan lacks the addresses of the other nodes");

    leader.reconciler.takeover.set_exclusivity(Exclusivity::AllReplicas(3));
    leader.report_all(&plan);
    leader.plan().await;
    assert!(!leader.serves("a"), "the other replicas may run another store");

    leader.reconciler.takeover.set_exclusivity(Exclusivity::AllReplicas(1));
    leader.plan().await;
    assert!(leader.serves("a"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_rebooted_without_its_plan_is_served_and_names_what_it_still_lacks() {
    let unloaded_objects = vec!["XdpFilter/first".to_owned(), "XdpFilter/second".to_owned()];
    let rebooted =
        Hello { enforced: Some(PlanSummary { unloaded_objects, ..PlanSummary::default() }), ..hello("a") };
    let connect = |leader: &mut Leader| {
        hear(&mut leader.reconciler, "a", AgentEventKind::Connected(Box::new(rebooted.clone())));
    };
    let lacks = |leader: &Leader| leader.reconciler.agents.registry().nodes()["a"].plan_lost();
    let mut leader = Leader::start().await;
    connect(&mut leader);

    leader.apply(&[filter("first")]).await;
    assert_eq!(leader.planned("a").objects, ["XdpFilter/first"]);
    assert!(lacks(&leader).unwrap().contains("no longer enforces XdpFilter/second;"));

    leader.reconciler = new_leader(&leader.raft).await;
    assert!(lacks(&leader).is_some(), "the store remembers the loss");

    leader.reconciler.accept_losses().await.unwrap();
    connect(&mut leader);
    leader.apply(&[filter("first")]).await;
    assert_eq!(lacks(&leader), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_vips_that_a_node_lost_in_a_reboot_wait_for_their_load_balancers() {
    let unloaded_vips = vec![sluice_proto::v1::VipOwner {
        address: "192.0.2.1".to_owned(),
        namespace: "web".to_owned(),
        balancer: "shop-5be01ae3".to_owned(),
    }];
    let summary = PlanSummary { unloaded_vips: unloaded_vips.clone(), ..PlanSummary::default() };
    let mut leader = Leader::start().await;
    let rebooted = Hello { enforced: Some(summary), ..hello("a") };
    hear(&mut leader.reconciler, "a", AgentEventKind::Connected(Box::new(rebooted)));
    leader.apply(&[]).await;

    leader.reconciler = new_leader(&leader.raft).await;
    assert_eq!(leader.reconciler.unloaded.vips(), unloaded_vips);
    let lost = leader.reconciler.agents.registry().nodes()["a"].plan_lost().unwrap();
    assert!(lost.contains("Service/web/shop;"), "{lost}");

    leader.reconciler.accept_losses().await.unwrap();
    assert_eq!(leader.reconciler.unloaded.vips(), []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_confirmation_removes_a_vip() {
    let mut leader = Leader::start().await;
    leader.report_all(&PlanSummary { vips: vec!["192.0.2.1".to_owned()], ..PlanSummary::default() });
    leader.apply(&[]).await;
    assert_eq!(leader.losses("a"), [Loss::Vip("192.0.2.1".to_owned())]);
    assert!(!leader.serves("a"));

    leader.reconciler.accept_losses().await.unwrap();
    leader.raft.raise(LOST_EPOCH.incarnation).await.unwrap();
    assert!(leader.serves("a"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_waits_while_another_service_has_its_vip() {
    const VIP: &str = "203.0.113.9";
    let objects = |service: &str| {
        let name = sluice_index::generated_name(service, "a new uid");
        let pool = json!({"metadata": {"name": "public"}, "spec": {"addresses": ["203.0.113.8/30"]}});
        let balancer = json!({
            "metadata": {"namespace": "web", "name": name},
            "spec": {
                "addresses": [VIP], "ports": [{"name": "http", "protocol": "TCP", "port": 80}],
                "interfaces": {"names": ["eth0"]}, "backends": {"static": [{"address": "192.0.2.20"}]},
            },
        });
        let pool = Object::AddressPool(serde_json::from_value(pool).unwrap());
        let balancer = Object::Balancer(serde_json::from_value(balancer).unwrap());
        [
            (ObjectKey::new(Kind::XdpAddressPool, "", "public"), Arc::new(pool)),
            (ObjectKey::new(Kind::XdpLoadBalancer, "web", &name), Arc::new(balancer)),
        ]
    };
    let owner = VipOwner {
        address: VIP.to_owned(),
        namespace: "web".to_owned(),
        balancer: sluice_index::generated_name("shop", "an earlier uid"),
    };
    let plan = PlanSummary { vips: vec![VIP.to_owned()], vip_owners: vec![owner], ..PlanSummary::default() };

    for (service, losses) in [("shop", ""), ("admin", "the address 203.0.113.9 of Service web/shop")] {
        let mut leader = Leader::start().await;
        leader.report_all(&plan);
        leader.apply(&objects(service)).await;
        assert_eq!(String::from_iter(leader.losses("a").iter().map(ToString::to_string)), losses);
        assert_eq!(leader.serves("a"), losses.is_empty());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_keeps_the_blocks_that_an_older_list_lacks() {
    let block_list = |addresses: &[&str]| {
        let entries = Vec::from_iter(addresses.iter().map(|address| json!({"cidr": address})));
        let spec = drop_spec(&json!({"sources": {"sets": ["sluice-blocked"]}}));
        [
            object(Kind::XdpAddressSet, "sluice-blocked", &json!({"entries": entries})),
            object(Kind::XdpFilter, "sluice-blocked", &spec),
        ]
    };
    let blocked: Vec<IpNet> = vec!["192.0.2.7/32".parse().unwrap(), "192.0.2.9/32".parse().unwrap()];
    let mut plan = lost_plan(&block_list(&["192.0.2.7/32"])).await;
    plan.blocks = Some(BlockList { hash: vec![1; 32], prefixes: Some(encode(&blocked)) });
    let mut leader = Leader::start().await;
    leader.report_all(&plan);
    plan.blocks = Some(BlockList { hash: vec![1; 32], prefixes: None });
    leader.report("c", &plan);

    leader.apply(&block_list(&["192.0.2.7/32"])).await;
    assert_eq!(leader.losses("a"), [Loss::Blocks { first: blocked[1], count: 1 }]);
    leader.apply(&block_list(&["192.0.2.0/24"])).await;
    assert!(leader.serves("a"));
    assert_eq!(leader.losses("c"), [Loss::Unlisted("blocks")]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_does_not_wait_for_an_empty_block_list() {
    let spec = drop_spec(&json!({"sources": {"sets": ["sluice-blocked"]}}));
    let block_list = [
        object(Kind::XdpAddressSet, "sluice-blocked", &json!({"entries": []})),
        object(Kind::XdpFilter, "sluice-blocked", &spec),
    ];
    let mut plan = lost_plan(&block_list).await;
    assert!(plan.objects.contains(&"XdpFilter/sluice-blocked".to_owned()));
    plan.blocks = Some(BlockList { hash: vec![1; 32], prefixes: Some(encode(&Vec::<IpNet>::new())) });
    let mut leader = Leader::start().await;
    leader.report_all(&plan);
    leader.apply(&[]).await;
    assert!(leader.serves("a"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_keeps_its_pause() {
    let protection = [object(Kind::XdpProtection, "edge", &json!({"interfaces": {"names": ["eth0"]}}))];
    let paused = PlanSummary { disarmed: vec!["edge".to_owned()], ..lost_plan(&protection).await };
    let mut leader = Leader::start().await;
    leader.report_all(&paused);
    leader.apply(&protection).await;
    assert_eq!(leader.losses("a"), [Loss::Pause]);

    leader
        .reconciler
        .mitigations
        .decide(Decision::Pause { is_paused: true, reply: tokio::sync::oneshot::channel().0 });
    leader.plan().await;
    assert!(leader.serves("a"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invalid_filter_does_not_fall_back_to_an_older_version_than_the_node_has() {
    let newer = lost_plan(&[object(Kind::XdpFilter, "edge", &port_spec(54))]).await;
    let mut leader = Leader::start().await;
    leader.apply(&[filter("edge")]).await;
    leader.report_all(&newer);
    leader.apply(&[object(Kind::XdpFilter, "edge", &drop_spec(&json!({"pcap": "udp prot 53"})))]).await;
    assert_eq!(leader.losses("a"), [Loss::LastValidVersion("XdpFilter/edge".to_owned())]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_staged_filter_that_all_nodes_have_needs_no_waves() {
    let mut leader = Leader::start().await;
    leader.report_all(&lost_plan(&[staged_filter(53)]).await);
    leader.apply(&[]).await;
    leader.apply(&[staged_filter(53)]).await;
    assert_eq!(leader.nodes_with("XdpFilter/staged"), NODES);
    assert_eq!(progress(&leader.reconciler).phase, Phase::Done);
    assert_eq!(NODES.map(|node| leader.serves(node)), [true; 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_staged_filter_stays_on_its_nodes_and_reaches_the_others_in_waves() {
    let mut leader = Leader::start().await;
    leader.report_all(&lost_plan(&[]).await);
    leader.reconciler.takeover.set_exclusivity(Exclusivity::AllReplicas(3));
    leader.apply(&[staged_filter(53)]).await;
    let [first_wave] = leader.nodes_with("XdpFilter/staged")[..] else {
        panic!("one node is in the first wave")
    };
    let holder = NODES.into_iter().find(|node| *node != first_wave).unwrap();

    leader.report(holder, &lost_plan(&[staged_filter(53)]).await);
    leader.reconciler.takeover.set_exclusivity(Exclusivity::AllReplicas(1));
    leader.plan().await;
    let nodes = leader.nodes_with("XdpFilter/staged");
    assert!(nodes.len() == 2 && nodes.contains(&holder), "{nodes:?}");
    assert_eq!(NODES.map(|node| leader.serves(node)), [true; 3]);
}

/// The lost store may have stopped that rollout.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_version_of_a_staged_filter_follows_its_waves() {
    let mut leader = Leader::start().await;
    leader.report_all(&lost_plan(&[staged_filter(53)]).await);
    leader.apply(&[staged_filter(54)]).await;
    let first_wave = leader.nodes_with("XdpFilter/staged");
    assert_eq!(first_wave.len(), 1);
    for node in NODES.into_iter().filter(|node| !first_wave.contains(node)) {
        assert_eq!(leader.losses(node), [Loss::UntilWave("XdpFilter/staged".to_owned())]);
        assert!(!leader.serves(node));
    }

    leader.reconciler.accept_losses().await.unwrap();
    assert_eq!(leader.nodes_with("XdpFilter/staged"), NODES);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outdated_store_brings_no_deleted_filter_back() {
    let all = ["kept", "second", "third", "fourth"].map(filter);
    let mut leader = Leader::start().await;
    leader.apply(&all).await;
    leader.report_all(&lost_plan(&all[..1]).await);
    leader.apply(&all[..1]).await;
    assert_eq!(leader.planned("a").objects, ["XdpFilter/kept"]);
    assert!(leader.serves("a"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreadable_index_counts_as_a_lost_store() {
    let both = [filter("first"), filter("second")];
    let mut leader = Leader::start().await;
    for node in NODES {
        hear(&mut leader.reconciler, node, AgentEventKind::Connected(Box::new(hello(node))));
    }
    leader.apply(&both).await;
    let cluster_id = leader.raft.identity().cluster_id.clone();
    let origin = PlanOrigin { cluster_id: cluster_id.clone(), epoch: leader.raft.state().borrow().epoch };
    let enforced = leader.planned("a");

    let later = Bytes::from_static(br#"{"laterField": 1}"#);
    let key = stored::index_edits::INDEX.to_owned();
    leader.raft.propose(Command::PutBlob { key, bytes: later.clone() }).await.unwrap();
    leader.reconciler = new_leader(&leader.raft).await;
    leader.reconciler.takeover.set_exclusivity(Exclusivity::AllReplicas(1));
    assert_eq!(leader.raft.state().borrow().blobs[stored::index::SET_ASIDE], later);

    for node in NODES {
        let last_epoch = Some(origin.epoch.into());
        let hello = Hello {
            last_epoch,
            cluster_id: cluster_id.clone(),
            enforced: Some(enforced.clone()),
            ..hello(node)
        };
        hear(
            &mut leader.reconciler,
            node,
            AgentEventKind::Ahead { epoch: origin.epoch, hello: Box::new(hello) },
        );
    }
    let is_served = |leader: &Leader| may_serve("a", &origin, &leader.raft.state().borrow(), &cluster_id);
    leader.apply(&both[..1]).await;
    assert_eq!(leader.losses("a"), [Loss::Policy("XdpFilter/second".to_owned())]);
    assert!(!is_served(&leader));
    leader.apply(&both).await;
    assert!(is_served(&leader));
}
