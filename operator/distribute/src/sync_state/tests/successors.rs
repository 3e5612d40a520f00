//! Tests of successors, the plans that take over when filters expire.

use sluice_proto::successor_key;
use sluice_proto::v1::Capabilities;
use sluice_raft::{Blob, Successors};

use super::*;

/// Returns a state with `plan` and the successors in `next`, each with its activation time.
fn coming_to(index: u64, plan: &'static str, next: &[(i64, &'static str)]) -> Arc<State> {
    let plan_of = |text: &'static str| Plan::new(Bytes::from_static(text.as_bytes()));
    let key = |at: &i64| format!("c-until-{at}").as_str().into();
    let mut successors = Successors::default();
    successors.set(plan_of(plan).hash, next.iter().map(|(at, _)| (*at, key(at))).collect());
    let classes = next.iter().map(|(at, text)| (key(at), plan_of(text)));
    Arc::new(State {
        classes: Arc::new(classes.chain([("c".into(), plan_of(plan))]).collect()),
        blobs: [successors.entry()].into_iter().collect(),
        ..State::clone(&state(index, ""))
    })
}

/// Returns the stream state of a node that stores this many successors and has these resources.
fn keeps(successors: u32, resources: &[(&str, &str)]) -> SyncState {
    let capabilities = Some(Capabilities { successors, ..Capabilities::default() });
    let fleet = fleet_hash(resources.iter().map(|(key, text)| (*key, Hash::of(text.as_bytes()))));
    let fleet_hash = if resources.is_empty() { Vec::new() } else { fleet.0.to_vec() };
    let hello = Hello { capabilities, fleet_hash, ..Hello::default() };
    SyncState::new("edge-1".into(), "cluster".into(), &hello)
}

/// Returns results that report the plan as programmed and its successors as stored.
fn says(nonce: u64, plan: &str, next: &[(i64, &str)]) -> Verdicts {
    let mut verdicts = holds(nonce, &[(PLAN, plan)]);
    let kept = next.iter().flat_map(|(at, text)| holds(nonce, &[(&successor_key(*at), text)]).resources);
    let kept = kept.map(|one| ResourceVerdict { stage: VerdictStage::Accepted.into(), ..one });
    verdicts.resources.extend(kept);
    verdicts
}

const NEXT: [(i64, &str); 2] = [(1000, "one"), (2000, "none")];

#[test]
fn node_gets_only_as_many_successors_as_it_stores() {
    let state = coming_to(1, "both", &NEXT);
    let sent = |successors| all(keeps(successors, &[]).next(&state, signer()));
    assert_eq!(sent(0), "1 plan=both", "as the version before");
    assert_eq!(sent(1), "1 plan=both successor/1000=one");
    assert_eq!(sent(4), "1 plan=both successor/1000=one successor/2000=none");
}

#[test]
fn activated_successor_is_not_resent() {
    let mut sync = keeps(4, &[]);
    sync.next(&coming_to(1, "both", &NEXT), signer());
    sync.on_results(&holds(1, &[(PLAN, "both")]));
    assert!(sync.waits_for_answer(), "no word of its successors");
    sync.on_results(&says(1, "both", &NEXT));
    assert!(!sync.waits_for_answer());
    sync.on_results(&says(0, "one", &NEXT));
    assert_eq!(sync.next(&coming_to(2, "one", &NEXT[1..]), signer()), None, "it has said so");
    // This time the operator reaches the expiry first, because the node's clock is behind.
    assert_eq!(all(sync.next(&coming_to(3, "none", &[]), signer())), "3 -successor/2000");
    sync.on_results(&says(2, "none", &[]));
    assert_eq!(sync.next(&coming_to(4, "none", &[]), signer()), None);
}

#[test]
fn stale_state_is_advanced_past_its_expiries() {
    let state = coming_to(1, "both", &NEXT);
    let mut sync = keeps(4, &[(PLAN, "one"), ("successor/2000", "none")]);
    sync.set_time(1999);
    assert_eq!(all(sync.next(&state, signer())), "1", "nobody decides, and the node came to it by itself");
    let mut sync = keeps(0, &[]);
    sync.set_time(2000);
    assert_eq!(all(sync.next(&state, signer())), "1 plan=none");
}

#[test]
fn update_completes_if_the_node_already_switched_to_a_successor() {
    let mut sync = keeps(4, &[]);
    sync.next(&coming_to(1, "both", &NEXT), signer());
    sync.on_results(&says(1, "one", &NEXT));
    assert!(!sync.waits_for_answer(), "it has taken all of it, and some is over");
}

#[test]
fn no_result_is_awaited_for_sets_of_an_expired_plan() {
    let (mut state, using) =
        (State::clone(&coming_to(1, "both", &NEXT)), with_sets(1, "both", &[("a", "a1")], &[]));
    Arc::make_mut(&mut state.classes).extend((*using.classes).clone());
    state.sets = using.sets.clone();
    let mut sync = keeps(4, &[]);
    assert!(all(sync.next(&Arc::new(state), signer())).ends_with("set/a=a1"));
    sync.on_results(&says(1, "one", &NEXT));
    assert!(!sync.waits_for_answer());
}

#[test]
fn a_set_is_sent_with_its_timetable() {
    let mut state = State::clone(&with_sets(1, "p", &[("a", "a1")], &[]));
    Arc::make_mut(&mut state.sets).insert("a#timetable".into(), SetManifest::new(Bytes::from_static(b"t1")));
    let state = Arc::new(state);
    let mut sync = keeps(4, &[]);
    assert_eq!(all(sync.next(&state, signer())), "1 plan=p set/a=a1 set/a#timetable=t1");
    let mut verdicts = holds(1, &[(PLAN, "p"), ("set/a", "a1"), ("set/a#timetable", "t1")]);
    verdicts.resources[2].stage = VerdictStage::Accepted.into();
    sync.on_results(&verdicts);
    assert!(!sync.waits_for_answer());
}
