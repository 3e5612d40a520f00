//! Tests the objects that nodes keep from a lost store.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use sluice_address_set::{AddressSet, Manifest};
use sluice_index::Monotonic;
use sluice_plan::NodePlan;
use sluice_policy::{BLOCK_LIST, original_set_name};
use sluice_proto::v1::{Belongings, Capabilities};
use sluice_proto::{MAX_POLICY_BYTES, timetable_of};
use sluice_raft::PlanPolicies;

use super::*;

type SourceObject = (ObjectKey, Arc<Object>);

const SHOP: &str = "203.0.113.9";
const ADMIN: &str = "203.0.113.10";

fn block_list(entries: &Value) -> [SourceObject; 2] {
    let spec = drop_spec(&json!({"sources": {"sets": [BLOCK_LIST]}}));
    [
        object(Kind::XdpAddressSet, BLOCK_LIST, &json!({"entries": entries})),
        object(Kind::XdpFilter, BLOCK_LIST, &spec),
    ]
}

fn pool() -> SourceObject {
    object(Kind::XdpAddressPool, "public", &json!({"addresses": ["203.0.113.8/30"]}))
}

/// Returns a load balancer with the name that a Service's has.
fn balancer_of(service: &str, vip: &str, backend: &str) -> SourceObject {
    let name = sluice_index::generated_name(service, "uid");
    let balancer = json!({
        "metadata": {"namespace": "web", "name": name},
        "spec": {
            "addresses": [vip], "ports": [{"name": "http", "protocol": "TCP", "port": 80}],
            "interfaces": {"names": ["eth0"]}, "backends": {"static": [{"address": backend}]},
            "hashing": {"slots": 256},
        },
    });
    let balancer = Object::Balancer(serde_json::from_value(balancer).unwrap());
    (ObjectKey::new(Kind::XdpLoadBalancer, "web", &name), Arc::new(balancer))
}

fn protection() -> SourceObject {
    object(Kind::XdpProtection, "edge", &json!({"interfaces": {"names": ["eth0"]}}))
}

fn peer(name: &str) -> SourceObject {
    object(Kind::XdpBgpPeer, name, &json!({"address": "192.0.2.254", "asn": 64512, "localAsn": 64513}))
}

impl Leader {
    async fn with_nodes(objects: &[SourceObject]) -> Leader {
        let mut leader = Leader::start().await;
        leader.connect_all();
        leader.apply(objects).await;
        leader
    }

    /// Returns a leader with a new store and these objects, which has taken over from `lost`.
    async fn after(lost: &Leader, objects: &[SourceObject]) -> Leader {
        let mut leader = Leader::start().await;
        for node in NODES {
            leader.report(node, &lost.brought_by(node));
        }
        leader.take_over(objects).await;
        leader
    }

    async fn take_over(&mut self, objects: &[SourceObject]) {
        self.apply(objects).await;
        assert_eq!(NODES.map(|node| self.serves(node)), [true; 3], "{:?}", self.reconciler.takeover.ahead());
        self.connect_all();
        self.plan().await;
    }

    fn connect_all(&mut self) {
        for node in NODES {
            hear(&mut self.reconciler, node, AgentEventKind::Connected(Box::new(hello(node))));
        }
    }

    async fn pause(&mut self) {
        self.reconciler
            .mitigations
            .decide(Decision::Pause { is_paused: true, reply: tokio::sync::oneshot::channel().0 });
        self.plan().await;
    }

    /// Returns what the node's agent would report.
    fn brought_by(&self, node: &str) -> PlanSummary {
        let state = self.raft.state().borrow().clone();
        let (_, plan) = state.plan_of(node).unwrap();
        let documents = state.blob::<PlanPolicies>().unwrap_or_default().documents_of(plan.hash);
        let policies = documents.iter().map(|document| document.to_vec()).collect();
        let mut belongings = Belongings { policies, ..Belongings::default() };
        for name in plan.sets.iter().flat_map(|name| [name.clone(), timetable_of(name)]) {
            let Some(set) = state.sets.get(&name) else { continue };
            let hashes = Manifest::decode(&set.bytes).unwrap().shards;
            belongings.shards.extend(hashes.into_iter().map(|hash| state.shard(hash).unwrap().to_vec()));
            belongings.manifests.insert(name, set.bytes.to_vec());
        }
        PlanSummary { belongings: Some(belongings), ..self.planned(node) }
    }

