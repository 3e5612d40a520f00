use sluice_policy::Share;

use super::*;
use crate::input::{BalancerInfo, Detail, FilterInfo, RolloutInfo};
use crate::progress::NodeNote;

#[test]
fn a_rollback_and_a_wave_that_nodes_reject_have_their_own_reasons() {
    use sluice_index::rollout::{Phase, RolloutSummary};
    for (phase, desired, rejected, expected) in [
        (Phase::RolledBack(None), 0, 0, "RolledBack"),
        (Phase::Advancing, 1, 1, "Blocked"),
        (Phase::Advancing, 1, 0, "RollingOut"),
        (Phase::Done, 0, 0, "NoNodes"),
    ] {
        let summary = RolloutSummary {
            phase,
            wave: (1, 2),
            updated: (0, 2),
            message: String::new(),
            until: None,
            is_blocked: false,
        };
        let rollout = Some(RolloutInfo {
            generation: Some(1),
            hash: None,
            summary,
            command_error: None,
            max_unreachable: Share::Count(0),
        });
        let input = StatusInput {
            detail: Detail::Filter(FilterInfo { rollout, ..FilterInfo::default() }),
            ..StatusInput::default()
        };
        assert_eq!(
            readiness(&input, &NodeCounts { desired, rejected, ..NodeCounts::default() }).reason.name(),
            expected
        );
    }
}

#[test]
fn a_balancer_without_healthy_backends_is_programmed_and_not_ready() {
    let unserved = ["[2001:db8::10]:53/UDP", "[2001:db8::10]:80/TCP"].map(str::to_owned).into();
    let input = StatusInput {
        generation: 4,
        detail: Detail::Balancer(BalancerInfo { unserved, ..BalancerInfo::default() }),
        ..StatusInput::default()
    };
    let state = NodeCounts { desired: 1, programmed: 1, ..NodeCounts::default() };
    let conditions = Conditions::new(&[], 4, jiff::Timestamp::UNIX_EPOCH).of_policy(&input, &state);
    let said: Vec<_> = conditions.iter().map(|one| (&*one.type_, &*one.status, &*one.reason)).collect();
    assert_eq!(said[1..3], [("Programmed", "True", "Programmed"), ("Ready", "False", "NoHealthyBackends")]);
    assert_eq!(conditions[1].message, "1 of 1 nodes enforce generation 4");
    assert!(conditions[2].message.contains("serves [2001:db8::10]:53/UDP and 1 more"), "{conditions:?}");
}

#[test]
fn a_service_stays_ready_while_some_nodes_serve_it() {
    let detail = Detail::Balancer(BalancerInfo { is_service: true, ..BalancerInfo::default() });
    for programmed in 0..3 {
        let state =
            NodeCounts { desired: 3, programmed, unreachable: 3 - programmed, ..NodeCounts::default() };
        assert_eq!(
            readiness(&StatusInput { detail: detail.clone(), ..StatusInput::default() }, &state).is_ready,
            programmed > 0
        );
    }
}

#[test]
fn a_balancer_with_merged_packets_is_ready_and_says_so() {
    let input = StatusInput { detail: Detail::Balancer(BalancerInfo::default()), ..StatusInput::default() };
    let note = NodeNote { node: "edge-1".to_owned(), detail: "uploads stall".to_owned(), others: 0 };
    let notes = [(Reason::PacketsMerged, note)].into();
    let state = NodeCounts { desired: 1, programmed: 1, notes, ..NodeCounts::default() };
    let Readiness { is_ready, message, .. } = readiness(&input, &state);
    assert!(is_ready && message.ends_with("; PacketsMerged: edge-1: uploads stall"), "{message}");
}

#[test]
fn a_service_without_ready_endpoints_is_named() {
    let info = BalancerInfo { empty_service: Some("shop".to_owned()), ..BalancerInfo::default() };
    let input = StatusInput { detail: Detail::Balancer(info), ..StatusInput::default() };
    let Readiness { is_ready, reason: why, message } =
        readiness(&input, &NodeCounts { desired: 1, programmed: 1, ..NodeCounts::default() });
    assert_eq!((is_ready, why), (false, Reason::NoHealthyBackends));
    assert!(message.starts_with("Service shop has no ready endpoints: "), "{message}");
}

#[test]
fn expired_filter_is_ready_once_no_node_has_it() {
    let input = StatusInput {
        generation: 4,
        detail: Detail::Filter(FilterInfo { expired_at: Some(1_000), ..FilterInfo::default() }),
        ..StatusInput::default()
    };
    let said = |expired_but_active, expired_but_unreachable| {
        let state = NodeCounts { expired_but_active, expired_but_unreachable, ..NodeCounts::default() };
        let conditions = Conditions::new(&[], 4, jiff::Timestamp::UNIX_EPOCH).of_policy(&input, &state);
        let said = |one: &Condition| format!("{} {} {}", one.type_, one.status, one.reason);
        assert!(conditions[2].message.contains("1970-01-01T00:00:01Z"), "{}", conditions[2].message);
        conditions.iter().map(said).collect::<Vec<_>>()
    };
    assert_eq!(said(0, 0), ["Accepted True Accepted", "Programmed False Expired", "Ready True Expired"]);
    let ending = ["Programmed False Pending", "Ready False Pending", "Reconciling True Pending"];
    assert_eq!(said(2, 1)[1..], ending);
    assert_eq!(
        said(0, 1)[1..],
        ["Programmed False Unreachable", "Ready False Unreachable", "Reconciling True Unreachable"]
    );
}

