use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, LazyLock};
use std::time::SystemTime;

use sluice_address_set::Manifest;
use sluice_pki::CertificateAuthority;
use sluice_plan::{Epoch, Hash, Schema, fleet_hash};
use sluice_proto::PLAN;
use sluice_proto::v1::{AskHave, Have, Hello, ResourceVerdict, Update, VerdictStage, Verdicts, Want};
use sluice_raft::{Blob, Bytes, Lineage, Plan, PlanPolicies, SetManifest, State, Step, shard_key};
use sluice_seal::{PlanSignature, SignedPayload, Signer};

use super::{Kind, SetDeltaCache, SyncState};

mod successors;

#[test]
fn node_without_a_class_gets_no_update() {
    let mut offer = offer(&[]);
    let unnamed = State { node_class: Arc::default(), ..State::clone(&state(1, "one")) };
    assert_eq!(offer.next(&Arc::new(unnamed), signer()), None);
    assert_eq!(sent(offer.next(&state(1, "one"), signer())), "1 one");
}

#[test]
fn node_with_the_right_plan_gets_only_the_epoch() {
    let enforced = fleet_hash([(PLAN, Hash::of(b"one"))]);
    let mut offer = offer(&enforced.0);
    let update = update(offer.next(&state(7, "one"), signer()));
    assert_eq!(update.fleet_hash, enforced.0);
    assert_eq!(update.cluster_id, "cluster");
    assert_eq!(sent(Some(Kind::Update(update))), "7 -");
    assert_eq!(offer.next(&state(7, "one"), signer()), None, "once per stream");
    offer.on_results(&verdict(1, VerdictStage::Programmed, "one"));
    assert_eq!(sent(offer.next(&state(8, "two"), signer())), "8 two");
}

#[test]
fn policies_are_sent_until_the_node_has_accepted_them() {
    let with_policies = |index, plan: &'static str| {
        let mut policies = PlanPolicies::default();
        policies.set(Hash::of(plan.as_bytes()), &[Bytes::from_static(b"policy")]);
        Arc::new(State {
            blobs: [policies.entry()].into_iter().collect(),
            ..State::clone(&state(index, plan))
        })
    };
    let mut offer = offer(&[]);
    assert_eq!(update(offer.next(&state(1, "one"), signer())).policies, None);
    offer.on_results(&verdict(1, VerdictStage::Programmed, "one"));

    let same_epoch = update(offer.next(&with_policies(1, "one"), signer()));
    assert_eq!(same_epoch.policies.unwrap().documents, ["policy"]);
    offer.on_results(&verdict(2, VerdictStage::Programmed, "one"));
    assert_eq!(offer.next(&with_policies(1, "one"), signer()), None);

    for (epoch, stage) in [(2, VerdictStage::Rejected), (3, VerdictStage::Programmed)] {
        assert!(update(offer.next(&with_policies(epoch, "two"), signer())).policies.is_some());
        offer.on_results(&verdict(epoch + 1, stage, "two"));
    }
    assert_eq!(update(offer.next(&with_policies(9, "two"), signer())).policies, None);
}

#[test]
fn unrelated_epoch_is_skipped_unless_an_epoch_was_missed() {
    let mut offer = offer(&[]);
    offer.next(&state(1, "one"), signer());
    assert_eq!(offer.next(&state(2, "one"), signer()), None, "in flight");
    offer.on_results(&verdict(1, VerdictStage::Programmed, "one"));
    for epoch in 2..5 {
        assert_eq!(offer.next(&state(epoch, "one"), signer()), None);
    }
    assert_eq!(sent(offer.next(&state(5, "two"), signer())), "5 two");
    offer.on_results(&verdict(2, VerdictStage::Programmed, "two"));
    assert_eq!(sent(offer.next(&state(7, "two"), signer())), "7 -", "6 may have been another plan");
    offer.on_results(&verdict(3, VerdictStage::Programmed, "two"));
    let next = authority().issue_signer("cluster", SystemTime::now()).unwrap();
    assert_eq!(sent(offer.next(&state(8, "two"), &next)), "8 -", "the key that signs is another");
}

