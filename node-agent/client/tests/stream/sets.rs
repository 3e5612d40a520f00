//! Tests how the client fetches the shards of address sets.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ipnet::{IpNet, Ipv4Net};
use sluice_address_set::{AddressSet, Manifest, Shard};
use sluice_client::AppliedVersion;
use sluice_plan::{Hash, fleet_hash};
use sluice_proto::splices;
use sluice_proto::v1::agent_message::Kind;
use sluice_proto::v1::server_message::Kind as Server;
use sluice_proto::v1::{self, VerdictStage};
use tempfile::TempDir;
use tokio::time::timeout;

use crate::agent::Agent;
use crate::operator::{Operator, WITHIN};
use crate::{PLAN, epoch, update, verdicts};

#[tokio::test]
async fn only_missing_shards_are_requested() {
    let dir = TempDir::new().expect("a directory");
    let mut operator = Operator::start(dir.path()).await;
    let mut agent = Agent::start(dir.path(), &operator, AppliedVersion::default(), Arc::default());
    let mut conversation = operator.conversation().await;
    let (with_set, shards) = with_set(1, set(0..9_000));
    assert!(shards.len() > 2);
    agent.shelf.shards.lock().expect("no panic").insert(shards[0].hash, shards[0].bytes.clone());

    conversation.update(with_set.clone()).await;
    let want = conversation.next(want).await;
    assert_eq!(want.nonce, 1);
    let mut missing: Vec<_> = shards[1..].iter().map(|shard| shard.hash.0.to_vec()).collect();
    missing.sort();
    assert_eq!(want.hashes, missing);
    for shard in &shards[1..] {
        assert!(agent.updates.try_recv().is_err(), "not before the last shard");
        conversation.send(message(std::slice::from_ref(shard))).await;
    }
    let update = agent.update().await;
    assert_eq!(update.set.len(), 2);
    let shard_store = agent.shelf.shards.lock().expect("no panic").clone();
    assert!(shards.iter().all(|shard| shard_store[&shard.hash] == shard.bytes));
}

#[tokio::test]
async fn shard_transfer_resumes_on_a_new_stream() {
    let dir = TempDir::new().expect("a directory");
    let mut operator = Operator::start(dir.path()).await;
    let mut agent = Agent::start(dir.path(), &operator, AppliedVersion::default(), Arc::default());
    let mut conversation = operator.conversation().await;
    let (with_set, shards) = with_set(1, set(0..9_000));
    conversation.update(with_set.clone()).await;
    assert_eq!(conversation.next(want).await.hashes.len(), shards.len());
    conversation.send(message(&shards[..1])).await;
    timeout(WITHIN, agent.shelf.filled.notified()).await.expect("a shard in time");
    drop(conversation);

    let mut conversation = operator.conversation().await;
    conversation.update(with_set).await;
    assert_eq!(conversation.next(want).await.hashes.len(), shards.len() - 1);
    conversation.send(message(&shards)).await;
    assert_eq!(agent.update().await.set.len(), 2);
}

#[tokio::test]
async fn shards_that_cannot_be_stored_reject_the_update() {
    let dir = TempDir::new().expect("a directory");
    let mut operator = Operator::start(dir.path()).await;
    let agent = Agent::start(dir.path(), &operator, AppliedVersion::default(), Arc::default());
    agent.shelf.is_full.store(true, Ordering::Relaxed);
    let mut conversation = operator.conversation().await;
    let (with_set, shards) = with_set(1, set(0..9_000));
    conversation.update(with_set).await;
    conversation.next(want).await;
    conversation.send(message(&shards[..1])).await;
    let refused = conversation.next(verdicts).await;
    assert_eq!((refused.nonce, refused.resources[1].reason.as_str()), (1, "StateNotKept"));
}

#[tokio::test]
async fn altered_shard_or_invalid_manifest_rejects_the_update() {
    let dir = TempDir::new().expect("a directory");
    let mut operator = Operator::start(dir.path()).await;
    let mut agent = Agent::start(dir.path(), &operator, AppliedVersion::default(), Arc::default());
    let mut conversation = operator.conversation().await;
    let (with_set, shards) = with_set(1, set(0..100));
    conversation.update(with_set).await;
    conversation.next(want).await;
    let altered = Shard { hash: shards[0].hash, bytes: Bytes::from_static(b"x") };
    conversation.send(message(&[altered])).await;
    let refused = conversation.next(verdicts).await;
    assert_eq!((refused.nonce, refused.resources[1].reason.as_str()), (1, "HashMismatch"));
    assert!(agent.shelf.shards.lock().expect("no panic").is_empty());
    // The client ignores shards of an update that it has rejected.
    conversation.send(message(&shards)).await;

    let (mut nonsense, _) = self::with_set(2, set(0..100));
    nonsense.set[1] = resource(Bytes::from_static(b"nonsense"));
    nonsense.fleet_hash =
        fleet_hash([("plan", Hash::of(PLAN)), ("set/bad", Hash::of(b"nonsense"))]).0.to_vec();
    conversation.update(nonsense).await;
    let refused = conversation.next(verdicts).await;
    let set = &refused.resources[1];
    assert_eq!(
        (set.key.as_str(), set.stage(), set.reason.as_str()),
        ("set/bad", VerdictStage::Rejected, "InvalidSet")
    );
    assert!(agent.updates.try_recv().is_err());
}

