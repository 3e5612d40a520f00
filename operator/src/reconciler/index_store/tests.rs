//! Tests that the stored index stays compatible across releases, using the raft store of release 0.2.0 in `e2e/fixtures/0.2.0`.

use std::process::Command;

use serde_json::{Value, json};
use sluice_crds::Kind;
use sluice_index::{IndexState, ObjectKey};
use sluice_plan::{NodePlan, Schema};
use sluice_raft::{Blob, Options, Raft, State, Successors};
use sluice_rollout::Phase;

use super::INDEX;
use crate::planner::AllRings;
use crate::reconciler::feeds;
use crate::revisions;

async fn released_store() -> State {
    let directory = tempfile::tempdir().unwrap();
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/../e2e/fixtures/0.2.0/stores.tar.xz");
    let mut tar = Command::new("tar");
    assert!(tar.args(["xf", archive, "operator/raft"]).current_dir(&directory).status().unwrap().success());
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
    let store = released_store().await;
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
async fn data_of_a_later_release_is_written_back_and_costs_no_other_entry() {
    let mut stored = as_json(&released_store().await.blobs[INDEX]);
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