#[test]
fn one_update_is_in_flight_and_the_newest_follows() {
    let mut offer = offer(&[]);
    assert_eq!(sent(offer.next(&state(1, "one"), signer())), "1 one");
    for (epoch, plan) in [(2, "two"), (3, "three")] {
        assert_eq!(offer.next(&state(epoch, plan), signer()), None);
    }
    offer.on_results(&verdict(1, VerdictStage::Accepted, "one"));
    assert!(offer.waits_for_answer(), "accepted is not programmed");
    offer.on_results(&verdict(9, VerdictStage::Programmed, "one"));
    assert!(offer.waits_for_answer(), "a verdict on another update");
    offer.on_results(&verdict(1, VerdictStage::Programmed, "one"));
    assert_eq!(sent(offer.next(&state(3, "three"), signer())), "3 three");
}

/// An agent can reconnect while it is still applying an update from its previous stream.
#[test]
fn result_for_a_previous_stream_is_ignored() {
    let dialled = |dialled| {
        let hello = Hello { dialled, ..Hello::default() };
        SyncState::new("edge-1".into(), "cluster".into(), &hello)
    };
    let [mut former, mut sync] = [5, 9_000].map(dialled);
    let sent = update(former.next(&state(1, "one"), signer()));
    assert!(sync.next(&state(2, "two"), signer()).is_some());
    sync.on_results(&verdict(sent.nonce, VerdictStage::Programmed, "one"));
    assert!(sync.waits_for_answer());
}

#[test]
fn rejected_plan_is_not_resent_in_the_same_epoch() {
    for stage in [VerdictStage::Rejected, VerdictStage::RolledBack] {
        let mut sync = have(&[("plan", "good")]);
        assert_eq!(sent(sync.next(&state(2, "bad"), signer())), "2 bad");
        sync.on_results(&verdict(1, stage, "bad"));
        assert_eq!(sync.next(&state(2, "bad"), signer()), None, "{stage:?}");
        assert_eq!(
            sent(sync.next(&state(3, "bad"), signer())),
            "3 bad",
            "{stage:?}: the node does not have it"
        );
        sync.on_results(&verdict(2, stage, "bad"));
        assert_eq!(
            sent(sync.next(&state(4, "good"), signer())),
            "4 -",
            "{stage:?}: the last good one stayed, and the other is not wanted any more"
        );
        sync.on_results(&verdict(3, VerdictStage::Programmed, "good"));
        assert_eq!(sync.next(&state(5, "good"), signer()), None, "{stage:?}");
    }
}

/// This happens when a full disk gains space.
#[test]
fn node_that_applies_a_rejected_plan_later_is_asked_for_its_versions() {
    let mut sync = have(&[("plan", "good")]);
    sync.next(&with_sets(2, "late", &[("a", "a1")], &[]), signer());
    sync.on_results(&verdict(1, VerdictStage::Rejected, "late"));
    let resources = [("plan", "late"), ("set/a", "a1")];
    sync.on_results(&holds(1, &resources));
    assert_eq!(sync.next(&state(3, "good"), signer()), Some(Kind::AskHave(AskHave {})));
    sync.on_have(&Have { resources: hashes(&resources) });
    assert_eq!(all(sync.next(&state(3, "good"), signer())), "3 plan=good -set/a");
}

/// The first key may have been issued by a replica whose clock was ahead.
#[test]
fn rejected_update_is_resent_after_a_key_rotation() {
    let next = authority().issue_signer("cluster", SystemTime::now()).unwrap();
    let cases = [
        (offer(&[]), VerdictStage::Rejected, Some("1 one")),
        (have(&[("plan", "one")]), VerdictStage::Rejected, Some("1 -")),
        (offer(&[]), VerdictStage::Programmed, None),
    ];
    for (mut offer, stage, again) in cases {
        assert!(offer.next(&state(1, "one"), signer()).is_some());
        offer.on_results(&verdict(1, stage, "one"));
        let offered = offer.next(&state(1, "one"), &next).map(|kind| sent(Some(kind)));
        assert_eq!(offered.as_deref(), again, "{stage:?}");
        assert_eq!(offer.next(&state(1, "one"), &next), None, "{stage:?}: once");
    }
}

