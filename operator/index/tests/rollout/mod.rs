//! Tests how a rollout progresses for given node states.

mod fleet;
mod gates;
mod orders;
mod turns;

use std::collections::BTreeSet;

use fleet::{Fleet, rollout};
use sluice_index::Monotonic;
use sluice_index::rollout::{Baseline, Failure, Gate, NodePhase, Phase, Progress};
use sluice_policy::{Gates, Rollout, Share};

fn names(reached: &[String]) -> BTreeSet<&str> {
    reached.iter().map(String::as_str).collect()
}

#[test]
fn wave_advances_when_its_nodes_are_updated_and_the_hold_has_elapsed() {
    let mut fleet = Fleet::new(10, rollout(&[("20%", 30), ("5", 0)]));
    assert_eq!((fleet.updated(), fleet.phase()), (2, Phase::Advancing));
    fleet.step(1_000);
    assert_eq!(fleet.phase(), Phase::Advancing, "nobody has it yet");
    fleet.all_have_it();
    fleet.step(2_000);
    assert_eq!(fleet.phase(), Phase::Holding { since: Monotonic(2_000) });
    fleet.step(31_999);
    assert_eq!(fleet.updated(), 2);
    fleet.step(32_000);
    assert_eq!((fleet.updated(), fleet.phase()), (5, Phase::Advancing));
    fleet.all_have_it();
    fleet.step(32_001);
    assert_eq!((fleet.updated(), fleet.phase()), (10, Phase::Advancing), "no hold, and then all others");
    fleet.all_have_it();
    fleet.step(32_002);
    assert_eq!(fleet.phase(), Phase::Done);
}

#[test]
fn node_is_updated_in_its_predicted_wave() {
    let mut fleet = Fleet::new(10, rollout(&[("20%", 0), ("5", 0)]));
    let node = |index: usize| format!("node-{index}");
    let foretold: Vec<_> = (0..10).map(|index| fleet.wave_of(&node(index))).collect();
    assert_eq!(foretold.iter().filter(|wave| wave.is_none()).count(), 2, "those that were drawn in");
    for wave in 2..=3 {
        fleet.all_have_it();
        fleet.step(1_000 * wave as i64);
        for (index, foretold) in foretold.iter().enumerate() {
            let is_in = fleet.reached().contains(&node(index));
            assert_eq!(
                is_in,
                foretold.is_none_or(|(of, all)| all == 3 && of <= wave),
                "{index}: {foretold:?}"
            );
        }
    }
    assert_eq!(fleet.wave_of("nobody"), None);
}

#[test]
fn backward_clock_step_restarts_the_hold() {
    let mut fleet = Fleet::new(10, rollout(&[("20%", 30)]));
    fleet.all_have_it();
    fleet.step(3_600_000);
    fleet.step(5_000);
    assert_eq!((fleet.phase(), fleet.updated()), (Phase::Holding { since: Monotonic(5_000) }, 2));
    fleet.step(35_000);
    assert_eq!(fleet.updated(), 10);
}

#[test]
fn hold_does_not_end_while_a_node_is_pending() {
    let mut fleet = Fleet::new(10, rollout(&[("20%", 30)]));
    fleet.all_have_it();
    fleet.step(0);
    let first = fleet.reached()[0].clone();
    fleet.says(&first, NodePhase::Pending);
    fleet.step(60_000);
    assert_eq!((fleet.phase(), fleet.updated()), (Phase::Holding { since: Monotonic(0) }, 2));
    assert_eq!(fleet.standing().message, "1 of 2 nodes updated");
    assert_eq!(fleet.standing().until, None, "that was before");
    fleet.all_have_it();
    fleet.step(60_001);
    assert_eq!(fleet.updated(), 10);
}

#[test]
fn canaries_come_first_and_count_toward_the_steps() {
    let mut fleet = Fleet::new(10, rollout(&[("20%", 1), ("50%", 0)]));
    fleet.canaries(&["node-3", "node-7", "node-8"]);
    fleet.begin();
    assert_eq!(names(&fleet.reached()), ["node-3", "node-7", "node-8"].into());
    assert_eq!(fleet.standing().wave, (1, 4));
    fleet.all_have_it();
    fleet.step(0);
    assert_eq!(fleet.phase(), Phase::Holding { since: Monotonic(0) }, "as long as the first step");
    fleet.step(1_000);
    assert_eq!(fleet.updated(), 5, "the first step has no node that the canaries are not");
    assert_eq!(fleet.standing().wave, (3, 4));
}

