//! Tests of counting nodes by their progress, and of the resulting conditions.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sluice_plan::{Epoch, Hash};
use sluice_proto::v1::{CounterSample, Hello, InterfaceState, Report, ResourceVerdict, Verdicts};

use super::*;
use crate::input::{BalancerInfo, FilterInfo, SetInfo};

const PLAN: Hash = Hash([7; 32]);

fn placed(nodes: &[&str]) -> StatusInput {
    let expected = |node: &&str| Expected {
        node: (*node).into(),
        plan: PLAN,
        generation: Some(2),
        ..Expected::default()
    };
    let nodes = nodes.iter().map(expected).collect();
    StatusInput { uid: "u".to_owned(), generation: 2, nodes, ..StatusInput::default() }
}

fn hello() -> Hello {
    Hello::default()
}

fn book(nodes: &[&str]) -> NodeRegistry {
    let mut registry = NodeRegistry::default();
    for node in nodes {
        registry.connected(node, &hello(), Monotonic(0));
    }
    registry
}

/// Returns a programmed plan with this policy result.
fn in_force(verdict: PolicyVerdict) -> ResourceVerdict {
    ResourceVerdict {
        key: "plan".to_owned(),
        hash: PLAN.0.to_vec(),
        stage: VerdictStage::Programmed.into(),
        policies: vec![verdict],
        ..Default::default()
    }
}

fn hear(registry: &mut NodeRegistry, node: &str, verdict: PolicyVerdict) {
    registry.verdicts(
        node,
        &Verdicts { resources: vec![in_force(verdict)], ..Default::default() },
        Monotonic(0),
    );
}

fn say(registry: &mut NodeRegistry, node: &str, stage: VerdictStage, generation: i64, policy: VerdictStage) {
    let verdict = PolicyVerdict {
        uid: "u".to_owned(),
        generation,
        stage: policy.into(),
        reason: "LroOn".to_owned(),
        ..Default::default()
    };
    let resource = ResourceVerdict {
        key: "plan".to_owned(),
        hash: PLAN.0.to_vec(),
        stage: stage.into(),
        reason: "LroOn".to_owned(),
        policies: vec![verdict],
        ..Default::default()
    };
    registry.verdicts(node, &Verdicts { resources: vec![resource], ..Default::default() }, Monotonic(0));
}

#[test]
fn only_the_exact_generation_counts() {
    let mut book = book(&["a", "b"]);
    say(&mut book, "a", VerdictStage::Programmed, 2, VerdictStage::Programmed);
    say(&mut book, "b", VerdictStage::Programmed, 1, VerdictStage::Programmed);
    let state = count_nodes(&placed(&["a", "b"]), &book, Monotonic(JOINING_MS));
    assert_eq!((state.desired, state.programmed, state.rejected), (2, 1, 0));
}

#[test]
fn node_without_an_agent_counts_after_the_joining_period() {
    let mut book = book(&["a"]);
    say(&mut book, "a", VerdictStage::Programmed, 2, VerdictStage::Programmed);
    let counted = |at| {
        let missing_agents = [MissingAgent { node: "lonely".into(), since: 1_000 }].into();
        let state = count_nodes(&StatusInput { missing_agents, at, ..placed(&["a"]) }, &book, Monotonic(0));
        (state.desired, state.programmed, state.unreachable, state.failing)
    };
    assert_eq!(counted(JOINING_MS), (1, 1, 0, vec![]));
    let (desired, programmed, unreachable, failing) = counted(JOINING_MS + 1_000);
    assert_eq!((desired, programmed, unreachable), (2, 1, 1));
    assert_eq!(
        (&*failing[0].node, failing[0].problem.reason.name(), failing.len()),
        ("lonely", "NoAgent", 1)
    );
}