    fn plan_of(&self, node: &str) -> NodePlan {
        let state = self.raft.state().borrow().clone();
        state.decode_plan(state.plan_of(node).unwrap().1).unwrap()
    }

    /// Returns the addresses that the node's plan has for a set, whether kept or from the source.
    fn addresses(&self, node: &str, set: &str) -> Vec<String> {
        let state = self.raft.state().borrow().clone();
        let mut addresses = AddressSet::default();
        for name in self.plan_of(node).sets.iter().filter(|name| original_set_name(name) == set) {
            let manifest = Manifest::decode(&state.sets[name].bytes).unwrap();
            addresses =
                addresses.union(&AddressSet::from_shards(&manifest, |hash| state.shard(hash)).unwrap());
        }
        addresses.iter().map(|prefix| prefix.to_string()).collect()
    }

    /// Returns each VIP of the node with its healthy backend, as `VIP BACKEND`.
    fn backends(&self, node: &str) -> BTreeSet<String> {
        let mut backends = BTreeSet::new();
        for part in self.plan_of(node).balancers.parts {
            let healthy = part.targets.iter().filter(|target| target.healthy);
            backends.extend(healthy.map(|target| format!("{} {}", part.vips[0].address, target.backend)));
        }
        backends
    }

    fn kept(&self, node: &str) -> Vec<String> {
        let kept = self.reconciler.takeover.kept().get(node);
        kept.map_or_default(|kept| kept.losses.iter().map(ToString::to_string).collect())
    }