#[tokio::test]
async fn stored_set_is_updated_from_a_delta() {
    let dir = TempDir::new().expect("a directory");
    let mut operator = Operator::start(dir.path()).await;
    let (first, _) = with_set(1, set(0..9_000));
    let mut agent = agent_with(&first, dir.path(), &operator);
    let (whole, _) = with_set(2, set(0..9_001));
    let mut conversation = operator.conversation().await;
    conversation.update(changed(&whole, &first)).await;
    let update = agent.update().await;
    assert_eq!(update.set[1].2, whole.set[1].bytes);
    let new = AddressSet::from_shards(&Manifest::decode(&update.set[1].2).expect("a manifest"), |hash| {
        let shard_store = agent.shelf.shards.lock().expect("no panic");
        shard_store.get(&hash).cloned().or_else(|| shard(0..9_000, hash))
    });
    assert_eq!(new, Ok(set(0..9_001)));

    let mut altered = changed(&whole, &first);
    let change = altered.set[1].change.as_mut().expect("a change");
    change.splices[0].new[0] ^= 1;
    conversation.update(altered).await;
    assert_eq!(conversation.next(verdicts).await.resources[1].reason, "HashMismatch");

    agent.shelf.manifests.lock().expect("no panic").clear();
    conversation.update(changed(&whole, &first)).await;
    let have = conversation.next(|kind| if let Kind::Have(have) = kind { Some(have) } else { None }).await;
    assert_eq!(have.resources["set/bad"], Hash::default().0, "the set is to come as a whole");
}

/// Starts an agent that has applied `brought`. Its store has the manifest but no shards.
fn agent_with(brought: &v1::Update, dir: &Path, operator: &Operator) -> Agent {
    let applied = brought
        .set
        .iter()
        .map(|resource| (resource.key.clone(), Hash::from_slice(&resource.hash).expect("a hash")));
    let applied = AppliedVersion { resources: applied.collect(), ..AppliedVersion::default() };
    let agent = Agent::start(dir, operator, applied, Arc::default());
    agent.shelf.manifests.lock().expect("no panic").push(brought.set[1].bytes.clone());
    agent
}

/// Returns `whole` with its set encoded as a delta from the set in `before`.
fn changed(whole: &v1::Update, before: &v1::Update) -> v1::Update {
    let [from, to] = [before, whole].map(|update| &update.set[1]);
    let new = set(0..9_001).shards().1.into_iter().filter(|new| shard(0..9_000, new.hash).is_none());
    let change = v1::SetChange {
        from: from.hash.clone(),
        splices: splices(&from.bytes, &to.bytes),
        shards: new.map(|shard| shard.bytes).collect(),
    };
    let resource = v1::Resource { bytes: Bytes::new(), change: Some(change), ..to.clone() };
    v1::Update { set: vec![whole.set[0].clone(), resource], ..whole.clone() }
}

fn shard(of: std::ops::Range<u32>, hash: Hash) -> Option<Bytes> {
    set(of).shards().1.into_iter().find(|shard| shard.hash == hash).map(|shard| shard.bytes)
}

fn set(range: std::ops::Range<u32>) -> AddressSet {
    let host = |i: u32| IpNet::from(Ipv4Net::new((0xc000_0000 + 2 * i).into(), 32).expect("a length"));
    range.map(host).collect()
}

/// Returns an update with the plan and the set `bad`, and the set's shards.
fn with_set(nonce: u64, set: AddressSet) -> (v1::Update, Vec<Shard>) {
    let (manifest, shards) = set.shards();
    let plain = update(epoch(1), nonce);
    let fleet = fleet_hash([("plan", Hash::of(PLAN)), ("set/bad", manifest.hash())]);
    let set = vec![plain.set[0].clone(), resource(manifest.encode().into())];
    (v1::Update { set, fleet_hash: fleet.0.to_vec(), ..plain }, shards)
}

fn resource(bytes: Bytes) -> v1::Resource {
    v1::Resource {
        key: "set/bad".into(),
        hash: Hash::of(&bytes).0.to_vec(),
        bytes,
        ..v1::Resource::default()
    }
}

fn message(shards: &[Shard]) -> Server {
    let shard = |shard: &Shard| v1::Shard { hash: shard.hash.0.to_vec(), bytes: shard.bytes.clone() };
    Server::Shards(v1::Shards { shards: shards.iter().map(shard).collect() })
}

fn want(kind: Kind) -> Option<v1::Want> {
    if let Kind::Want(want) = kind { Some(want) } else { None }
}