/// In directory mode the store assigns generations, and a lost store also started at 1.
#[test]
fn generation_of_a_lost_store_does_not_count() {
    let mut book = book(&["a"]);
    let stage = VerdictStage::Programmed.into();
    let verdict = PolicyVerdict { uid: "u".to_owned(), generation: 2, stage, ..Default::default() };
    let verdicts = |incarnation| Verdicts {
        epoch: Some(Epoch { incarnation, term: 1, index: 9 }.into()),
        resources: vec![in_force(verdict.clone())],
        ..Default::default()
    };
    let programmed = |book: &NodeRegistry, plan| {
        let mut placed = StatusInput { incarnation: 2, ..placed(&["a"]) };
        Arc::make_mut(&mut placed.nodes)[0].plan = plan;
        count_nodes(&placed, book, Monotonic(JOINING_MS)).programmed
    };
    book.verdicts("a", &verdicts(1), Monotonic(0));
    assert_eq!((programmed(&book, Hash([8; 32])), programmed(&book, PLAN)), (0, 1));
    book.verdicts("a", &verdicts(2), Monotonic(0));
    assert_eq!(programmed(&book, Hash([8; 32])), 1, "in an older plan of this store");
}

/// A reboot invalidates the node's reports. A new stream in the same boot does not.
#[test]
fn rebooted_node_is_not_programmed_until_it_reports() {
    let mut book = book(&["a"]);
    let programmed =
        |book: &NodeRegistry| count_nodes(&placed(&["a"]), book, Monotonic(JOINING_MS)).programmed;
    let boot = |boot: &str| Hello { boot_id: boot.to_owned(), ..hello() };
    book.connected("a", &boot("first"), Monotonic(0));
    say(&mut book, "a", VerdictStage::Programmed, 2, VerdictStage::Programmed);
    book.connected("a", &boot("first"), Monotonic(0));
    assert_eq!(programmed(&book), 1);
    book.connected("a", &boot("second"), Monotonic(0));
    assert_eq!(programmed(&book), 0);
    say(&mut book, "a", VerdictStage::Programmed, 2, VerdictStage::Programmed);
    assert_eq!(programmed(&book), 1);
}

/// A node from which the policy was withheld stays on a plan that lacks it.
#[test]
fn plan_without_the_policy_does_not_count() {
    let mut book = book(&["a"]);
    hear(&mut book, "a", PolicyVerdict { uid: "another".to_owned(), generation: 2, ..Default::default() });
    let state = count_nodes(&placed(&["a"]), &book, Monotonic(JOINING_MS));
    assert_eq!((state.desired, state.programmed), (1, 0));
}

#[test]
fn an_outdated_agent_counts_only_for_the_generation_that_it_has() {
    let mut book = book(&["a", "b"]);
    say(&mut book, "a", VerdictStage::Programmed, 2, VerdictStage::Programmed);
    say(&mut book, "b", VerdictStage::Programmed, 1, VerdictStage::Programmed);
    for node in ["a", "b"] {
        book.connected(node, &Hello { version: "0.7.0".to_owned(), ..Hello::default() }, Monotonic(0));
    }
    let state = count_nodes(&placed(&["a", "b"]), &book, Monotonic(JOINING_MS));
    assert_eq!((state.programmed, state.rejected), (1, 1));
    let NodeProblem { node, problem: Problem { reason, message } } = &state.failing[0];
    assert_eq!((node.as_str(), reason.name()), ("b", "AgentOutdated"));
    assert!(message.ends_with(concat!("upgrade the agent to ", env!("CARGO_PKG_VERSION"))), "{message}");
}

#[test]
fn edit_of_another_object_keeps_the_count() {
    let mut book = book(&["a", "b"]);
    say(&mut book, "a", VerdictStage::Programmed, 2, VerdictStage::Programmed);
    say(&mut book, "b", VerdictStage::Programmed, 1, VerdictStage::Programmed);
    let mut placed = placed(&["a", "b"]);
    Arc::make_mut(&mut placed.nodes).iter_mut().for_each(|expected| expected.plan = Hash([8; 32]));
    let state = count_nodes(&placed, &book, Monotonic(JOINING_MS));
    assert_eq!((state.desired, state.programmed), (2, 1), "b has an older generation");
}

