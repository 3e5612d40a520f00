//! Tests the transfer of address sets.

use std::collections::BTreeMap;
use std::sync::Arc;

use ipnet::{IpNet, Ipv4Net};
use prost::Message;
use sluice_address_set::{AddressSet, Manifest};
use sluice_distribute::Limits;
use sluice_plan::Hash;
use sluice_proto::spliced;
use sluice_proto::v1::agent_message::Kind as Said;
use sluice_proto::v1::server_message::Kind;
use sluice_proto::v1::{
    AgentMessage, Heartbeat, Hello, ResourceVerdict, Update, VerdictStage, Verdicts, Want,
};
use sluice_raft::{Bytes, Plan, SetManifest, State, shard_key};

use super::agent::{Stream, hello, join};
use super::operator::{Operator, state};

/// The most bytes that adding one prefix to a million may cost, with and without delta support on the node.
const ONE_PREFIX: [usize; 2] = [12 << 10, 64 << 10];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn adding_one_prefix_to_a_million_transfers_one_shard() {
    let mut nets: Vec<IpNet> = (0..1_000_000).map(net).collect();
    let before = AddressSet::collect(nets.clone());
    assert_eq!(before.len(), 1_000_000, "none of them collapse");
    nets.push("10.0.0.1/32".parse().unwrap());
    let after = AddressSet::collect(nets);
    let (push, states) = tokio::sync::watch::channel(with_set(1, &before));
    let operator = Operator::start(states, Limits::default()).await;
    let identity = join(&operator, "edge-1").await;
    for (epoch, set_changes, most) in [(1, true, ONE_PREFIX[0]), (3, false, ONE_PREFIX[1])] {
        push.send_replace(with_set(epoch, &before));
        let hello = Hello { set_changes, ..hello("edge-1") };
        let mut agent = Agent::of(Stream::open(&operator, Some(&identity), hello).await.unwrap());
        let (set, first) = agent.follow().await;
        assert_eq!(set, before);
        assert!(first > 4_000_000, "{first} bytes for all of it");
        push.send_replace(with_set(epoch + 1, &after));
        let (set, more) = agent.follow().await;
        assert_eq!(set, after);
        assert!(more < most, "{more} bytes for one prefix");
        println!("a million prefixes: {first} bytes; one more: {more} bytes");
    }
    operator.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shard_transfer_completes_when_the_set_changes_meanwhile() {
    let sets = [net, |i| net(i + 50_000)].map(|net| (0..10_000).map(net).collect::<AddressSet>());
    let (push, states) = tokio::sync::watch::channel(with_set(1, &sets[0]));
    let operator = Operator::start(states, Limits::default()).await;
    let mut agent = Agent::of(Stream::fresh(&operator, "edge-1").await);
    let update = agent.stream.update().await;
    push.send_replace(with_set(2, &sets[1]));
    assert_eq!(agent.complete(update).await.0, sets[0]);
    assert_eq!(agent.follow().await.0, sets[1]);
    operator.stop().await;
}

/// Without the answer, the agent would roll back a plan that awaits confirmation.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeat_is_answered_during_a_shard_transfer() {
    let set: AddressSet = (0..2_000_000).map(net).collect();
    let (_push, states) = tokio::sync::watch::channel(with_set(1, &set));
    let mut operator = Operator::start(states, Limits::default()).await;
    let mut agent = Agent::of(Stream::fresh(&operator, "edge-1").await);
    let update = agent.stream.update().await;
    let hashes =
        Manifest::decode(&update.set[1].bytes).unwrap().shards.iter().map(|hash| hash.0.to_vec()).collect();
    agent.say(Said::Want(Want { nonce: update.nonce, hashes })).await;
    // The agent reads nothing during this loop, so the server's send buffer fills up.
    for _ in 0..100 {
        agent.say(Said::Verdicts(Verdicts::default())).await;
        operator.event().await;
    }
    agent.say(Said::Heartbeat(Heartbeat::default())).await;
    agent.say(Said::Report(Default::default())).await;
    while !matches!(operator.event().await.kind, sluice_distribute::AgentEventKind::Report(_)) {}
    while !matches!(agent.stream.next().await, Kind::Heartbeat(_)) {}
}

