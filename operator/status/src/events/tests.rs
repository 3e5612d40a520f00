//! Tests of the events that status changes and drift produce.

use serde_json::json;

use super::*;

fn key(kind: Kind) -> ObjectKey {
    ObjectKey::new(kind, "", "edge")
}

fn status(conditions: &[(&str, &str, &str)]) -> Value {
    let condition = |(kind, status, reason): &(&str, &str, &str)| json!({"type": kind, "status": status, "reason": reason, "message": format!("{reason} it is")});
    json!({"conditions": conditions.iter().map(condition).collect::<Vec<_>>()})
}

fn reasons(kind: Kind, before: Option<&Value>, now: &Value) -> Vec<(bool, String)> {
    let key = key(kind);
    let made = EventBuilder::new(&key, "uid").of_change(before, now);
    made.into_iter().map(|event| (event.warning, event.reason)).collect()
}

#[test]
fn unchanged_condition_emits_no_event() {
    let states = [
        status(&[("Ready", "True", "Programmed")]),
        status(&[("Ready", "False", "Rejected"), ("Stalled", "True", "Rejected")]),
        status(&[("Ready", "False", "Unreachable")]),
    ];
    let told = [(false, "Programmed"), (true, "Rejected"), (true, "Unreachable")];
    for (state, (warning, reason)) in states.iter().zip(told) {
        let expected = vec![(warning, reason.to_owned())];
        assert_eq!(reasons(Kind::XdpFilter, None, state), expected);
        assert_eq!(reasons(Kind::XdpFilter, Some(state), state), []);
        let pending = status(&[("Ready", "False", "Pending"), ("Reconciling", "True", "Pending")]);
        assert_eq!(reasons(Kind::XdpFilter, Some(state), &pending), [], "it is on its way");
        assert_eq!(reasons(Kind::XdpFilter, Some(&pending), state), expected);
    }
}

#[test]
fn a_rejection_emits_an_event_before_it_is_stalled() {
    let why = "ServiceNotFound";
    let waiting =
        status(&[("Accepted", "False", why), ("Ready", "False", why), ("Reconciling", "True", why)]);
    assert_eq!(reasons(Kind::XdpLoadBalancer, None, &waiting), [(true, why.to_owned())]);
    assert_eq!(reasons(Kind::XdpLoadBalancer, Some(&waiting), &waiting), []);
}

#[test]
fn new_rejection_reason_emits_an_event() {
    let refused = |why: &str| {
        let mut status = status(&[("Ready", "False", "Rejected"), ("Stalled", "True", "Rejected")]);
        status["nodes"] = json!({"failing": [{"node": "edge-1", "reason": why}]});
        status
    };
    let before = refused("ForeignProgram");
    assert_eq!(reasons(Kind::XdpFilter, Some(&before), &before), []);
    let key = key(Kind::XdpFilter);
    let told = EventBuilder::new(&key, "uid").of_change(Some(&before), &refused("InterfaceMissing"));
    assert_eq!((told.len(), told[0].action.as_str()), (1, "InterfaceMissing"));
}

#[test]
fn rollout_emits_an_event_per_wave_and_at_the_end() {
    let at = |phase: &str, wave: &str| json!({"rollout": {"phase": phase, "wave": wave, "total": 9, "message": "m"}});
    let way = [
        at("Advancing", "1/2"),
        at("Holding", "1/2"),
        at("Advancing", "2/2"),
        at("Holding", "2/2"),
        at("Done", "2/2"),
    ];
    let key = key(Kind::XdpFilter);
    let mut told = Vec::new();
    for (position, now) in way.iter().enumerate() {
        let before = position.checked_sub(1).map(|before| &way[before]);
        told.extend(EventBuilder::new(&key, "uid").of_change(before, now));
    }
    let told: Vec<_> = told.iter().map(|one| (one.reason.as_str(), one.action.as_str())).collect();
    assert_eq!(told, [("RollingOut", "wave 1/2"), ("RollingOut", "wave 2/2"), ("RolledOut", "Done")]);
    assert_eq!(reasons(Kind::XdpFilter, None, &way[4]), [], "it rolled out long ago");
}