/// The rejected plan has another object's new version. The node already has the newest version of this object.
#[test]
fn rejected_plan_does_not_affect_programmed_policies() {
    let mut book = book(&["a"]);
    say(&mut book, "a", VerdictStage::Programmed, 2, VerdictStage::Programmed);
    let refused = ResourceVerdict {
        key: "plan".to_owned(),
        hash: vec![8; 32],
        stage: VerdictStage::Rejected.into(),
        reason: "TooLarge".to_owned(),
        ..Default::default()
    };
    book.verdicts("a", &Verdicts { resources: vec![refused], ..Default::default() }, Monotonic(0));
    let mut placed = placed(&["a"]);
    Arc::make_mut(&mut placed.nodes)[0].plan = Hash([8; 32]);
    let state = count_nodes(&placed, &book, Monotonic(JOINING_MS));
    assert_eq!((state.programmed, state.rejected), (1, 0));
    placed.generation = 3;
    let state = count_nodes(&placed, &book, Monotonic(JOINING_MS));
    assert_eq!(
        (state.programmed, state.rejected, state.failing[0].problem.reason.name()),
        (0, 1, "TooLarge")
    );
    // For a load balancer, the rejected plan would also have removed failed backends.
    let balancer = StatusInput {
        generation: 2,
        detail: Detail::Balancer(BalancerInfo { checked: true, ..BalancerInfo::default() }),
        ..placed
    };
    let state = count_nodes(&balancer, &book, Monotonic(JOINING_MS));
    assert_eq!(
        (state.programmed, state.rejected, state.failing[0].problem.reason.name()),
        (0, 1, "TooLarge")
    );
    assert!(state.failing[0].problem.message.starts_with("unhealthy backends are not removed"), "{state:?}");
}

#[test]
fn plan_and_policy_rejections_name_the_node() {
    let mut book = book(&["a", "b"]);
    say(&mut book, "a", VerdictStage::Rejected, 2, VerdictStage::Rejected);
    say(&mut book, "b", VerdictStage::Programmed, 2, VerdictStage::Rejected);
    let state = count_nodes(&placed(&["a", "b"]), &book, Monotonic(JOINING_MS));
    assert_eq!((state.rejected, state.failing.len()), (2, 2));
    assert_eq!(state.failing[0].problem.reason.name(), "LroOn");
}

#[test]
fn only_a_lost_plan_stops_counting_as_programmed() {
    for (lost, counts) in [(false, (2, 2, 0)), (true, (2, 1, 1))] {
        let mut book = book(&["a", "b"]);
        let counted = |book: &NodeRegistry| {
            let state = count_nodes(&placed(&["a", "b"]), book, Monotonic(0));
            (state.desired, state.programmed, state.rejected)
        };
        for node in ["a", "b"] {
            say(&mut book, node, VerdictStage::Programmed, 2, VerdictStage::Programmed);
        }
        let (stage, policies) = (VerdictStage::Rejected.into(), Vec::new());
        let refused = ResourceVerdict { stage, policies, lost, ..in_force(PolicyVerdict::default()) };
        book.verdicts("a", &Verdicts { resources: vec![refused], ..Default::default() }, Monotonic(0));
        assert_eq!(counted(&book), counts);
        let ended = StatusInput {
            detail: Detail::Filter(FilterInfo { expired_at: Some(0), ..FilterInfo::default() }),
            ..placed(&[])
        };
        assert_eq!(
            count_nodes(&ended, &book, Monotonic(0)).expired_but_active,
            2,
            "some interfaces may run it still"
        );
        say(&mut book, "a", VerdictStage::Programmed, 2, VerdictStage::Programmed);
        assert_eq!(counted(&book), (2, 2, 0));
    }
}

#[test]
fn rollout_waits_for_an_unconfirmed_plan() {
    use sluice_index::rollout::NodePhase;
    let (mut book, placed) = (book(&["a"]), placed(&["a"]));
    // The last unconfirmed plan changes another policy.
    for (now, on_trial, word) in [
        (1, true, NodePhase::Pending),
        (2, true, NodePhase::Pending),
        (3, false, NodePhase::Programmed),
        (4, true, NodePhase::Programmed),
    ] {
        let stage = VerdictStage::Programmed.into();
        let plan = in_force(PolicyVerdict { uid: "u".into(), generation: 2, stage, ..Default::default() });
        let resources = vec![ResourceVerdict { on_trial, ..plan }];
        book.verdicts("a", &Verdicts { resources, ..Default::default() }, Monotonic(now));
        assert_eq!(
            crate::programmed_since("u", &placed.nodes[0], &book.nodes()["a"]).is_some(),
            word == NodePhase::Programmed
        );
        assert_eq!(
            crate::observe("u", &placed.nodes[0], &Default::default(), &book.nodes()["a"], Monotonic(0))
                .state,
            word
        );
    }
}