#[test]
fn plan_is_resent_if_the_read_back_differs() {
    let mut offer = offer(&[]);
    offer.next(&state(1, "one"), signer());
    offer.on_results(&verdict(1, VerdictStage::Programmed, "altered"));
    assert_eq!(sent(offer.next(&state(2, "one"), signer())), "2 one");
}

#[test]
fn streams_share_the_bytes_of_a_class() {
    let state = state(1, "one");
    let plan = state.plan_of("edge-1").unwrap().1;
    let update = update(offer(&[]).next(&state, signer()));
    assert_eq!(update.set[0].bytes.as_ptr(), plan.bytes.as_ptr());
}

#[test]
fn only_changed_sets_are_sent() {
    let mut offer = offer(&[]);
    assert_eq!(
        all(offer.next(&with_sets(1, "p", &[("a", "a1"), ("b", "b1")], &[]), signer())),
        "1 plan=p set/a=a1 set/b=b1"
    );
    offer.on_results(&holds(1, &[("plan", "p"), ("set/a", "a1")]));
    assert!(offer.waits_for_answer(), "no word of b");
    offer.on_results(&holds(1, &[("plan", "p"), ("set/a", "a1"), ("set/b", "b1")]));
    assert_eq!(all(offer.next(&with_sets(2, "p", &[("a", "a1"), ("b", "b2")], &[]), signer())), "2 set/b=b2");
    offer.on_results(&holds(2, &[("plan", "p"), ("set/a", "a1"), ("set/b", "b2")]));
    assert_eq!(all(offer.next(&with_sets(3, "q", &[("a", "a1")], &[]), signer())), "3 plan=q -set/b");
    offer.on_results(&holds(3, &[("plan", "q"), ("set/a", "a1")]));
    assert_eq!(offer.next(&with_sets(4, "q", &[("a", "a1")], &[]), signer()), None);
    assert_eq!(all(offer.next(&with_sets(5, "q", &[], &[]), signer())), "5 -set/a");
}

#[test]
fn reconnecting_node_gets_only_what_it_lacks() {
    let state = with_sets(9, "p", &[("a", "a2")], &[]);
    assert_eq!(
        all(have(&[("plan", "p"), ("set/a", "a1"), ("set/b", "b1")]).next(&state, signer())),
        "9 set/a=a2 -set/b"
    );
    assert_eq!(all(have(&[("plan", "p"), ("set/a", "a2")]).next(&state, signer())), "9");
}

#[test]
fn node_with_an_unexpected_fleet_hash_is_asked_for_its_versions() {
    let resources = [("plan", "p"), ("set/a", "a1"), ("set/b", "b1")];
    let greeted = fleet_hash(resources.iter().map(|(key, bytes)| (*key, Hash::of(bytes.as_bytes()))));
    let mut offer = offer(&greeted.0);
    let state = with_sets(9, "p", &[("a", "a2")], &[]);
    assert_eq!(offer.next(&state, signer()), Some(Kind::AskHave(AskHave {})));
    assert!(offer.waits_for_answer() && !offer.poll_due(&state, signer()), "once");
    offer.on_have(&Have { resources: hashes(&resources) });
    assert_eq!(all(offer.next(&state, signer())), "9 set/a=a2 -set/b");
    offer.on_have(&Have::default());
    offer.on_results(&holds(1, &[("plan", "p"), ("set/a", "a2")]));
    let next = with_sets(10, "p", &[("a", "a3")], &[]);
    assert_eq!(all(offer.next(&next, signer())), "10 set/a=a3", "what nobody asked for says nothing");
}

#[test]
fn empty_node_is_not_asked_for_its_versions() {
    assert_eq!(all(offer(&[]).next(&with_sets(1, "p", &[("a", "a1")], &[]), signer())), "1 plan=p set/a=a1");
}

#[test]
fn rejected_set_is_resent_and_does_not_block_the_stream() {
    let mut offer = offer(&[]);
    offer.next(&with_sets(1, "p", &[("a", "a1")], &[]), signer());
    let mut verdicts = holds(1, &[("plan", "p"), ("set/a", "a1")]);
    verdicts.resources[1].stage = VerdictStage::Rejected.into();
    offer.on_results(&verdicts);
    assert!(!offer.waits_for_answer());
    assert_eq!(all(offer.next(&with_sets(2, "p", &[("a", "a1")], &[]), signer())), "2 set/a=a1");
}

