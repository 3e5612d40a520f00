//! Tests of the reasons and messages that diagnose an object on one node.

use std::sync::Arc;

use sluice_index::rollout::{Phase, RolloutSummary};
use sluice_plan::Hash;
use sluice_policy::Share;
use sluice_proto::v1::{Hello, PolicyVerdict, ResourceVerdict, Verdicts};

use super::*;
use crate::input::{FilterInfo, SetInfo};
use crate::nodes::registry::NodeRegistry;

const PLAN: Hash = Hash([7; 32]);

/// Returns generation 2 of a filter. Node `a` is assigned `generation`.
fn placed(generation: Option<i64>) -> StatusInput {
    let expected = generation.map(|generation| Expected {
        node: "a".into(),
        plan: PLAN,
        generation: Some(generation),
        ..Expected::default()
    });
    StatusInput {
        uid: "u".to_owned(),
        generation: 2,
        nodes: expected.into_iter().collect(),
        ..StatusInput::default()
    }
}

/// Returns a registry with node `a`, which connected at time 0.
fn book() -> NodeRegistry {
    let mut registry = NodeRegistry::default();
    registry.connected("a", &Hello::default(), Monotonic(0));
    registry
}

fn says(
    registry: &mut NodeRegistry,
    stage: VerdictStage,
    policy: VerdictStage,
    generation: i64,
    at: Monotonic,
) {
    let policy = PolicyVerdict {
        uid: "u".to_owned(),
        generation,
        stage: policy.into(),
        reason: "ForeignProgram".to_owned(),
        detail: "eth0 is another's".to_owned(),
        ..PolicyVerdict::default()
    };
    let resource = ResourceVerdict {
        key: "plan".to_owned(),
        hash: PLAN.0.to_vec(),
        stage: stage.into(),
        reason: "VerifierRefused".to_owned(),
        detail: "too long".to_owned(),
        policies: vec![policy],
        ..ResourceVerdict::default()
    };
    registry.verdicts("a", &Verdicts { resources: vec![resource], ..Verdicts::default() }, at);
}

fn asked<'a>(input: &'a StatusInput, registry: &'a NodeRegistry, now: Monotonic) -> DiagnoseInput<'a> {
    let node = registry.nodes().get("a").map(AsRef::as_ref);
    DiagnoseInput { input, name: "a", node, mismatch: None, wave: None, now }
}

fn rolling(phase: Phase) -> Option<RolloutInfo> {
    let summary = RolloutSummary {
        phase,
        wave: (1, 3),
        updated: (1, 9),
        message: "words".to_owned(),
        until: None,
        is_blocked: false,
    };
    Some(RolloutInfo {
        generation: Some(2),
        summary,
        hash: None,
        command_error: None,
        max_unreachable: Share::Percent(1),
    })
}

#[track_caller]
fn says_why(asked: &DiagnoseInput, by: ReportedBy, reason: &str, parts: &[&str]) {
    let why = diagnose(asked);
    assert_eq!((why.programmed, why.by, why.reason.name()), (false, by, reason), "{why:?}");
    assert!(parts.iter().all(|part| why.message.contains(part)), "{parts:?} is not all in {why:?}");
}

#[test]
fn programmed_time_is_that_of_the_first_read_back() {
    let (placed, mut book) = (placed(Some(2)), book());
    says(&mut book, VerdictStage::Programmed, VerdictStage::Programmed, 1, Monotonic(100));
    says(&mut book, VerdictStage::Programmed, VerdictStage::Programmed, 2, Monotonic(200));
    says(&mut book, VerdictStage::Programmed, VerdictStage::Programmed, 2, Monotonic(300));
    let found = diagnose(&asked(&placed, &book, Monotonic(400)));
    assert_eq!(
        (found.programmed, found.by, found.enforced),
        (true, ReportedBy::Agent, Some(Enforced { generation: 2, since: Monotonic(200) }))
    );
    // An object in an unconfirmed mass deletion stays programmed, and the message mentions the deletion.
    let held = Some(Problem::new(Reason::MassDeletion, "9 objects vanished"));
    let found = diagnose(&asked(&StatusInput { rejection: held, ..placed }, &book, Monotonic(400)));
    assert!(found.programmed && found.message.ends_with("; 9 objects vanished"), "{found:?}");
}

#[test]
fn operator_rejection_precedes_the_node_state() {
    let (placed, mut book) = (placed(Some(1)), book());
    says(&mut book, VerdictStage::Programmed, VerdictStage::Programmed, 1, Monotonic(100));
    let rejection = Some(Problem::new(Reason::Invalid, "spec.rules[0]: bad"));
    let placed = StatusInput { rejection, active_generation: Some(1), ..placed };
    says_why(
        &asked(&placed, &book, Monotonic(400)),
        ReportedBy::Operator,
        "Invalid",
        &["spec.rules[0]: bad", "; the node enforces generation 1"],
    );
}

#[test]
fn unselected_node_is_explained_by_its_label() {
    let (placed, book) = (placed(None), book());
    let mismatch = Some("it requires role=core, the node has role=edge".to_owned());
    let unselected = DiagnoseInput { mismatch, ..asked(&placed, &book, Monotonic(0)) };
    says_why(&unselected, ReportedBy::Operator, "NotSelected", &["the node has role=edge"]);
    says_why(&asked(&placed, &book, Monotonic(0)), ReportedBy::Operator, "Pending", &["no plan"]);
    let set = StatusInput { detail: Detail::Set(SetInfo::default()), ..placed.clone() };
    says_why(&asked(&set, &book, Monotonic(0)), ReportedBy::Operator, "Unused", &["no active filter"]);
}