/// A scripted agent that assembles sets like the real one.
struct Agent {
    stream: Stream,
    shards: BTreeMap<Hash, Bytes>,
    /// The manifest of its current set.
    manifest: Vec<u8>,
}

impl Agent {
    fn of(stream: Stream) -> Agent {
        Agent { stream, shards: BTreeMap::new(), manifest: Vec::new() }
    }

    /// Applies the next update. Returns the set and the total size of the messages.
    async fn follow(&mut self) -> (AddressSet, usize) {
        let update = self.stream.update().await;
        self.complete(update).await
    }

    async fn complete(&mut self, update: Update) -> (AddressSet, usize) {
        let set = update.set.iter().find(|resource| resource.key == "set/bad").unwrap();
        self.manifest = match &set.change {
            Some(change) => {
                assert_eq!(change.from, Hash::of(&self.manifest).0);
                self.shards.extend(change.shards.iter().map(|shard| (Hash::of(shard), shard.clone())));
                spliced(&self.manifest, &change.splices).unwrap()
            }
            None => set.bytes.to_vec(),
        };
        let manifest = Manifest::decode(&self.manifest).unwrap();
        let missing = manifest.shards.iter().filter(|hash| !self.shards.contains_key(hash));
        let want = Want { nonce: update.nonce, hashes: missing.map(|hash| hash.0.to_vec()).collect() };
        let mut bytes = update.encoded_len() + want.encoded_len();
        self.say(Said::Want(want)).await;
        while !manifest.shards.iter().all(|hash| self.shards.contains_key(hash)) {
            let Some(Kind::Shards(shards)) = self.stream.hear().await.unwrap() else {
                panic!("shards were expected")
            };
            assert!(shards.encoded_len() <= 1 << 20);
            bytes += shards.encoded_len();
            let shards = shards.shards.into_iter();
            self.shards.extend(shards.map(|shard| (Hash::of(&shard.bytes), shard.bytes)));
        }
        let programmed = |key: &str, hash: Hash| ResourceVerdict {
            key: key.into(),
            hash: hash.0.to_vec(),
            stage: VerdictStage::Programmed.into(),
            ..Default::default()
        };
        let resources = vec![programmed("plan", Hash::of(b"plan")), programmed("set/bad", manifest.hash())];
        self.say(Said::Verdicts(Verdicts { nonce: update.nonce, epoch: update.epoch, resources })).await;
        let set = AddressSet::from_shards(&manifest, |hash| self.shards.get(&hash).cloned()).unwrap();
        (set, bytes)
    }

    async fn say(&self, kind: Said) {
        self.stream.say.send(AgentMessage { kind: Some(kind) }).await.unwrap();
    }
}

/// Returns the `i`th prefix of a series of /24 to /32 prefixes that neither touch nor overlap.
fn net(i: u32) -> IpNet {
    let at = 0x2000_0000 + (i << 10);
    Ipv4Net::new((at ^ (i & 0xff)).into(), 32 - (i % 9) as u8).unwrap().trunc().into()
}

fn with_set(index: u64, set: &AddressSet) -> Arc<State> {
    let (manifest, shards) = set.shards();
    let plain = state(index, "plan");
    let plan = Plan { sets: vec!["bad".into()], ..plain.classes[&"edge".into()].clone() };
    let shards = shards.into_iter().map(|shard| (shard_key(shard.hash), shard.bytes));
    let blobs = plain.blobs.iter().map(|(key, bytes)| (key.clone(), bytes.clone()));
    Arc::new(State {
        classes: Arc::new([("edge".into(), plan)].into()),
        sets: Arc::new([("bad".to_owned(), SetManifest::new(manifest.encode().into()))].into()),
        blobs: blobs.chain(shards).collect(),
        ..State::clone(&plain)
    })
}
