//! Tests that the stored index and the records beside it of every release open whole, using the raft stores in `e2e/fixtures`.

mod later_releases;
mod release_0_5_0;
mod release_0_6_0;
mod release_0_7_0;
mod release_0_8_0;
mod replanning;

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use serde_json::{Value, json};
use sluice_admit::export_mined_match;
use sluice_crds::Kind;
use sluice_flood::mitigation::{Mitigation, MitigationPhase};
use sluice_index::rollout::Phase;
use sluice_index::{IndexState, ObjectKey};
use sluice_plan::{Discard, NodePlan, Schema, ServiceSettings};
use sluice_raft::{Blob, Options, Raft, State, Successors};

use super::index;
use super::index_edits::INDEX;
use super::mitigations;
use crate::planner::{AllDrains, AllRings};
use crate::protection::usual_rates::KeptRates;
use crate::reconciler::feeds;
use crate::revisions;

async fn released_store(release: &str) -> State {
    archived_store(&format!("{release}/stores.tar.xz")).await
}

async fn archived_store(file: &str) -> State {
    let directory = tempfile::tempdir().unwrap();
    let archive = format!("{}/../e2e/fixtures/{file}", env!("CARGO_MANIFEST_DIR"));
    let mut tar = Command::new("tar");
    assert!(tar.args(["xf", &archive, "operator/raft"]).current_dir(&directory).status().unwrap().success());
    let options = Options::new(|reason| panic!("the store failed: {reason}"));
    let raft = Raft::open(&directory.path().join("operator/raft"), options).await.unwrap();
    let state = State::clone(&raft.state().borrow());
    raft.shutdown().await;
    state
}

fn as_json(bytes: &[u8]) -> Value {
    serde_json::from_slice(bytes).unwrap()
}

/// Fields may be added. None may be renamed, dropped or changed.
fn assert_contains(written: &Value, stored: &Value, path: &str) {
    match stored {
        Value::Object(fields) => {
            for (name, value) in fields {
                let found = written.get(name).unwrap_or_else(|| panic!("{path}.{name} is lost"));
                assert_contains(found, value, &format!("{path}.{name}"));
            }
        }
        Value::Array(items) => {
            assert_eq!(written.as_array().map(Vec::len), Some(items.len()), "{path}");
            for (at, item) in items.iter().enumerate() {
                assert_contains(&written[at], item, &format!("{path}[{at}]"));
            }
        }
        other => assert_eq!(written, other, "{path}"),
    }
}

#[tokio::test]
async fn the_store_of_release_0_2_0_opens_whole() {
    let store = released_store("0.2.0").await;
    let index = whole_index(&store);
    assert_eq!((index.entries.len(), index.nodes.len()), (6, 2));

    let filter = |name| &index.entries[&ObjectKey::new(Kind::XdpFilter, "", name)];
    let edge = filter("edge");
    assert_eq!((edge.generation, edge.last_valid.as_ref().unwrap().object().generation), (2, 1));
    let rollout = filter("staged").rollout.as_ref().unwrap();
    assert_eq!((rollout.target, &rollout.progress.phase), (Some(2), &Phase::Paused));
    let revisions = revisions::of(&store, &filter("staged").uid);
    assert_eq!(revisions.iter().map(|revision| revision.generation).collect::<Vec<_>>(), [1, 2]);

    let scanners = &feeds::contents(&store)["scanners"];
    for address in ["198.51.100.1", "192.0.2.200", "100.64.0.1", "2001:db8:bad::1"] {
        assert!(scanners.contains(address.parse().unwrap()), "{address}");
    }
    assert_eq!(feeds::stored_feeds(&store).len(), 1);
    assert_eq!(sluice_plan::decode::<AllRings>(&store.rings).unwrap().len(), 1);
    assert!(sluice_seal::Signer::decode(store.signer().unwrap()).is_some());
    assert!(store.blobs.contains_key(Successors::KEY));
    for node in ["edge-1", "edge-2"] {
        let (_, plan) = store.plan_of(node).unwrap();
        assert_eq!((store.schema_of(plan), store.succession(plan, 0).1.len()), (3, 1));
        let decoded = NodePlan::decode(Schema::V3, &plan.bytes).unwrap();
        assert_eq!((decoded.filters.parts.len(), decoded.balancers.parts.len()), (3, 1));
        assert_eq!(decoded.hash(), plan.hash);
    }
}