#[test]
fn node_notes_are_shown_until_withdrawn() {
    let mut book = book(&["a", "b"]);
    let note = |book: &mut NodeRegistry, node: &str, interfaces: &[&str]| {
        let of = |name: &&str| Note {
            reason: "MarkNotPossible".to_owned(),
            detail: format!("interface {name}: no room"),
        };
        let verdict = PolicyVerdict {
            uid: "u".to_owned(),
            generation: 2,
            stage: VerdictStage::Programmed.into(),
            notes: interfaces.iter().map(of).collect(),
            ..Default::default()
        };
        hear(book, node, verdict);
    };
    let said = |book: &NodeRegistry| {
        let state = count_nodes(&placed(&["a", "b"]), book, Monotonic(JOINING_MS));
        assert_eq!(state.programmed, 2, "it is no failure");
        state.notes.iter().map(|(reason, note)| format!("{reason}: {note}")).collect::<Vec<_>>()
    };
    note(&mut book, "a", &[]);
    note(&mut book, "b", &["eth0", "eth1"]);
    assert_eq!(said(&book), ["MarkNotPossible: b: interface eth0: no room; interface eth1: no room"]);
    note(&mut book, "a", &["eth0"]);
    assert_eq!(said(&book), ["MarkNotPossible: a: interface eth0: no room (and another node)"]);
    note(&mut book, "a", &[]);
    note(&mut book, "b", &[]);
    assert!(said(&book).is_empty());
}

#[test]
fn drop_rate_falls_to_zero_after_a_flood() {
    let mut book = book(&["a"]);
    let sample = |name: &str, packets| CounterSample {
        policy_uid: "u".to_owned(),
        name: name.to_owned(),
        verdict: "drop".to_owned(),
        packets,
        packets_delta: 500,
        ..Default::default()
    };
    let report = |names: &[&str], packets| Report {
        counters: names.iter().map(|name| sample(name, packets)).collect(),
        ..Default::default()
    };
    let rate = |book: &NodeRegistry, now| count_nodes(&placed(&["a"]), book, now).dropped_per_second;
    book.report("a", &report(&[], 0), Monotonic(1_000));
    book.report("a", &report(&["flood", "bad-nets"], 500), Monotonic(2_000));
    assert_eq!(rate(&book, Monotonic(2_000)), 1000.0);
    book.report("a", &report(&["bad-nets"], 1_000), Monotonic(3_000));
    assert_eq!(rate(&book, Monotonic(3_000)), 500.0, "one of the two has ended");
    assert_eq!(rate(&book, Monotonic(60_000)), 0.0, "an agent without news sends no report");
}

/// The limit is far above the normal duration, so a busy machine passes. A scan of all the node's counters would fail it.
#[test]
fn counting_is_independent_of_other_policies_counters() {
    let sample = |number: u32| CounterSample {
        policy_uid: format!("other-{}", number % 64),
        name: format!("rule-{number}"),
        verdict: "drop".to_owned(),
        ..Default::default()
    };
    let mut book = book(&["a"]);
    book.report(
        "a",
        &Report { counters: (0..10_000).map(sample).collect(), ..Default::default() },
        Monotonic(1_000),
    );
    let (placed, begun) = (placed(&["a"]), Instant::now());
    for _ in 0..5_000 {
        assert_eq!(count_nodes(&placed, &book, Monotonic(1_000)).dropped_packets, 0);
    }
    assert!(begun.elapsed() < Duration::from_secs(1), "took {:?}", begun.elapsed());
}

#[test]
fn set_is_programmed_only_with_its_current_contents() {
    let mut placed = placed(&["a", "b", "c"]);
    placed.detail = Detail::Set(SetInfo { name: "bad".to_owned(), ..SetInfo::default() });
    let mut book = book(&["a", "b", "c"]);
    let verdict = |hash: Hash, stage: VerdictStage, kernel_bytes| ResourceVerdict {
        key: "set/bad".to_owned(),
        hash: hash.0.to_vec(),
        stage: stage.into(),
        reason: "TooLarge".to_owned(),
        kernel_bytes,
        ..Default::default()
    };
    for (node, resource) in [
        ("a", verdict(PLAN, VerdictStage::Programmed, 4096)),
        ("b", verdict(Hash([8; 32]), VerdictStage::Programmed, 8192)),
        ("c", verdict(PLAN, VerdictStage::Rejected, 0)),
    ] {
        book.verdicts(node, &Verdicts { resources: vec![resource], ..Default::default() }, Monotonic(0));
    }
    let state = count_nodes(&placed, &book, Monotonic(JOINING_MS));
    assert_eq!((state.desired, state.programmed, state.rejected, state.kernel_bytes), (3, 1, 1, 8192));
    assert_eq!(state.failing[0].problem.reason.name(), "TooLarge");
    assert!(book.nodes().values().all(|node| node.plan.is_none()), "a set is no plan");
}