#[test]
fn share_is_rounded_up_and_new_nodes_do_not_displace_updated_ones() {
    let small = Fleet::new(3, rollout(&[("10%", 60)]));
    assert_eq!(small.updated(), 1);
    let mut fleet = Fleet::new(40, rollout(&[("25%", 60)]));
    let before = fleet.reached();
    assert_eq!(before.len(), 10);
    (40..80).for_each(|index| fleet.join(&format!("node-{index}")));
    let after = fleet.reached();
    assert!(names(&before).is_subset(&names(&after)), "{before:?} {after:?}");
    assert!((11..30).contains(&after.len()), "a part of those that joined: {}", after.len());
}

#[test]
fn node_order_is_deterministic_and_differs_between_policies() {
    let of = |policy: &str| {
        let mut fleet = Fleet::new(100, rollout(&[("10%", 60)]));
        fleet.policy = policy.to_owned();
        fleet.begin();
        fleet.reached()
    };
    assert_eq!(of("one"), of("one"));
    assert_ne!(of("one"), of("another"));
}

#[test]
fn rejected_version_is_rolled_back() {
    let mut fleet = Fleet::new(10, rollout(&[("20%", 30)]));
    let first = fleet.reached()[0].clone();
    fleet.all_have_it();
    fleet.step(1_000);
    fleet.says(&first, NodePhase::Rejected("NoDriver: no".to_owned()));
    fleet.step(2_000);
    let found = format!("1 of 2 nodes rejected it: {first}: NoDriver: no");
    assert_eq!(fleet.phase(), Phase::RolledBack(Some(Failure { gate: Gate::Rejects, found })));
    assert_eq!(fleet.updated(), 0);
    assert!(fleet.standing().message.ends_with("; 0 of 10 nodes have rolled back"));
    fleet.all_have_it();
    fleet.step(100_000);
    assert_eq!(fleet.updated(), 0, "it is not tried again");
    assert!(fleet.standing().message.ends_with("apply a new generation"), "{}", fleet.standing().message);
    assert!(fleet.standing().message.starts_with("maxRejects failed: 1 of 2 nodes rejected it"));
}

#[test]
fn rejections_within_the_limit_do_not_stop_the_rollout() {
    let gates = Gates { max_rejects: 1, ..Gates::default() };
    let mut fleet = Fleet::new(10, Rollout { gates, ..rollout(&[("20%", 0)]) });
    let first = fleet.reached()[0].clone();
    fleet.all_have_it();
    fleet.says(&first, NodePhase::Rejected("no".to_owned()));
    fleet.step(1_000);
    assert_eq!(fleet.updated(), 10);
}

#[test]
fn without_auto_rollback_a_failed_gate_halts_until_it_passes() {
    let mut fleet = Fleet::new(10, Rollout { auto_rollback: false, ..rollout(&[("20%", 30)]) });
    let first = fleet.reached()[0].clone();
    fleet.all_have_it();
    fleet.says(&first, NodePhase::Rejected("no".to_owned()));
    fleet.step(1_000);
    assert_eq!((fleet.phase(), fleet.updated()), (Phase::Halted(Gate::Rejects), 2));
    assert!(fleet.standing().message.contains("1 of 2 nodes rejected it"), "{}", fleet.standing().message);
    // The node becomes pending again because another policy changed its plan.
    fleet.says(&first, NodePhase::Pending);
    fleet.step(1_500);
    assert_eq!(fleet.phase(), Phase::Halted(Gate::Rejects));
    assert!(fleet.standing().message.contains("have not reported since"), "{}", fleet.standing().message);
    fleet.all_have_it();
    fleet.step(2_000);
    assert_eq!(fleet.phase(), Phase::Holding { since: Monotonic(2_000) });
}