#[tokio::test]
async fn the_index_and_sets_of_release_0_3_0_open_whole() {
    let store = released_store("0.3.0").await;
    let index = whole_index(&store);
    assert_eq!((index.entries.len(), index.nodes.len()), (10, 2));

    let staged = &index.entries[&ObjectKey::new(Kind::XdpFilter, "", "staged")];
    assert_eq!(staged.rollout.as_ref().unwrap().progress.phase, Phase::Paused);
    assert_eq!(revisions::of(&store, &staged.uid).len(), 2);
    let scanners = &feeds::contents(&store)["scanners"];
    for (address, is_listed) in [("198.51.100.1", true), ("198.51.100.7", false), ("100.64.0.1", true)] {
        assert_eq!(scanners.contains(address.parse().unwrap()), is_listed, "{address}");
    }
    assert_eq!(feeds::stored_feeds(&store).len(), 1);
    assert!(sluice_seal::Signer::decode(store.signer().unwrap()).is_some());
}

#[tokio::test]
async fn the_mitigations_of_release_0_3_0_open_whole() {
    let store = released_store("0.3.0").await;
    let mut mitigations = whole_mitigations(&store);
    mitigations.sort_by_key(|mitigation| mitigation.started);
    let phases: Vec<_> = mitigations.iter().map(|mitigation| mitigation.phase).collect();
    assert_eq!(phases, [MitigationPhase::Expired, MitigationPhase::Enforced]);
    for (at, part) in [(0, "123"), (1, ".victim.example"), (1, ":ws,nop,mss,sok,ts:")] {
        let matches: Vec<_> =
            mitigations[at].patterns.iter().map(|pattern| export_mined_match(&pattern.to_match())).collect();
        let rules = serde_json::to_string(&matches).unwrap();
        assert!(rules.contains(part), "{rules}");
        let shown: Vec<_> = sluice_status::record_status(&mitigations[at])
            .rules
            .into_iter()
            .map(|rule| rule.matches)
            .collect();
        assert!(serde_json::to_string(&shown).unwrap().contains(part), "{shown:?}");
        assert!(!mitigations[at].evidence.is_empty(), "{rules}");
    }
}

#[tokio::test]
async fn the_drains_and_plans_of_release_0_3_0_open_whole() {
    let store = released_store("0.3.0").await;
    let rings = sluice_plan::decode::<AllRings>(&store.rings).unwrap();
    let (uid, drains) = (rings.keys().next().unwrap(), AllDrains::of(&store));
    assert_eq!(sluice_plan::encode(&drains), store.blobs[AllDrains::KEY]);
    assert_eq!(drains.get(uid).len(), 2, "the TCP and the UDP port");
    assert_eq!(drains.backends(uid), ["10.80.2.2".parse().unwrap()].into());

    for node in ["edge-1", "edge-2"] {
        let (_, stored) = store.plan_of(node).unwrap();
        assert_eq!(store.schema_of(stored), 4);
        let plan = NodePlan::decode(Schema::V4, &stored.bytes).unwrap();
        assert_eq!(plan.hash(), stored.hash);
        let sections = ["failsafe-exceptions/1", "sampling/1", "balancing/1", "patterns/1", "steering/1"];
        assert_eq!(Vec::from_iter(plan.sections().iter().map(ToString::to_string)), sections);
        let steering = &plan.filters.tables.steering;
        let lengths = [
            steering.redirects.len(),
            steering.shapes.len(),
            steering.queue_rules.len(),
            steering.offloads.len(),
        ];
        assert_eq!(lengths, [1; 4]);
        let settings = &plan.balancers.parts[0].settings;
        assert!(settings.is_gue && !settings.drains.is_empty(), "{settings:?}");
        assert!(!store.succession(stored, 0).1.is_empty(), "the plans without the mitigation");
    }
}