#[test]
fn oversize_count_includes_only_the_balancers_own_packets() {
    let sample = |uid: &str, verdict: &str, packets| CounterSample {
        policy_uid: uid.to_owned(),
        name: "203.0.113.10:80/TCP".to_owned(),
        verdict: verdict.to_owned(),
        packets,
        ..Default::default()
    };
    let counters =
        vec![sample("u", "oversize", 3), sample("another", "oversize", 40), sample("u", "drop", 5)];
    let mut book = book(&["a", "b"]);
    for node in ["a", "b"] {
        let report = Report { counters: counters.clone(), ..Default::default() };
        book.report(node, &report, Monotonic(1_000));
    }
    let state = count_nodes(&placed(&["a", "b"]), &book, Monotonic(1_000));
    assert_eq!((state.oversize, state.dropped_packets), (6, 10));
}

#[test]
fn disconnected_node_becomes_unreachable_after_a_delay() {
    let mut book = book(&["a"]);
    say(&mut book, "a", VerdictStage::Programmed, 2, VerdictStage::Programmed);
    book.disconnected("a", Monotonic(100_000));
    assert_eq!(count_nodes(&placed(&["a"]), &book, Monotonic(101_000)).programmed, 1);
    let later = count_nodes(&placed(&["a"]), &book, Monotonic(110_000));
    assert_eq!((later.programmed, later.unreachable), (0, 1));
}

#[test]
fn joining_node_does_not_clear_ready() {
    let mut book = book(&["a"]);
    say(&mut book, "a", VerdictStage::Programmed, 2, VerdictStage::Programmed);
    book.connected("b", &hello(), Monotonic(100_000));
    let early = count_nodes(&placed(&["a", "b"]), &book, Monotonic(101_000));
    assert_eq!((early.desired, early.programmed), (1, 1));
    let late = count_nodes(&placed(&["a", "b"]), &book, Monotonic(100_000 + JOINING_MS));
    assert_eq!((late.desired, late.programmed), (2, 1));
}

#[test]
fn node_counts_after_its_first_plan() {
    let mut book = book(&["a", "b"]);
    say(&mut book, "a", VerdictStage::Programmed, 2, VerdictStage::Programmed);
    say(&mut book, "b", VerdictStage::Programmed, 1, VerdictStage::Programmed);
    let state = count_nodes(&placed(&["a", "b"]), &book, Monotonic(1_000));
    assert_eq!((state.desired, state.programmed), (2, 1));
}

#[test]
fn node_known_before_a_restart_is_not_joining() {
    let mut book = book(&["a"]);
    say(&mut book, "a", VerdictStage::Programmed, 2, VerdictStage::Programmed);
    book.await_reconnect("b", None, Monotonic(100_000));
    // After a 30 s outage, an agent may wait that long between attempts.
    for now in [101_000, 130_000] {
        assert!(!book.settled(Monotonic(now)), "b may greet yet");
        let state = count_nodes(&placed(&["a", "b"]), &book, Monotonic(now));
        assert_eq!((state.desired, state.unreachable), (2, 0));
    }
    assert!(book.settled(Monotonic(136_000)), "b is overdue");
    assert_eq!(count_nodes(&placed(&["a", "b"]), &book, Monotonic(136_000)).unreachable, 1);
    book.connected("b", &hello(), Monotonic(136_000));
    assert!(book.settled(Monotonic(136_000)));
    book.disconnected("b", Monotonic(136_000));
    assert_eq!(count_nodes(&placed(&["a", "b"]), &book, Monotonic(142_000)).unreachable, 1, "it was back");
}

