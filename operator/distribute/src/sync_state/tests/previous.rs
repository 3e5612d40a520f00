//! Tests against the recorded messages of an older agent and its operator; see `proto/previous`.

use prost::Message;
use sluice_proto::v1::agent_message::Kind as Said;
use sluice_proto::v1::server_message::Kind as Heard;
use sluice_proto::v1::{AgentMessage, ServerMessage};

use super::*;

fn word(name: &str) -> Vec<u8> {
    let words = include_str!("../../../../../proto/previous/words.txt");
    hex::decode(words.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')).unwrap()).unwrap()
}

fn said(name: &str) -> Said {
    AgentMessage::decode(&*word(name)).unwrap().kind.unwrap()
}

fn heard(kind: Heard) -> Vec<u8> {
    ServerMessage { kind: Some(kind) }.encode_to_vec()
}

/// Returns a state with the recorded plan and sets, in the older agent's schema.
fn state(index: u64) -> Arc<State> {
    let plan = Plan { sets: vec!["bad".into(), "worse".into()], ..Plan::new(word("plan").into()) };
    let mut schemas = Schemas::default();
    schemas.set(plan.hash, Schema::V2.number());
    let set = |name: &str| (name.to_owned(), SetManifest::new(word(&format!("manifest-{name}")).into()));
    let shard = |name: &str| (shard_key(Hash::of(&word(name))), Bytes::from(word(name)));
    let said = schemas.entry();
    Arc::new(State {
        epoch: Epoch { incarnation: 1, term: 2, index },
        classes: Arc::new([("c".into(), plan)].into()),
        node_class: Arc::new([("edge-1".to_owned(), "c".into())].into()),
        sets: Arc::new(["bad", "worse"].map(set).into()),
        blobs: [shard("shard-bad"), shard("shard-worse"), said].into_iter().collect(),
        // Skip an epoch each time, so that the agent gets an update although its plan is unchanged.
        step: (0..2 * index).fold(Step::default(), |step, _| step.next()),
        ..State::default()
    })
}

#[test]
fn older_agent_receives_the_recorded_messages() {
    let signer = Signer::decode(&word("signer")).unwrap();
    let Said::Hello(hello) = said("says-hello") else { panic!("a Hello") };
    // The recording numbers its updates from 1.
    let hello = Hello { dialled: 0, ..hello };
    let mut sync = SyncState::new(hello.node.clone(), hello.cluster_id.clone(), &hello);
    let first = update(sync.next(&state(7), &signer));
    assert_eq!(heard(Heard::Update(first)), word("hears-update"));
    let Said::Want(want) = said("says-want") else { panic!("a Want") };
    sync.on_want(&want);
    assert_eq!(heard(Heard::Shards(sync.shards().unwrap())), word("hears-shards"));
    let Said::Verdicts(verdicts) = said("says-verdicts") else { panic!("verdicts") };
    sync.on_results(&verdicts);
    let epoch = update(sync.next(&state(8), &signer));
    assert_eq!(heard(Heard::Update(epoch)), word("hears-epoch"));
}