#[test]
fn rollout_names_the_wave_of_the_node() {
    let mut book = book();
    says(&mut book, VerdictStage::Programmed, VerdictStage::Programmed, 1, Monotonic(100));
    for (phase, reason) in
        [(Phase::Advancing, "RollingOut"), (Phase::Paused, "Paused"), (Phase::RolledBack(None), "RolledBack")]
    {
        let placed = StatusInput {
            detail: Detail::Filter(FilterInfo { rollout: rolling(phase), ..FilterInfo::default() }),
            ..placed(Some(1))
        };
        let asked = DiagnoseInput { wave: Some((2, 3)), ..asked(&placed, &book, Monotonic(400)) };
        let parts = ["this node is in wave 2/3", "words", "; the node enforces generation 1"];
        says_why(&asked, ReportedBy::Operator, reason, &parts);
    }
    // A new filter has not reached the node yet. Once it has, the node is programmed regardless of the other nodes.
    let new = StatusInput {
        detail: Detail::Filter(FilterInfo { rollout: rolling(Phase::Advancing), ..FilterInfo::default() }),
        ..placed(None)
    };
    says_why(&asked(&new, &book, Monotonic(400)), ReportedBy::Operator, "RollingOut", &["wave 1/3: words"]);
    says(&mut book, VerdictStage::Programmed, VerdictStage::Programmed, 2, Monotonic(300));
    let here = StatusInput {
        detail: Detail::Filter(FilterInfo { rollout: rolling(Phase::Advancing), ..FilterInfo::default() }),
        ..placed(Some(2))
    };
    assert!(diagnose(&asked(&here, &book, Monotonic(400))).programmed);
}

#[test]
fn unreachable_agent_is_distinguished_from_a_missing_one() {
    let (placed, mut book) = (placed(Some(2)), book());
    book.disconnected("a", Monotonic(1_000));
    says_why(&asked(&placed, &book, Monotonic(91_000)), ReportedBy::Operator, "Unreachable", &["for 90 s"]);
    says_why(
        &asked(&placed, &book, Monotonic(2_000)),
        ReportedBy::Operator,
        "Pending",
        &["the agent is disconnected"],
    );
    says_why(
        &asked(&placed, &NodeRegistry::default(), Monotonic(0)),
        ReportedBy::Operator,
        "NoAgent",
        &["no agent has ever connected"],
    );
}

#[test]
fn rejections_are_attributed_to_the_agent_or_the_operator() {
    let (placed, mut book) = (placed(Some(2)), book());
    says_why(
        &asked(&placed, &book, Monotonic(0)),
        ReportedBy::Operator,
        "Pending",
        &["has not confirmed a plan yet"],
    );
    says(&mut book, VerdictStage::Programmed, VerdictStage::Rejected, 2, Monotonic(100));
    says_why(
        &asked(&placed, &book, Monotonic(400)),
        ReportedBy::Agent,
        "ForeignProgram",
        &["the node cannot apply it: eth0 is another's"],
    );
    says(&mut book, VerdictStage::Rejected, VerdictStage::Rejected, 2, Monotonic(100));
    says_why(
        &asked(&placed, &book, Monotonic(400)),
        ReportedBy::Agent,
        "VerifierRefused",
        &["its whole plan: too long"],
    );
    let mut withheld = placed;
    Arc::make_mut(&mut withheld.nodes)[0] = Expected {
        plan: Hash([8; 32]),
        withheld: Some(Box::new(Problem::new(Reason::HookRefused, "needs tcx"))),
        ..withheld.nodes[0].clone()
    };
    let fresh = self::book();
    says_why(
        &asked(&withheld, &fresh, Monotonic(0)),
        ReportedBy::Operator,
        "HookRefused",
        &["not sent: needs tcx"],
    );
}

#[test]
fn a_staged_deletion_is_reported_as_a_deletion() {
    let mut book = book();
    says(&mut book, VerdictStage::Programmed, VerdictStage::Programmed, 2, Monotonic(100));
    let rollout = rolling(Phase::Advancing).map(|rollout| RolloutInfo { generation: None, ..rollout });
    let detail = Detail::Filter(FilterInfo { rollout, ..FilterInfo::default() });
    let input = StatusInput { detail, ..placed(Some(2)) };
    let found = diagnose(&asked(&input, &book, Monotonic(400)));
    assert!(found.programmed && found.message.contains("deleted"), "{found:?}");
    // No node is assigned the filter during the last wave.
    for desired in [3, 0] {
        let state = crate::NodeCounts { desired, programmed: desired, ..Default::default() };
        let conditions = crate::object_conditions(&input, &state, jiff::Timestamp::UNIX_EPOCH);
        let ready = conditions.iter().find(|condition| condition.type_ == "Ready").expect("Ready");
        assert_eq!(
            (&*ready.reason, &*ready.message),
            ("RollingOut", "deletion in progress; wave 1/3: words")
        );
    }
}