#[test]
fn reconnect_deadline_follows_the_time_without_a_leader() {
    let mut registry = NodeRegistry::default();
    // A new leader is elected within seconds.
    registry.await_reconnect("b", Some(Duration::from_secs(2)), Monotonic(100_000));
    assert!(!registry.settled(Monotonic(105_000)), "it is on its way from the replica that is gone");
    assert!(registry.settled(Monotonic(105_001)));
    assert_eq!(count_nodes(&placed(&["b"]), &registry, Monotonic(105_001)).unreachable, 1);
    // After a longer outage, the agent's backoff is longer too.
    registry.await_reconnect("c", Some(Duration::from_secs(20)), Monotonic(100_000));
    assert!(!registry.settled(Monotonic(120_000)) && registry.settled(Monotonic(120_001)));
}

#[test]
fn unreachable_status_starts_at_the_deadline_and_stays_constant() {
    let mut book = book(&["a", "b"]);
    say(&mut book, "a", VerdictStage::Programmed, 2, VerdictStage::Programmed);
    say(&mut book, "b", VerdictStage::Programmed, 2, VerdictStage::Programmed);
    book.disconnected("a", Monotonic(1_000));
    let state = |now| count_nodes(&placed(&["a", "b"]), &book, now);
    let before = state(Monotonic(1_000 + crate::nodes::node::UNREACHABLE_MS));
    assert_eq!((before.programmed, before.unreachable), (2, 0), "a reconnect takes less");
    let after = state(Monotonic(1_001 + crate::nodes::node::UNREACHABLE_MS));
    assert_eq!((after.desired, after.programmed, after.unreachable), (2, 1, 1));
    assert_eq!(state(Monotonic(10_000_000)), after, "or it would be written each second");
}

#[test]
fn one_failing_interface_clears_ready() {
    let mut book = book(&["a", "b"]);
    say(&mut book, "a", VerdictStage::Programmed, 2, VerdictStage::Programmed);
    // Its other interfaces have the policy.
    say(&mut book, "b", VerdictStage::Programmed, 2, VerdictStage::Rejected);
    let placed = placed(&["a", "b"]);
    let state = count_nodes(&placed, &book, Monotonic(JOINING_MS));
    let conditions = crate::object_conditions(&placed, &state, jiff::Timestamp::UNIX_EPOCH);
    let ready = conditions.iter().find(|one| one.type_ == "Ready").expect("there");
    assert_eq!((ready.status.as_str(), ready.reason.as_str()), ("False", "Rejected"));
    assert!(ready.message.contains("b: LroOn"), "{}", ready.message);
    let stalled = conditions.iter().find(|one| one.type_ == "Stalled").expect("kstatus reads it");
    assert_eq!((stalled.status.as_str(), stalled.reason.as_str()), ("True", "Rejected"));
}

#[test]
fn every_interface_of_every_selected_node_is_counted() {
    let mut book = book(&["a", "b", "c", "d"]);
    let mut count = |node: &str, generation: i64, selected: u32, in_force: &[&str]| {
        let interface =
            |name: &&str| InterfaceState { name: (*name).to_owned(), ..InterfaceState::default() };
        let whole = selected as usize == in_force.len();
        let stage = if whole { VerdictStage::Programmed } else { VerdictStage::Rejected };
        let verdict = PolicyVerdict {
            uid: "u".to_owned(),
            generation,
            stage: stage.into(),
            interfaces: in_force.iter().map(interface).collect(),
            selected_interfaces: selected,
            ..Default::default()
        };
        hear(&mut book, node, verdict);
    };
    count("a", 2, 2, &["eth0", "eth1"]);
    count("b", 2, 3, &["eth0"]);
    count("c", 1, 1, &["eth0"]);
    count("d", 2, 4, &["eth0", "eth1", "eth2", "eth3"]);
    let state = |book: &NodeRegistry, now| count_nodes(&placed(&["a", "b", "c", "d"]), book, now);
    let now = state(&book, Monotonic(JOINING_MS));
    assert_eq!((now.interfaces_desired, now.interfaces_ready), (10, 7), "c has an older generation");
    book.disconnected("d", Monotonic(JOINING_MS));
    let later = state(&book, Monotonic(2 * JOINING_MS));
    assert_eq!((later.interfaces_desired, later.interfaces_ready), (10, 3), "nobody can say so of d");
}