#[test]
fn rejected_plan_ends_the_wait_for_its_sets() {
    let mut offer = offer(&[]);
    offer.next(&with_sets(1, "p", &[("a", "a1")], &[]), signer());
    offer.on_results(&verdict(1, VerdictStage::Rejected, "p"));
    assert!(!offer.waits_for_answer());
    assert_eq!(all(offer.next(&with_sets(2, "p", &[("a", "a1")], &[]), signer())), "2 plan=p set/a=a1");
}

#[test]
fn hash_mismatch_triggers_one_full_update() {
    let mut offer = offer(&[]);
    offer.next(&with_sets(1, "p", &[("a", "a1")], &[]), signer());
    let mut verdicts = holds(1, &[("plan", "p"), ("set/a", "a1"), ("set/old", "o")]);
    for resource in &mut verdicts.resources {
        resource.stage = VerdictStage::Rejected.into();
        resource.reason = "HashMismatch".into();
    }
    offer.on_results(&verdicts);
    let state = |index| with_sets(index, "p", &[("a", "a1")], &[]);
    assert_eq!(all(offer.next(&state(1), signer())), "1 plan=p set/a=a1 -set/old");
    offer.on_results(&Verdicts { nonce: 2, ..verdicts });
    assert_eq!(offer.next(&state(1), signer()), None, "once");
    assert_eq!(all(offer.next(&state(2), signer())), "2 plan=p set/a=a1 -set/old");
}

#[test]
fn node_that_lost_its_plan_is_asked_for_its_versions() {
    let mut sync = have(&[("plan", "p"), ("set/a", "a1")]);
    let mut lost = verdict(0, VerdictStage::Rejected, "p");
    lost.resources[0].lost = true;
    sync.on_results(&lost);
    assert_eq!(sync.next(&with_sets(2, "q", &[("a", "a1")], &[]), signer()), Some(Kind::AskHave(AskHave {})));
}

#[test]
fn node_that_stores_a_rejected_set_later_is_asked_for_its_versions() {
    let mut sync = have(&[("plan", "p"), ("set/a", "a1")]);
    sync.next(&with_sets(2, "p", &[("a", "a2")], &[]), signer());
    let mut refusal = holds(1, &[("plan", "p"), ("set/a", "a1")]);
    refusal.resources.extend(verdict(1, VerdictStage::Rejected, "p").resources);
    sync.on_results(&refusal);
    sync.on_results(&holds(1, &[("plan", "p"), ("set/a", "a2")]));
    assert_eq!(sync.next(&with_sets(3, "p", &[("a", "a1")], &[]), signer()), Some(Kind::AskHave(AskHave {})));
}

#[test]
fn shard_messages_respect_the_size_limit() {
    let mut offer = offer(&[]);
    let sizes = [400_000, 500_000, 600_000, 2_000_000, 7];
    offer.next(&with_sets(1, "p", &[("a", "a1")], &sizes), signer());
    let hashes: Vec<_> = sizes.iter().map(|size| Hash::of(&vec![0; *size]).0.to_vec()).collect();
    offer.on_want(&Want { nonce: 9, hashes: hashes.clone() });
    assert!(!offer.owes_shards(), "of another update");
    offer.on_want(&Want { nonce: 1, hashes: [hashes, vec![vec![1; 32], vec![2]]].concat() });
    let mut messages = Vec::new();
    while let Some(shards) = offer.shards() {
        assert!(shards.shards.iter().all(|shard| Hash::of(&shard.bytes).0 == shard.hash[..]));
        messages.push(shards.shards.iter().map(|shard| shard.bytes.len()).collect::<Vec<_>>());
    }
    assert_eq!(messages, [vec![400_000, 500_000], vec![600_000], vec![2_000_000], vec![7]]);
    assert!(!offer.owes_shards());
}

#[test]
fn an_outdated_agent_gets_no_update() {
    let hello = Hello { version: "0.7.0".into(), ..Hello::default() };
    let mut sync = SyncState::new("edge-1".into(), "cluster".into(), &hello);
    assert!(!sync.poll_due(&state(1, "one"), signer()));
    assert_eq!(sync.next(&state(2, "two"), signer()), None);
}