#[test]
fn unreachable_node_causes_a_rollback_only_if_it_was_lost_after_the_change() {
    for (last, phase) in [(Some(500), "RolledBack"), (Some(-1), "Advancing"), (None, "Advancing")] {
        let mut fleet = Fleet::new(10, rollout(&[("20%", 0)]));
        let first = fleet.reached()[0].clone();
        fleet.all_have_it();
        fleet.says(&first, NodePhase::Unreachable(last.map(Monotonic)));
        fleet.step(6_000);
        assert!(format!("{:?}", fleet.phase()).starts_with(phase), "{last:?}: {:?}", fleet.phase());
        if last.is_none() {
            assert!(
                fleet
                    .standing()
                    .message
                    .ends_with(&format!("(unreachable: {first}); waiting for unreachable nodes"))
            );
        }
    }
    let one = Rollout { max_unreachable: Share::Count(1), ..rollout(&[("20%", 0)]) };
    let mut fleet = Fleet::new(10, one);
    let first = fleet.reached()[0].clone();
    fleet.all_have_it();
    fleet.says(&first, NodePhase::Unreachable(Some(Monotonic(500))));
    fleet.step(6_000);
    assert_eq!(fleet.updated(), 10, "one may");
}

#[test]
fn wave_with_no_reachable_node_does_not_advance() {
    for (last, phase, cause) in [
        (Some(500), "RolledBack", "became unreachable"),
        (None, "Advancing", "waiting for unreachable nodes"),
    ] {
        let mut fleet = Fleet::new(500, rollout(&[("3", 0)]));
        fleet.all_have_it();
        fleet.reached().iter().for_each(|node| fleet.says(node, NodePhase::Unreachable(last.map(Monotonic))));
        fleet.step(6_000);
        assert!(fleet.updated() <= 3, "although five of all may be silent");
        assert!(format!("{:?}", fleet.phase()).starts_with(phase), "{last:?}: {:?}", fleet.phase());
        assert!(fleet.standing().message.contains(cause), "{}", fleet.standing().message);
    }
}

#[test]
fn rollout_without_nodes_is_done_immediately() {
    let fleet = Fleet::new(0, rollout(&[("20%", 30)]));
    assert_eq!(fleet.phase(), Phase::Done);
}

/// A leader that ran an earlier release may have committed it.
#[test]
fn stored_progress_without_newer_fields_is_read() {
    let baseline = Baseline { drop_ratio_before: Some(12_000), balancer_error_ratio_before: None };
    let now =
        Progress { phase: Phase::Holding { since: Monotonic(7) }, wave: 1, baseline, ..Progress::done() };
    let mut words = serde_json::to_value(&now).expect("plain fields");
    assert_eq!(words["drop_ratio_before"], 12_000, "where it was");
    let fields = words.as_object_mut().expect("an object");
    for later in ["balancer_error_ratio_before", "again"] {
        assert!(fields.remove(later).is_some(), "{later}");
    }
    assert_eq!(serde_json::from_value::<Progress>(words).expect("it knew no more"), now);
}

#[test]
fn a_holding_wave_counts_only_nodes_that_confirmed_the_version() {
    let gates = Gates { max_rejects: 1, ..Gates::default() };
    let mut fleet =
        Fleet::new(10, Rollout { gates, max_unreachable: Share::Count(1), ..rollout(&[("4", 30)]) });
    let wave = fleet.reached();
    fleet.all_have_it();
    fleet.says(&wave[0], NodePhase::Unreachable(None));
    fleet.says(&wave[1], NodePhase::Rejected("TooLarge: no".to_owned()));
    fleet.step(1_000);
    assert_eq!(fleet.phase(), Phase::Holding { since: Monotonic(1_000) });
    let expected = format!("3 of 4 nodes updated (unreachable: {}); holding", wave[0]);
    let with_rejection =
        format!("2 of 4 nodes updated (unreachable: {}) (rejected by: {}); holding", wave[0], wave[1]);
    assert_eq!(fleet.standing().message, with_rejection);
    fleet.all_have_it();
    fleet.says(&wave[0], NodePhase::Unreachable(None));
    assert_eq!(fleet.standing().message, expected);
}

#[test]
fn a_wave_that_loses_its_only_node_takes_another() {
    let mut fleet = Fleet::new(10, rollout(&[("1", 0)]));
    let first = fleet.reached()[0].clone();
    fleet.says(&first, NodePhase::Unreachable(None));
    assert!(fleet.standing().is_blocked);
    fleet.leave(&first);
    fleet.step(1_000);
    assert_eq!((fleet.updated(), fleet.standing().is_blocked), (1, false));
    fleet.all_have_it();
    fleet.step(2_000);
    assert_eq!(fleet.updated(), 9);
}