#[test]
fn a_balancer_that_no_node_runs_has_no_healthy_backends() {
    let backend = crate::BackendInfo {
        address: [192, 0, 2, 1].into(),
        health: sluice_crds::BackendHealth::Healthy,
        message: String::new(),
    };
    let info = BalancerInfo { ports: vec!["http".to_owned()], backends: vec![backend], ..Default::default() };
    let health = |nodes: &[&str], registry: &NodeRegistry| {
        let input = StatusInput { detail: Detail::Balancer(info.clone()), ..placed(nodes) };
        let state = count_nodes(&input, registry, Monotonic(JOINING_MS));
        let status = crate::object_status(&input, &state, &[], jiff::Timestamp::UNIX_EPOCH);
        serde_json::json!([status["healthy"], status["ports"][0]["healthy"], status["backends"][0]["health"]])
    };
    let (idle, running) =
        (serde_json::json!(["0/1", 0, "Unknown"]), serde_json::json!(["1/1", 1, "Healthy"]));
    let mut registry = book(&["a", "b"]);
    assert_eq!(health(&[], &registry), idle, "the operator rejected it, or it selects no node");
    say(&mut registry, "a", VerdictStage::Programmed, 2, VerdictStage::Rejected);
    assert_eq!(health(&["a"], &registry), idle, "its only node rejected it");
    say(&mut registry, "b", VerdictStage::Programmed, 1, VerdictStage::Programmed);
    say(&mut registry, "b", VerdictStage::Rejected, 2, VerdictStage::Rejected);
    assert_eq!(health(&["b"], &registry), running, "the node still runs the previous generation");
}

#[test]
fn a_service_stays_ready_while_a_returned_node_loads_it() {
    for (case, is_service, boot_id, loaded_at, now, expected) in [
        ("the node has rebooted", true, "next", 0, 12_000, "Programmed"),
        ("it takes too long", true, "next", 0, 10_000 + JOINING_MS, "Pending"),
        ("it runs an older generation", true, "", 0, 12_000, "Pending"),
        ("the Service is newer than the return", true, "next", 11_000, 12_000, "Pending"),
        ("the backends are static", false, "next", 0, 12_000, "Pending"),
    ] {
        let (mut registry, stage) = (book(&["a", "b"]), VerdictStage::Programmed);
        let verdict =
            PolicyVerdict { uid: "u".into(), generation: 2, stage: stage.into(), ..Default::default() };
        registry.verdicts(
            "a",
            &Verdicts { resources: vec![in_force(verdict)], ..Default::default() },
            Monotonic(JOINING_MS + loaded_at),
        );
        say(&mut registry, "b", stage, 1, stage);
        registry.disconnected("b", Monotonic(JOINING_MS));
        registry.connected(
            "b",
            &Hello { boot_id: boot_id.into(), ..hello() },
            Monotonic(JOINING_MS + 10_000),
        );
        let detail = Detail::Balancer(BalancerInfo { is_service, ..BalancerInfo::default() });
        let input = StatusInput { detail, ..placed(&["a", "b"]) };
        let counts = count_nodes(&input, &registry, Monotonic(JOINING_MS + now));
        let conditions = crate::object_conditions(&input, &counts, jiff::Timestamp::UNIX_EPOCH);
        assert_eq!((&*conditions[2].type_, &*conditions[2].reason), ("Ready", expected), "{case}");
    }
}

#[test]
fn a_node_that_kubernetes_reports_as_down_is_named_and_does_not_clear_ready() {
    let mut registry = book(&["a", "b"]);
    let stage = VerdictStage::Programmed.into();
    for node in ["a", "b"] {
        hear(
            &mut registry,
            node,
            PolicyVerdict { uid: "u".to_owned(), generation: 2, stage, ..Default::default() },
        );
    }
    registry.disconnected("b", Monotonic(0));
    let ready = |selected: &[&str], unready: &str| {
        let input = StatusInput { unready_nodes: Arc::new([unready.to_owned()].into()), ..placed(selected) };
        let counts = count_nodes(&input, &registry, Monotonic(JOINING_MS));
        assert_eq!(counts.failing[0].node, "b");
        crate::object_conditions(&input, &counts, jiff::Timestamp::UNIX_EPOCH).remove(2)
    };
    let excused = ready(&["a", "b"], "b");
    assert_eq!(excused.status, "True");
    assert!(excused.message.ends_with("Kubernetes reports b as down"), "{}", excused.message);
    assert_eq!(ready(&["a", "b"], "a").reason, "Unreachable", "only the agent of b is down");
    assert_eq!(ready(&["b"], "b").reason, "Unreachable", "no node enforces the policy");
}