#[test]
fn a_connected_node_is_not_served_once_the_store_has_forgotten_its_plan() {
    let mut sync = offer(&[]);
    let known = state(1, "one");
    assert_eq!(sent(sync.next(&known, signer())), "1 one");
    assert!(sync.may_serve(&state(2, "two")));

    let mut lineage = Lineage::default();
    lineage.forget_through(known.epoch);
    let mut later = State::clone(&state(2, "two"));
    later.blobs = [lineage.entry()].into_iter().collect();
    assert!(!sync.may_serve(&later));
}

#[test]
fn updates_are_signed_per_node_and_the_certificate_is_sent_once() {
    let trust = authority().trust().unwrap();
    let believed = |update: &Update, certificate: &[u8], node: &str| {
        let fleet_hash = Hash::from_slice(&update.fleet_hash).unwrap();
        let epoch = update.epoch.unwrap().into();
        let schema = Schema::IMPLICIT.number();
        let statement = SignedPayload { cluster_id: "cluster", node, epoch, fleet_hash, schema };
        let seal = PlanSignature { certificate: certificate.to_vec(), signature: update.signature.clone() };
        trust.verify(&statement, &seal, SystemTime::now()).is_ok()
    };
    let mut offer = offer(&[]);
    let first = update(offer.next(&state(1, "one"), signer()));
    assert_eq!(first.signer, signer().certificate());
    assert!(believed(&first, &first.signer, "edge-1"));
    assert!(!believed(&first, &first.signer, "edge-2"));
    offer.on_results(&verdict(1, VerdictStage::Programmed, "one"));
    let second = update(offer.next(&state(2, "two"), signer()));
    assert!(second.signer.is_empty());
    assert!(believed(&second, &first.signer, "edge-1"));
    offer.on_results(&verdict(2, VerdictStage::Programmed, "two"));
    let next = authority().issue_signer("cluster", SystemTime::now()).unwrap();
    let third = update(offer.next(&state(3, "two"), &next));
    assert_eq!(third.signer, next.certificate());
    assert!(believed(&third, &third.signer, "edge-1"));
}

#[test]
fn known_signer_certificate_is_not_sent() {
    let signer_id = signer().id().0.to_vec();
    let hello = Hello { signer: signer_id, ..Hello::default() };
    let mut sync = SyncState::new("edge-1".into(), "cluster".into(), &hello);
    assert!(update(sync.next(&state(1, "one"), signer())).signer.is_empty());
}

fn authority() -> &'static CertificateAuthority {
    static AUTHORITY: LazyLock<CertificateAuthority> =
        LazyLock::new(|| CertificateAuthority::generate(SystemTime::now()).unwrap().0);
    &AUTHORITY
}

fn signer() -> &'static Signer {
    static SIGNER: LazyLock<Signer> =
        LazyLock::new(|| authority().issue_signer("cluster", SystemTime::now()).unwrap());
    &SIGNER
}

#[test]
fn node_that_cannot_apply_a_delta_gets_the_full_set() {
    let [before, after] = [1, 2].map(|epoch| {
        let manifest = Manifest { v4: epoch, ..Manifest::default() }.encode();
        let sets = [("a".to_owned(), SetManifest::new(manifest.into()))];
        let state = with_sets(epoch.into(), "p", &[("a", "")], &[]);
        Arc::new(State { sets: Arc::new(sets.into()), ..State::clone(&state) })
    });
    let mut have = hashes(&[("plan", "p")]);
    have.insert("set/a".into(), before.sets["a"].hash.0.to_vec());
    let mut sync = SyncState { held: super::resources(&have), ..offer(&[]) };
    let changes = SetDeltaCache::default().next(&before, &after);
    let sent = |sync: &mut SyncState| {
        let mut update = update(sync.next(&after, signer()));
        sync.use_deltas(&mut update, &changes);
        update.set.remove(0)
    };
    let change = sent(&mut sync).change.unwrap();
    assert_eq!(change.from, before.sets["a"].hash.0);
    // The missing base may belong to another set. Further deltas could then fail in turn indefinitely.
    sync.on_have(&Have { resources: have });
    let whole = sent(&mut sync);
    assert_eq!((whole.change, whole.bytes), (None, after.sets["a"].bytes.clone()));
}