#[test]
fn unreachable_node_and_foreign_program_emit_one_event_each() {
    let node = |ready: (&str, &str), foreign: Option<u64>| {
        let mut status = status(&[("Ready", ready.0, ready.1)]);
        status["nics"] = json!([{"name": "eth0"}]);
        if let Some(id) = foreign {
            status["nics"][0]["foreignProgram"] = json!({"id": id, "mode": "Native", "name": "other"});
        }
        status
    };
    let there = node(("True", "Connected"), None);
    let foreign = node(("True", "Connected"), Some(7));
    let told = EventBuilder::new(&key(Kind::XdpNode), "uid").of_change(Some(&there), &foreign);
    assert!(
        told[0].note.contains("interface eth0 has a foreign XDP program (id 7, mode Native, other)"),
        "{told:?}"
    );
    assert_eq!(reasons(Kind::XdpNode, Some(&foreign), &foreign), []);
    let silent = node(("Unknown", "Unreachable"), Some(7));
    assert_eq!(reasons(Kind::XdpNode, Some(&foreign), &silent), [(true, "Unreachable".to_owned())]);
    assert_eq!(reasons(Kind::XdpNode, Some(&silent), &foreign), [(false, "Connected".to_owned())]);
}

#[test]
fn drift_event_has_the_location_and_outcome() {
    let drift = DriftOnNode { times: 3, place: "eth0".into(), repaired: true, ..DriftOnNode::default() };
    let node = NodeState { drift: [("program_detached".to_owned(), drift)].into(), ..NodeState::default() };
    let key = key(Kind::XdpNode);
    let told = EventBuilder::new(&key, "uid").of_drift(&node, |_| 2);
    assert_eq!(
        (told[0].reason.as_str(), told[0].action.as_str()),
        ("DriftRepaired", "program_detached eth0")
    );
    assert_eq!(
        told[0].note,
        "another process detached Sluice's program from interface eth0; the node enforces its policies as specified"
    );
    assert_eq!(EventBuilder::new(&key, "uid").of_drift(&node, |_| 3), []);
}

#[test]
fn a_new_cause_with_the_same_reason_gets_its_own_event() {
    let stalled = |reason: &str, generation: i64, rollout: &str| {
        let mut status = status(&[("Ready", "False", reason), ("Stalled", "True", reason)]);
        status["observedGeneration"] = generation.into();
        status["rollout"] = json!({"message": rollout});
        status
    };
    let count = |before: &Value, now: &Value| reasons(Kind::XdpFilter, Some(before), now).len();
    let rolled_back = stalled("RolledBack", 2, "maxRejects failed: 1 of 2 nodes");
    assert_eq!(count(&rolled_back, &stalled("RolledBack", 3, "maxRejects failed: 1 of 2 nodes")), 1);
    assert_eq!(count(&rolled_back, &stalled("RolledBack", 2, "aborted by annotation")), 1);
    let halted = stalled("Halted", 2, "maxRejects failed: 1 of 2 nodes");
    assert_eq!(count(&halted, &stalled("Halted", 2, "maxDropRatio failed: 30.0 %")), 1);
    assert_eq!(count(&halted, &stalled("Halted", 2, "maxRejects failed: 2 of 2 nodes")), 0);
    assert_eq!(count(&stalled("Invalid", 2, ""), &stalled("Invalid", 3, "")), 1);
}

#[test]
fn a_finished_rollout_counts_only_updated_nodes() {
    let at = |phase: &str| json!({"rollout": {"phase": phase, "wave": "2/2", "updated": 8, "total": 9}});
    let events = EventBuilder::new(&key(Kind::XdpFilter), "uid").of_change(Some(&at("Holding")), &at("Done"));
    assert_eq!(events[0].note, "rollout finished: 8 of 9 nodes updated");
}
