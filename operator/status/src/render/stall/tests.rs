//! Tests that no fault leaves a GitOps tool waiting.

use serde::Deserialize;
use sluice_index::rollout::{Phase, RolloutSummary};
use sluice_policy::Share;
use sluice_problem::Problem;

use super::*;
use crate::input::{BalancerInfo, Detail, FilterInfo, PoolInfo, ProtectionInfo, RolloutInfo};
use crate::progress::NodeCounts;

/// Renders a status at each of these seconds, and returns the type of its last condition.
fn history<const N: usize>(steps: [(i64, &Detail, &NodeCounts); N]) -> [String; N] {
    let mut conditions = Vec::new();
    steps.map(|(second, detail, counts)| {
        let input = StatusInput { detail: detail.clone(), ..StatusInput::default() };
        let status =
            crate::object_status(&input, counts, &conditions, Timestamp::from_second(second).unwrap());
        conditions = Vec::deserialize(&status["conditions"]).unwrap();
        conditions.last().unwrap().type_.clone()
    })
}

fn of_two(programmed: u32, unreachable: u32) -> NodeCounts {
    NodeCounts { desired: 2, programmed, unreachable, ..NodeCounts::default() }
}

fn rolling(is_blocked: bool) -> Detail {
    let summary = RolloutSummary {
        phase: Phase::Advancing,
        wave: (1, 2),
        updated: (0, 2),
        message: String::new(),
        until: None,
        is_blocked,
    };
    let rollout = RolloutInfo {
        generation: Some(1),
        summary,
        hash: None,
        command_error: None,
        max_unreachable: Share::Count(0),
    };
    Detail::Filter(FilterInfo { rollout: Some(rollout), ..FilterInfo::default() })
}

#[test]
fn a_fault_of_any_kind_is_stalled_after_a_minute() {
    let failing =
        vec![crate::NodeProblem { node: "a".to_owned(), problem: Problem::new(Reason::SessionDown, "") }];
    let balancer = BalancerInfo { empty_service: Some("web".to_owned()), ..BalancerInfo::default() };
    let pool =
        PoolInfo { problem: Some(Problem::new(Reason::NoNodes, String::new())), ..PoolInfo::default() };
    for (detail, counts) in [
        (Detail::default(), NodeCounts::default()),
        (Detail::default(), of_two(1, 1)),
        (rolling(true), of_two(0, 1)),
        (Detail::Protection(ProtectionInfo::default()), NodeCounts::default()),
        (Detail::BgpPeer(Vec::new()), NodeCounts { failing, ..of_two(1, 0) }),
        (Detail::Balancer(balancer), of_two(2, 0)),
        (Detail::AddressPool(pool), NodeCounts::default()),
    ] {
        let found = history([0, 59, 60, 61].map(|second| (second, &detail, &counts)));
        assert_eq!(found, [RECONCILING, RECONCILING, STALLED, STALLED], "{detail:?}");
    }
}

#[test]
fn the_time_of_a_rollout_does_not_count_towards_the_minute() {
    let (moving, blocked, counts) = (rolling(false), rolling(true), of_two(1, 0));
    let steps = [(0, &moving), (600, &blocked), (659, &blocked), (660, &blocked), (661, &moving)];
    let found = history(steps.map(|(second, detail)| (second, detail, &counts)));
    assert_eq!(found, [RECONCILING, RECONCILING, RECONCILING, STALLED, RECONCILING]);
}