/// Decodes the index, and checks that writing it back loses nothing.
fn whole_index(store: &State) -> IndexState {
    let index = index::read(store).unwrap();
    let written = index.encode();
    assert_contains(&comparable(&written), &comparable(&store.blobs[INDEX]), "index");
    assert_eq!(index::decode(&written).unwrap(), index);
    assert!(index.entries.values().all(|entry| entry.last_valid.is_some()));
    index
}

/// Returns a stored index with its entries by key, and without the plan formats of its nodes.
fn comparable(bytes: &[u8]) -> Value {
    let mut index = as_json(bytes);
    let fields = index.as_object_mut().unwrap();
    let lists = ["held", "newer"].into_iter().filter_map(|name| fields.remove(name));
    let pairs = lists.flat_map(|list| serde_json::from_value::<Vec<(Value, Value)>>(list).unwrap());
    let entries = pairs.map(|(key, entry)| (key.to_string(), entry)).collect();
    index["entries"] = Value::Object(entries);
    for node in index["nodes"].as_object_mut().unwrap().values_mut() {
        node["takes"].as_object_mut().unwrap().retain(|name, _| name != "schema" && name != "sections");
    }
    index
}

/// Decodes all mitigation records, and checks that writing them back loses nothing.
fn whole_mitigations(store: &State) -> Vec<Mitigation> {
    let mitigations = mitigations::read(store);
    assert_eq!(mitigations.len(), store.blobs.keys().filter(|key| key.starts_with("mitigation/")).count());
    for mitigation in &mitigations {
        let (key, written) = mitigations::entry(mitigation);
        assert_contains(&as_json(&written), &as_json(&store.blobs[&key]), &key);
    }
    mitigations
}

/// Decodes a node's plan, and checks that it encodes to the stored bytes.
fn whole_plan(store: &State, node: &str) -> NodePlan {
    let (_, stored) = store.plan_of(node).unwrap();
    let plan = store.decode_plan(stored).unwrap();
    assert_eq!(plan.hash(), stored.hash);
    plan
}

#[tokio::test]
async fn the_index_and_usual_rates_of_release_0_4_0_open_whole() {
    let store = released_store("0.4.0").await;
    let index = whole_index(&store);
    let count = |kind| index.entries.keys().filter(|key| key.kind == kind).count();
    assert_eq!((index.entries.len(), count(Kind::XdpAddressPool), count(Kind::XdpBgpPeer)), (19, 1, 2));
    assert!(feeds::contents(&store)["sluice-blocked"].contains("192.0.2.7".parse().unwrap()));
    assert_eq!(feeds::stored_feeds(&store).len(), 1);
    assert_eq!(sluice_plan::encode(&AllDrains::of(&store)), store.blobs[AllDrains::KEY]);

    let uid = &index.entries[&ObjectKey::new(Kind::XdpProtection, "", "ddos")].uid;
    let rates = json!(KeptRates::read(&store, 0).of(uid));
    assert!(rates.to_string().contains("198.51.100.200/32"), "{rates}");
    assert_contains(&rates, &as_json(&store.blobs["usual-rates"])[uid], "usual-rates");
}

