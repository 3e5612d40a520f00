//! Tests versions that nodes reject together with other changes.

use std::assert_matches;

use sluice_index::Monotonic;
use sluice_index::rollout::{Gate, NodePhase, Phase};

use super::fleet::{Fleet, rollout};

#[test]
fn jointly_rejected_version_is_retried_alone_once() {
    let mut fleet = Fleet::new(10, rollout(&[("20%", 0), ("50%", 30)]));
    fleet.all_have_it();
    fleet.step(1_000);
    assert_eq!(fleet.updated(), 5);
    let refuses = |fleet: &mut Fleet, now| {
        let one = fleet.reached()[0].clone();
        fleet.all_have_it();
        fleet.says(&one, NodePhase::RejectedWithOthers("no".to_owned()));
        fleet.step(now);
    };
    fleet.awaits_other_rollout = true;
    refuses(&mut fleet, 2_000);
    fleet.step(2_001);
    assert_eq!((fleet.phase(), fleet.updated()), (Phase::Advancing, 0));
    let says = |fleet: &Fleet, words: &str| {
        let said = fleet.standing().message;
        assert!(said.ends_with(words), "{said}");
    };
    says(&fleet, "it is retried after the nodes report on those");
    assert_eq!((0..10).filter_map(|index| fleet.wave_of(&format!("node-{index}"))).min(), Some((1, 3)));
    fleet.awaits_other_rollout = false;
    fleet.step(3_000);
    assert_eq!(fleet.updated(), 2, "with its first wave");
    fleet.all_have_it();
    fleet.awaits_other_rollout = true;
    fleet.step(3_100);
    assert_eq!(fleet.updated(), 2, "it waits before each wave");
    says(&fleet, "the next wave waits for nodes to report on other changes");
    fleet.awaits_other_rollout = false;
    fleet.step(3_200);
    assert_eq!(fleet.updated(), 5);
    refuses(&mut fleet, 4_000);
    assert_matches!(fleet.phase(), Phase::RolledBack(Some(_)), "{:?}", fleet.phase());
}

#[test]
fn version_that_also_fails_another_gate_is_not_retried() {
    let mut fleet = Fleet::new(10, rollout(&[("20%", 0)]));
    let [one, other] = [0, 1].map(|at| fleet.reached()[at].clone());
    fleet.says(&one, NodePhase::RejectedWithOthers("no".to_owned()));
    fleet.says(&other, NodePhase::Unreachable(Some(Monotonic(500))));
    fleet.step(6_000);
    let Phase::RolledBack(Some(failure)) = fleet.phase() else { panic!("{:?}", fleet.phase()) };
    assert_eq!(failure.gate, Gate::Heartbeats, "{}", failure.found);
}

/// Changing the steps does not create a new version.
#[test]
fn editing_the_steps_does_not_grant_another_retry() {
    let refused = |fleet: &mut Fleet, now| {
        let one = fleet.reached()[0].clone();
        fleet.says(&one, NodePhase::RejectedWithOthers("no".to_owned()));
        fleet.step(now);
    };
    let mut fleet = Fleet::new(10, rollout(&[("1", 0)]));
    fleet.awaits_other_rollout = true;
    refused(&mut fleet, 1_000);
    fleet.resume(rollout(&[("2", 0)]), 2_000);
    assert_eq!(fleet.updated(), 0, "nor is it its turn");
    fleet.awaits_other_rollout = false;
    fleet.step(3_000);
    assert_eq!(fleet.updated(), 2);
    fleet.resume(rollout(&[("5", 0)]), 4_000);
    assert_eq!(fleet.updated(), 5);
    refused(&mut fleet, 5_000);
    assert_matches!(fleet.phase(), Phase::RolledBack(Some(_)), "{:?}", fleet.phase());
}
