//! Tests the commands pause, resume, promote and abort.

use std::assert_matches;

use sluice_index::Monotonic;
use sluice_index::rollout::{NodePhase, Phase, RolloutCommand, TargetedCommand};

use super::fleet::{Fleet, rollout};

#[test]
fn pause_lasts_until_resumed_and_gates_still_apply() {
    let mut fleet = Fleet::new(10, rollout(&[("20%", 30)]));
    fleet.all_have_it();
    fleet.order = Some(RolloutCommand::Pause);
    fleet.step(1_000);
    fleet.step(100_000);
    assert_eq!((fleet.phase(), fleet.updated()), (Phase::Paused, 2));
    fleet.order = Some(RolloutCommand::Resume);
    fleet.step(101_000);
    assert_eq!(fleet.phase(), Phase::Holding { since: Monotonic(101_000) }, "the hold restarts");
    fleet.order = Some(RolloutCommand::Pause);
    fleet.step(102_000);
    assert_eq!(fleet.phase(), Phase::Paused, "as often as somebody likes");
    let first = fleet.reached()[0].clone();
    fleet.says(&first, NodePhase::Rejected("no".to_owned()));
    fleet.step(103_000);
    assert_matches!(fleet.phase(), Phase::RolledBack(Some(_)));
}

#[test]
fn only_promote_restores_a_rolled_back_version() {
    let mut fleet = Fleet::new(10, rollout(&[("20%", 30)]));
    fleet.order = Some(RolloutCommand::Abort);
    fleet.step(1_000);
    assert_eq!((fleet.phase(), fleet.updated()), (Phase::RolledBack(None), 0));
    for order in [None, Some(RolloutCommand::Resume), Some(RolloutCommand::Pause)] {
        fleet.order = order;
        fleet.step(2_000);
        assert_eq!(fleet.phase(), Phase::RolledBack(None), "{order:?}");
    }
    fleet.order = Some(RolloutCommand::Promote);
    fleet.step(3_000);
    assert_eq!((fleet.phase(), fleet.updated()), (Phase::Advancing, 10));
    let first = fleet.reached()[0].clone();
    fleet.all_have_it();
    fleet.says(&first, NodePhase::Rejected("no".to_owned()));
    fleet.step(4_000);
    assert_eq!(fleet.phase(), Phase::Done, "gates do not count for what somebody wants everywhere");
    fleet.order = Some(RolloutCommand::Abort);
    fleet.step(5_000);
    assert_eq!((fleet.phase(), fleet.updated()), (Phase::RolledBack(None), 0), "also what is everywhere");
}

#[test]
fn command_names_its_generation() {
    let order: TargetedCommand = "abort@12".parse().expect("an order");
    assert_eq!(order, TargetedCommand { command: RolloutCommand::Abort, version: "12".to_owned() });
    assert_eq!(order.to_string(), "abort@12");
    for wrong in
        ["", "abort", "abort@", "stop@3", "pause@x", "Pause@3", "pause@3f2a9c01b7d", "pause@3f2a9c01b7dé"]
    {
        let said = wrong.parse::<TargetedCommand>().expect_err(wrong);
        assert!(said.contains("as pause@3"), "{said}");
    }
}