#[tokio::test]
async fn the_mitigations_of_release_0_4_0_open_whole() {
    let store = released_store("0.4.0").await;
    let mitigations = whole_mitigations(&store);
    let found: BTreeSet<_> =
        mitigations.iter().map(|one| format!("{} {}", one.phase, one.vector())).collect();
    let expected = [
        "Announced blackhole",
        "Announced flowspec",
        "AwaitingApproval memcached-amplification",
        "Enforced ack-flood",
        "Enforced dns-random-subdomains",
        "Enforced heavy-sources",
        "Enforced invalid-tcp-flags,udp-fragments",
        "Enforced ntp-amplification",
        "Enforced out-of-state-tcp",
        "Enforced syn-challenge",
        "Enforced syn-flood",
        "Enforced unknown-udp",
        "Enforced unrequested-udp",
        "Expired ssdp-amplification",
    ];
    assert_eq!(Vec::from_iter(found), expected);
    assert!(
        mitigations
            .iter()
            .any(|record| record.kind.sole_witness().and_then(|witness| witness.node()) == Some("edge-1"))
    );
    assert!(mitigations.iter().flat_map(|one| &one.patterns).any(|pattern| !pattern.spared().is_empty()));
}

#[tokio::test]
async fn a_mass_deletion_of_release_0_4_0_holds_every_object() {
    let mut stored = as_json(&released_store("0.4.0").await.blobs[INDEX]);
    assert_eq!(index::decode(stored.to_string().as_bytes()).unwrap().mass_deletion(), None);
    stored["mass_deletion"] = json!(12);
    let index = index::decode(stored.to_string().as_bytes()).unwrap();
    assert!(index.held_deletions.iter().eq(index.entries.keys()));
}

#[tokio::test]
async fn the_bgp_section_of_release_0_4_0_opens_whole() {
    let plan = whole_plan(&released_store("0.4.0").await, "edge-1");
    let peer = |name| &plan.bgp_peers.iter().find(|peer| peer.name == name).unwrap().settings;
    let (border, core) = (peer("border"), peer("core"));
    assert_eq!((border.asn, border.local_asn, border.multihop), (64512, 64513, true));
    assert_eq!((core.password_key.as_deref(), core.local_preference), (Some("core"), Some(200)));
    assert!(core.takes_flow_rules && !core.takes_blackholes);
    let vip = "203.0.113.40".parse().unwrap();
    assert!(border.covers(vip) && !core.covers(vip), "the pool names only one peer");

    let routes = border.announcements.iter().map(|one| match (&one.discard, one.deadline) {
        (Discard::Flows(_), None) => "filter".to_owned(),
        (Discard::Flows(_), Some(_)) => "mitigation".to_owned(),
        (Discard::Blackhole { address, .. }, _) => address.to_string(),
    });
    assert_eq!(Vec::from_iter(routes.collect::<BTreeSet<_>>()), ["203.0.113.20", "filter", "mitigation"]);
}

#[tokio::test]
async fn the_cluster_store_of_release_0_4_0_opens_whole() {
    let store = archived_store("0.4.0/cluster-stores.tar.xz").await;
    let index = as_json(&whole_index(&store).encode());
    assert_eq!(index["service_facts"]["shop/local"]["health_port"], 30100);
    assert_eq!(index["kept_filters"][0]["object"]["name"], "kept");
    assert!(index["pools"].as_array().unwrap().iter().any(|pool| pool["is_retired"] == true));

    let plain = ServiceSettings::default();
    for (node, is_cordoned) in [("edge-1", false), ("edge-2", true)] {
        let plan = whole_plan(&store, node);
        assert_eq!(plan.bgp_peers[0].settings.withdraws_on_exit, is_cordoned);
        for (name, settings) in [
            ("local", ServiceSettings { health_port: 30100, ..plain }),
            ("direct", ServiceSettings { without_tunnel: true, ..plain }),
            ("empty", ServiceSettings { is_empty: true, ..plain }),
        ] {
            let part = plan.balancers.parts.iter().find(|part| part.policy.name.contains(name));
            assert_eq!(part.unwrap().service, settings, "{name} on {node}");
        }
    }
    let growing =
        |node| store.sets_of(store.plan_of(node).unwrap().1).collect::<BTreeMap<_, _>>()["growing"].hash;
    assert_ne!(growing("edge-1"), growing("edge-2"), "edge-2 keeps the earlier addresses");
}
