//! Tests that the stored index and the records beside it stay compatible across releases, using the raft stores in `e2e/fixtures`.

use std::process::Command;

use serde_json::{Value, json};
use sluice_admit::export_mined_match;
use sluice_crds::Kind;
use sluice_flood::mitigation::MitigationPhase;
use sluice_index::rollout::Phase;
use sluice_index::{IndexState, ObjectKey};
use sluice_plan::{NodePlan, Schema};
use sluice_raft::{Blob, Options, Raft, State, Successors};

use super::INDEX;
use crate::planner::{AllDrains, AllRings};
use crate::reconciler::feeds;
use crate::{protection, revisions};

async fn released_store(release: &str) -> State {
    let directory = tempfile::tempdir().unwrap();
    let archive = format!("{}/../e2e/fixtures/{release}/stores.tar.xz", env!("CARGO_MANIFEST_DIR"));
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
    let (index, problems) = IndexState::decode(&store.blobs[INDEX]);
    assert_eq!(problems, [""; 0]);
    assert_contains(&as_json(&index.encode()), &as_json(&store.blobs[INDEX]), "index");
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
    let (index, problems) = IndexState::decode(&store.blobs[INDEX]);
    assert_eq!(problems, [""; 0]);
    assert_contains(&as_json(&index.encode()), &as_json(&store.blobs[INDEX]), "index");
    assert_eq!((index.entries.len(), index.nodes.len()), (10, 2));
    assert!(index.entries.values().all(|entry| entry.last_valid.is_some()));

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
    let mut mitigations = protection::store::read(&store);
    for mitigation in &mitigations {
        let (key, written) = protection::store::entry(mitigation);
        assert_contains(&as_json(&written), &as_json(&store.blobs[&key]), &key);
    }
    mitigations.sort_by_key(|mitigation| mitigation.started);
    let phases: Vec<_> = mitigations.iter().map(|mitigation| mitigation.phase).collect();
    assert_eq!(phases, [MitigationPhase::Expired, MitigationPhase::Enforced]);
    for (at, part) in [(0, "123"), (1, ".victim.example"), (1, ":ws,nop,mss,sok,ts:")] {
        let matches: Vec<_> =
            mitigations[at].patterns.iter().map(|pattern| export_mined_match(&pattern.to_match())).collect();
        let rules = serde_json::to_string(&matches).unwrap();
        assert!(rules.contains(part), "{rules}");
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
        assert_eq!(plan.sections().ids(), sections);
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

#[tokio::test]
async fn data_of_a_later_release_is_written_back_and_costs_no_other_entry() {
    let mut stored = as_json(&released_store("0.2.0").await.blobs[INDEX]);
    let key = json!({"kind": "XdpLater", "namespace": "", "name": "x"});
    stored["held"][2][1]["good"]["Filter"]["rules"][0]["action"] = json!("LaterAction");
    stored["held"].as_array_mut().unwrap().push(json!([key, {"good": {"Later": 1}}]));
    stored["deleted"] = json!([[key, 7]]);
    stored["fleet"]["laterSetting"] = json!(1);
    stored["laterField"] = json!({"a": 1});

    let (index, problems) = IndexState::decode(stored.to_string().as_bytes());
    assert_eq!(problems.len(), 4, "{problems:#?}");
    assert_eq!(index.entries.values().filter(|entry| entry.last_valid.is_some()).count(), 5);
    assert_contains(&as_json(&index.encode()), &stored, "index");
}

#[test]
fn an_index_that_is_no_json_is_kept() {
    let (index, problems) = IndexState::decode(b"\x01\xff");
    assert_eq!(problems.len(), 1);
    assert_eq!(as_json(&index.encode())["unreadable"], "01ff");
}