#[test]
fn rules_shadowed_by_the_failsafe_are_named() {
    let warning = |rule: &str, reason| sluice_lint::Warning {
        rule: Some(rule.to_owned()),
        reason,
        message: String::new(),
    };
    let warnings = vec![warning("ssh", Reason::ShadowedByFailsafe), warning("web", Reason::Shadowed)];
    let input = StatusInput {
        generation: 4,
        detail: Detail::Filter(FilterInfo { warnings, ..FilterInfo::default() }),
        ..StatusInput::default()
    };
    let conditions = Conditions::new(&[], 4, jiff::Timestamp::UNIX_EPOCH);
    let accepted = &conditions.of_policy(&input, &NodeCounts::default())[0];
    assert_eq!((&*accepted.status, &*accepted.reason), ("True", "ShadowedByFailsafe"));
    assert!(accepted.message.contains("before ssh: see"), "{}", accepted.message);
}

#[test]
fn rejection_names_the_generation_that_stays_active() {
    let said = |active_generation| {
        let rejection = Some(Problem::new(Reason::AddressInUse, "203.0.113.7: belongs to…"));
        let input = StatusInput { generation: 4, rejection, active_generation, ..StatusInput::default() };
        let made = Conditions::new(&[], 4, jiff::Timestamp::UNIX_EPOCH);
        let conditions = made.of_policy(&input, &NodeCounts::default());
        assert_eq!((&*conditions[0].status, &*conditions[0].reason), ("False", "AddressInUse"));
        assert_eq!(conditions[0].observed_generation, Some(4));
        [0, 1].map(|index: usize| conditions[index].message.clone())
    };
    let stays = "generation 3 stays active";
    assert_eq!(said(Some(3)), [format!("203.0.113.7: belongs to…; {stays}"), stays.to_owned()]);
    assert!(said(Some(0))[1].contains("the filter that it replaces"));
    assert!(said(None)[1].contains("no node runs this load balancer"));
}

#[test]
fn rejection_without_an_earlier_version_reports_none_active() {
    let said = |why: Reason, hash| {
        let rejection = Some(Problem::new(why, String::new()));
        let input = StatusInput { generation: 1, hash, rejection, ..StatusInput::default() };
        let made = Conditions::new(&[], 1, jiff::Timestamp::UNIX_EPOCH);
        made.of_policy(&input, &NodeCounts::default())[1].message.clone()
    };
    let compiled = Some(sluice_plan::Hash::default());
    assert_eq!(said(Reason::UnknownSet, compiled), "no generation is active");
    assert_eq!(said(Reason::Invalid, None), "no generation is active");
    assert!(
        said(Reason::Invalid, compiled).ends_with("nodes keep their current configuration"),
        "too much for some"
    );
}

#[test]
fn a_generation_waits_a_minute_for_its_set_before_it_is_stalled() {
    let mut conditions = Vec::new();
    for (second, generation, expected) in [
        (0, 1, "Reconciling"),
        (59, 1, "Reconciling"),
        (60, 1, "Stalled"),
        (61, 1, "Stalled"),
        (62, 2, "Reconciling"),
    ] {
        let input = StatusInput {
            rejection: Some(Problem::new(Reason::UnknownSet, String::new())),
            ..StatusInput::default()
        };
        let now = jiff::Timestamp::from_second(second).expect("a time");
        conditions = Conditions::new(&conditions, generation, now).of_policy(&input, &NodeCounts::default());
        assert_eq!(conditions[3].type_, expected, "{second}");
    }
}

#[test]
fn transition_time_changes_only_with_the_status() {
    let first = jiff::Timestamp::from_second(100).expect("a time");
    let later = jiff::Timestamp::from_second(200).expect("a time");
    let input = StatusInput { generation: 1, ..StatusInput::default() };
    let ready = NodeCounts { desired: 1, programmed: 1, ..NodeCounts::default() };
    let before = Conditions::new(&[], 1, first).of_policy(&input, &ready);
    let after = Conditions::new(&before, 1, later).of_policy(&input, &ready);
    assert_eq!(before, after);
    let broken = NodeCounts { desired: 1, rejected: 1, ..NodeCounts::default() };
    let changed = Conditions::new(&after, 1, later).of_policy(&input, &broken);
    let of =
        |list: &[Condition], kind: &str| list.iter().find(|one| one.type_ == kind).expect("there").clone();
    assert_eq!(of(&changed, "Ready").last_transition_time, to_api_time(later));
    assert_eq!(of(&changed, "Accepted").last_transition_time, to_api_time(first));
}