fn offer(fleet_hash: &[u8]) -> SyncState {
    let hello = Hello { fleet_hash: fleet_hash.into(), ..Hello::default() };
    SyncState::new("edge-1".into(), "cluster".into(), &hello)
}

fn hashes(resources: &[(&str, &str)]) -> HashMap<String, Vec<u8>> {
    let hash = |(key, bytes): &(&str, &str)| ((*key).to_owned(), Hash::of(bytes.as_bytes()).0.to_vec());
    resources.iter().map(hash).collect()
}

fn have(resources: &[(&str, &str)]) -> SyncState {
    SyncState { held: super::resources(&hashes(resources)), ..offer(&[]) }
}

fn update(next: Option<Kind>) -> Update {
    match next {
        Some(Kind::Update(update)) => update,
        other => panic!("an update was expected: {other:?}"),
    }
}

fn state(index: u64, plan: &'static str) -> Arc<State> {
    Arc::new(State {
        epoch: Epoch { incarnation: 1, term: 1, index },
        step: (0..index).fold(Step::default(), |step, _| step.next()),
        classes: Arc::new(BTreeMap::from([("c".into(), Plan::new(Bytes::from_static(plan.as_bytes())))])),
        node_class: Arc::new(BTreeMap::from([("edge-1".into(), "c".into())])),
        ..State::default()
    })
}

/// Returns a state with sets, each given as a name and placeholder manifest, and with zero-filled shards of the given sizes.
fn with_sets(
    index: u64,
    plan: &'static str,
    sets: &[(&'static str, &'static str)],
    shards: &[usize],
) -> Arc<State> {
    let names = sets.iter().map(|(name, _)| (*name).to_owned()).collect();
    let plan = Plan { sets: names, ..Plan::new(Bytes::from_static(plan.as_bytes())) };
    let set = |(name, text): &(&str, &'static str)| {
        ((*name).to_owned(), SetManifest::new(Bytes::from_static(text.as_bytes())))
    };
    let shard = |size: &usize| (shard_key(Hash::of(&vec![0; *size])), Bytes::from(vec![0; *size]));
    Arc::new(State {
        classes: Arc::new(BTreeMap::from([("c".into(), plan)])),
        sets: Arc::new(sets.iter().map(set).collect()),
        blobs: shards.iter().map(shard).collect(),
        ..State::clone(&state(index, ""))
    })
}

/// Formats an update as `EPOCH KEY=BYTES… -KEY…`.
fn all(next: Option<Kind>) -> String {
    let update = update(next);
    let mut words = vec![update.epoch.unwrap().index.to_string()];
    let set = update.set.iter();
    words
        .extend(set.map(|resource| format!("{}={}", resource.key, String::from_utf8_lossy(&resource.bytes))));
    words.extend(update.removed.iter().map(|key| format!("-{key}")));
    words.join(" ")
}

/// Returns results that report every resource as programmed.
fn holds(nonce: u64, resources: &[(&str, &str)]) -> Verdicts {
    let one = |(key, bytes): &(&str, &str)| ResourceVerdict {
        key: (*key).to_owned(),
        hash: Hash::of(bytes.as_bytes()).0.to_vec(),
        stage: VerdictStage::Programmed.into(),
        ..Default::default()
    };
    Verdicts { nonce, epoch: None, resources: resources.iter().map(one).collect() }
}

/// Formats an update as `EPOCH PLAN`, with `-` for no plan.
fn sent(next: Option<Kind>) -> String {
    let update = update(next);
    let plan = update.set.first().map_or("-".into(), |resource| String::from_utf8_lossy(&resource.bytes));
    format!("{} {plan}", update.epoch.unwrap().index)
}

fn verdict(nonce: u64, stage: VerdictStage, plan: &str) -> Verdicts {
    let hash = Hash::of(plan.as_bytes()).0.to_vec();
    let resource = ResourceVerdict { key: PLAN.into(), hash, stage: stage.into(), ..Default::default() };
    Verdicts { nonce, epoch: None, resources: vec![resource] }
}