    fn ready_reason(&self, node: &str) -> String {
        let node = &self.reconciler.agents.registry().nodes()[node];
        sluice_status::node_status(node, &[], jiff::Timestamp::UNIX_EPOCH, Monotonic(0)).conditions[0]
            .reason
            .clone()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_filter_stays_only_on_its_node_until_it_returns() {
    let mut leader = Leader::start().await;
    leader.report_all(&Leader::with_nodes(&[]).await.brought_by("a"));
    leader.report("a", &Leader::with_nodes(&[filter("old")]).await.brought_by("a"));
    leader.take_over(&[filter("new")]).await;
    assert_eq!(leader.nodes_with("XdpFilter/old"), ["a"]);
    assert_eq!(leader.nodes_with("XdpFilter/new"), NODES);
    assert_eq!(leader.kept("a"), ["XdpFilter/old"]);
    assert_eq!(NODES.map(|node| leader.ready_reason(node)), ["ObjectsKept", "Connected", "Connected"]);

    leader.reconciler = new_leader(&leader.raft).await;
    leader.reconciler.takeover.set_exclusivity(Exclusivity::AllReplicas(1));
    assert_eq!(leader.kept("a"), ["XdpFilter/old"], "before the new leader's first plan");
    leader.connect_all();
    leader.apply(&[filter("new")]).await;
    assert_eq!(leader.nodes_with("XdpFilter/old"), ["a"]);

    leader.apply(&[filter("new"), filter("old")]).await;
    assert_eq!(leader.plan_of("a"), leader.plan_of("b"));
    assert_eq!(leader.ready_reason("a"), "Connected");
    leader.apply(&[]).await;
    assert!(leader.nodes_with("XdpFilter/old").is_empty(), "a deletion takes effect again");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_block_holds_up_neither_backends_nor_new_blocks() {
    let shop = |backend| [pool(), balancer_of("shop", SHOP, backend)];
    let old_blocks = block_list(&json!([{"cidr": "198.18.0.7/32"}]));
    let lost = Leader::with_nodes(&[shop("192.0.2.20"), old_blocks].concat()).await;

    let mut leader = Leader::after(&lost, &shop("192.0.2.21")).await;
    assert_eq!(leader.kept("a"), ["XdpFilter/sluice-blocked", "the block of 198.18.0.7/32"]);
    assert_eq!(leader.addresses("a", BLOCK_LIST), ["198.18.0.7/32"]);
    assert_eq!(leader.backends("a"), [format!("{SHOP} 192.0.2.21")].into());

    leader.apply(&[shop("192.0.2.22"), block_list(&json!([{"cidr": "198.18.0.9/32"}]))].concat()).await;
    assert_eq!(leader.kept("a"), ["the block of 198.18.0.7/32"]);
    assert_eq!(leader.addresses("a", BLOCK_LIST), ["198.18.0.7/32", "198.18.0.9/32"]);
    assert_eq!(leader.backends("a"), [format!("{SHOP} 192.0.2.22")].into());

    let second = Leader::after(&leader, &[]).await;
    assert_eq!(second.addresses("a", BLOCK_LIST), ["198.18.0.7/32", "198.18.0.9/32"], "after a second loss");

    leader.apply(&[shop("192.0.2.22"), block_list(&json!([{"cidr": "198.18.0.0/24"}]))].concat()).await;
    assert_eq!(leader.ready_reason("a"), "Connected");
    leader.apply(&[shop("192.0.2.22"), block_list(&json!([]))].concat()).await;
    assert!(leader.addresses("a", BLOCK_LIST).is_empty(), "a block that has returned can be lifted");
}

/// After a restore of etcd, the store has objects that the source lacks, and the deletion guard holds them for a while.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_object_that_only_the_store_still_has_is_not_back() {
    let mut objects =
        vec![filter("first"), filter("second"), pool(), balancer_of("shop", SHOP, "192.0.2.20")];
    objects.extend(block_list(&json!([{"cidr": "198.18.0.7/32"}])));
    let mut leader = Leader::with_nodes(&objects).await;
    leader.report_all(&leader.brought_by("a"));
    leader.take_over(&objects[..1]).await;
    leader.reconciler.index.confirm_mass_deletion();
    leader.plan().await;
    assert_eq!(leader.addresses("a", BLOCK_LIST), ["198.18.0.7/32"]);
    assert_eq!(leader.backends("a"), [format!("{SHOP} 192.0.2.20")].into());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_kept_block_ends_at_its_time() {
    let expiry = jiff::Timestamp::from_second(now() / 1000 + 3600).unwrap();
    let lost =
        Leader::with_nodes(&block_list(&json!([{"cidr": "198.18.0.7/32", "expiresAt": expiry.to_string()}])))
            .await;
    let mut leader = Leader::after(&lost, &[]).await;
    let sets = leader.plan_of("a").sets;
    let kept = sets.iter().find(|name| original_set_name(name) == BLOCK_LIST).unwrap();
    assert!(leader.raft.state().borrow().sets.contains_key(&timetable_of(kept)), "the node can end it alone");
    assert_eq!(leader.reconciler.takeover.next_expiry(), Some(expiry.as_millisecond()));

    let committed = leader.raft.state().borrow().clone();
    leader.reconciler.index.set_time(expiry.as_millisecond());
    leader.reconciler.compile(&committed);
    assert!(!leader.reconciler.takeover.keeps_objects());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_kept_filter_has_its_set_until_that_returns() {
    let office = |cidr| object(Kind::XdpAddressSet, "office", &json!({"entries": [{"cidr": cidr}]}));
    let edge = object(Kind::XdpFilter, "edge", &drop_spec(&json!({"sources": {"sets": ["office"]}})));
    let lost = Leader::with_nodes(&[office("198.18.0.0/24"), edge.clone()]).await;

    let mut leader = Leader::after(&lost, std::slice::from_ref(&edge)).await;
    assert_eq!(leader.addresses("a", "office"), ["198.18.0.0/24"]);
    leader.apply(&[office("198.18.1.0/24")]).await;
    assert_eq!(leader.kept("a"), ["XdpFilter/edge"]);
    assert_eq!(leader.addresses("a", "office"), ["198.18.1.0/24"]);

    let mut without_set = lost.brought_by("a");
    without_set.belongings.as_mut().unwrap().manifests.clear();
    let mut leader = Leader::start().await;
    leader.report_all(&without_set);
    leader.apply(&[]).await;
    assert_eq!(leader.losses("a"), [Loss::Policy("XdpFilter/edge".to_owned())]);
    assert!(!leader.serves("a"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kind_survives_two_losses_and_recover_gives_it_up() {
    let objects =
        [filter("edge"), protection(), peer("router"), pool(), balancer_of("shop", SHOP, "192.0.2.20")];
    let lost = Leader::with_nodes(&objects).await;
    let first = Leader::after(&lost, &[]).await;
    let mut second = Leader::after(&first, &[]).await;

    let before = lost.plan_of("a");
    let after = second.plan_of("a");
    assert_eq!(second.planned("a"), lost.planned("a"));
    assert_eq!(second.kept("a").len(), 4);
    assert_eq!(after.filters.tables, before.filters.tables);
    assert_eq!(after.balancers.tables, before.balancers.tables);
    assert_eq!(after.bgp_peers[0].settings, before.bgp_peers[0].settings);
    let protection = before.standby[0].protection.clone();
    assert_eq!(sluice_plan::Standby { protection, ..after.standby[0].clone() }, before.standby[0]);

    second.pause().await;
    assert_eq!(second.planned("a").disarmed, ["edge"]);

    second.reconciler.accept_losses().await.unwrap();
    assert_eq!(second.planned("a"), Leader::with_nodes(&[]).await.planned("a"));
    assert_eq!(second.ready_reason("a"), "Connected");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renamed_peer_replaces_the_kept_one() {
    let leader = Leader::after(&Leader::with_nodes(&[peer("old")]).await, &[peer("new")]).await;
    assert_eq!(leader.planned("a").objects, ["XdpBgpPeer/new"]);
    assert_eq!(leader.ready_reason("a"), "Connected");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_address_stays_with_its_service() {
    let lost = Leader::with_nodes(&[pool(), balancer_of("shop", SHOP, "192.0.2.20")]).await;
    let mut leader = Leader::after(&lost, &[pool(), balancer_of("admin", SHOP, "192.0.2.30")]).await;
    assert_eq!(leader.backends("a"), [format!("{SHOP} 192.0.2.20")].into());
    assert_eq!(leader.kept("a"), ["the address 203.0.113.9 of Service web/shop"]);

    let admin = balancer_of("admin", ADMIN, "192.0.2.30");
    leader.apply(&[pool(), admin.clone()]).await;
    leader.apply(&[pool(), admin, balancer_of("shop", SHOP, "192.0.2.21")]).await;
    assert_eq!(leader.backends("a"), [format!("{SHOP} 192.0.2.21"), format!("{ADMIN} 192.0.2.30")].into());
    assert_eq!(leader.ready_reason("a"), "Connected");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_paused_stays_so_and_gets_other_changes() {
    let mut lost = Leader::with_nodes(&[protection()]).await;
    lost.pause().await;
    let mut leader = Leader::after(&lost, &[protection(), filter("new")]).await;
    assert_eq!(leader.kept("a"), ["the pause of automatic dropping"]);
    assert_eq!(leader.planned("a").disarmed, ["edge"]);
    assert_eq!(leader.nodes_with("XdpFilter/new"), NODES);

    leader.pause().await;
    assert_eq!(leader.ready_reason("a"), "Connected");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_filter_that_returns_in_a_version_that_does_not_fit_stays_as_the_node_has_it() {
    let lost = Leader::with_nodes(&[filter("edge")]).await;
    let mut leader = Leader::after(&lost, &[]).await;
    let without_tcx = Hello { capabilities: Some(Capabilities::default()), ..hello("a") };
    hear(&mut leader.reconciler, "a", AgentEventKind::Connected(Box::new(without_tcx)));

    let mut needs_tcx = port_spec(54);
    needs_tcx["attach"] = json!({"hook": "TcIngress"});
    leader.apply(&[object(Kind::XdpFilter, "edge", &needs_tcx)]).await;
    leader.apply(&[object(Kind::XdpFilter, "edge", &needs_tcx), filter("new")]).await;
    let version = |leader: &Leader, node| leader.planned(node).filter_hashes["edge"].clone();
    assert_eq!(version(&leader, "a"), version(&lost, "a"));
    assert_ne!(version(&leader, "b"), version(&lost, "b"));
    assert_eq!(leader.nodes_with("XdpFilter/new"), NODES);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_staged_filter_that_returns_unchanged_needs_no_waves() {
    let mut lost = Leader::with_nodes(&[staged_filter(53)]).await;
    lost.reconciler.index.assume_rolled_out();
    lost.plan().await;
    for (port, nodes_that_keep_it) in [(53, 0), (54, 2)] {
        let mut leader = Leader::after(&lost, &[]).await;
        leader.apply(&[staged_filter(port)]).await;
        assert_eq!(leader.nodes_with("XdpFilter/staged"), NODES);
        assert_eq!(leader.reconciler.takeover.kept().len(), nodes_that_keep_it);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_waits_if_its_objects_are_too_large_or_from_a_later_release() {
    let lost = Leader::with_nodes(&[filter("edge")]).await;
    let mut too_large = lost.brought_by("a");
    too_large.belongings.as_mut().unwrap().policies.push(vec![b' '; MAX_POLICY_BYTES]);
    let mut later = lost.brought_by("b");
    let document = &mut later.belongings.as_mut().unwrap().policies[0];
    let mut policy: Value = serde_json::from_slice(document).unwrap();
    policy["Filter"]["filter"]["rules"][0]["matches"]["later"] = json!(1);
    *document = policy.to_string().into_bytes();

    let mut leader = Leader::start().await;
    leader.report("a", &too_large);
    leader.report("b", &later);
    leader.report("c", &lost.brought_by("c"));
    leader.apply(&[]).await;
    assert_eq!(NODES.map(|node| leader.serves(node)), [false, false, true]);
}

/// Replaces some values with extreme ones, and some texts with the uid of a filter of the fleet.
fn damage(value: &mut Value, uid: &str, random: &mut StdRng) {
    let is_chosen = random.random_bool(0.04);
    match value {
        Value::Number(_) if is_chosen => {
            *value = json!([0, 1, 255, 65_535, 1 << 31, u64::MAX].choose(random))
        }
        Value::String(_) if is_chosen => *value = json!(["", "\n", "_cluster", uid].choose(random)),
        Value::Array(items) if is_chosen => items.clear(),
        Value::Array(items) => items.iter_mut().for_each(|item| damage(item, uid, random)),
        Value::Object(fields) => fields.values_mut().for_each(|field| damage(field, uid, random)),
        _ => {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_that_a_node_brings_changes_the_plan_of_another() {
    let payload = json!({"payload": [{"from": "L4", "offset": 8, "value": "0xabcd"}], "protocols": ["UDP"]});
    let mut objects =
        vec![filter("old"), object(Kind::XdpFilter, "deep", &drop_spec(&payload)), peer("router")];
    objects.extend([pool(), balancer_of("shop", SHOP, "192.0.2.20")]);
    objects.extend(block_list(&json!([{"cidr": "198.18.0.7/32"}])));
    let honest = Leader::with_nodes(&objects).await.brought_by("a");
    assert_eq!(honest.belongings.as_ref().unwrap().policies.len(), 5);

    let mut leader =
        Leader::with_nodes(&[filter("edge"), pool(), balancer_of("admin", ADMIN, "192.0.2.30")]).await;
    let expected = leader.plan_of("b");
    let mut random = StdRng::seed_from_u64(1);
    for round in 0..200 {
        let mut summary = honest.clone();
        let belongings = summary.belongings.as_mut().unwrap();
        for document in &mut belongings.policies {
            let mut policy = serde_json::from_slice(document).unwrap();
            damage(&mut policy, &expected.filters.parts[0].policy.uid, &mut random);
            *document = policy.to_string().into_bytes();
        }
        for bytes in belongings.shards.iter_mut().chain(belongings.manifests.values_mut()) {
            if random.random_bool(0.2) {
                let position = random.random_range(0..bytes.len());
                bytes[position] = random.random();
            }
        }

        leader.reconciler.takeover.forget("a");
        leader.report("a", &summary);
        let committed = leader.raft.state().borrow().clone();
        leader.reconciler.compile(&committed);
        let plans = leader.reconciler.plans.current();
        assert_eq!(plans.hash_of("b"), Some(expected.hash()), "round {round}");
        assert!(plans.rejections.is_empty() && plans.kept_filters.is_empty(), "round {round}");
    }
}
