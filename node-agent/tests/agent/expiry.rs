//! Tests that filters expire on time without an operator.

use std::thread::sleep;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use nix::sys::signal::Signal;
use sluice_compile::{ClassInput, compile};
use sluice_plan::{Hash, NodePlan, fleet_hash};
use sluice_proto::v1::VerdictStage;
use sluice_proto::{PLAN, successor_key};

use crate::network::{CONTROL, Network, WAN, eventually};
use crate::operator::Operator;
use crate::plans::drops_ping;
use crate::{Node, hello};

/// Returns the plan that remains after all filters have expired.
fn empty_plan() -> NodePlan {
    compile(&ClassInput::default()).expect("the plan compiles")
}

/// Returns a plan that drops pings on `wan`, which does not carry the operator's traffic.
fn drop_plan() -> NodePlan {
    drops_ping(1, "wan")
}

/// Returns the Unix time in milliseconds that lies `seconds` in the future.
fn in_seconds(seconds: u64) -> i64 {
    let at = SystemTime::now() + Duration::from_secs(seconds);
    i64::try_from(at.duration_since(UNIX_EPOCH).expect("the clock is past 1970").as_millis())
        .expect("the timestamp fits in an i64")
}

fn has_passed(expiry: i64) -> bool {
    in_seconds(0) >= expiry
}

fn wait_until(expiry: i64) {
    sleep(Duration::from_millis((expiry - in_seconds(0)).max(0).unsigned_abs()));
}

fn count_in_log(node: &Node<'_>, message: &str) -> usize {
    node.log().matches(message).count()
}

#[test]
fn filter_expires_without_an_operator_and_the_next_plan_needs_no_apply() {
    let Some(network) = Network::new("turn") else { return };
    let node = Node::new(&network);
    let expiry = network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let _agent = node.start();
        let first = operator.wait_for(hello).await;
        assert_eq!(first.capabilities.expect("the Hello has capabilities").successors, 4);
        let expiry = in_seconds(4);
        operator.plan_with_successors(
            1,
            &drop_plan(),
            &[(expiry, empty_plan()), (in_seconds(900), drop_plan())],
        );
        let verdicts = operator.verdicts(1).await;
        let stages: Vec<_> = verdicts.iter().map(sluice_proto::v1::ResourceVerdict::stage).collect();
        assert_eq!(stages, [VerdictStage::Programmed, VerdictStage::Accepted, VerdictStage::Accepted]);
        assert!(!network.answers_ping(WAN) && !has_passed(expiry));
        let stopped = operator.stop().await;
        eventually("the filter to expire", || network.answers_ping(WAN));
        assert!(
            has_passed(expiry) && !has_passed(expiry + 1_500),
            "the filter expires within 1.5 s after its expiry time"
        );
        assert_eq!(count_in_log(&node, "plan applied"), 2);

        // The operator's next plan equals the active one, so only the epoch changes.
        let mut operator = stopped.start().await;
        operator.plan(2, &empty_plan());
        let verdict = operator.verdict(2).await;
        assert_eq!(
            (verdict.stage(), &verdict.hash[..]),
            (VerdictStage::Programmed, &empty_plan().hash().0[..])
        );
        assert_eq!(count_in_log(&node, "plan applied"), 2, "{}", node.log());
        operator.stop().await;
        expiry
    });
    // After a restart, the agent restores the operator's latest plan from disk.
    let _agent = node.start();
    eventually("the agent to restore its plan", || count_in_log(&node, "restored the stored plan") == 1);
    assert!(network.answers_ping(WAN) && has_passed(expiry));
}

#[test]
fn filter_expires_after_a_restart_even_if_the_agent_missed_the_expiry_time() {
    let Some(network) = Network::new("again2") else { return };
    let node = Node::new(&network);
    let (stopped, first, second) = network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let agent = node.start();
        let (first, second) = (in_seconds(6), in_seconds(9));
        operator.plan_with_successors(
            1,
            &drop_plan(),
            &[(first, drops_ping(2, "wan")), (second, empty_plan())],
        );
        assert_eq!(operator.verdict(1).await.stage(), VerdictStage::Programmed);
        assert!(agent.end(Signal::SIGKILL).code().is_none());
        (operator.stop().await, first, second)
    });
    let agent = node.start();
    eventually("the first expiry", || count_in_log(&node, "plan applied") == 2);
    assert!(
        has_passed(first) && !has_passed(second) && !network.answers_ping(WAN),
        "only the first of the two filters has expired"
    );
    assert!(agent.end(Signal::SIGKILL).code().is_none());
    wait_until(second);
    assert!(!network.answers_ping(WAN), "the filter cannot expire while no agent runs");
    let agent = node.start();
    eventually("the second expiry", || network.answers_ping(WAN));
    assert_eq!(count_in_log(&node, "ignoring the stored plan"), 0, "{}", node.log());

    // The operator returns with its state from before both expiries. The agent needs no new plan.
    drop(agent);
    network.in_hub(async {
        let mut operator = stopped.start().await;
        operator.plan_with_successors(
            1,
            &drop_plan(),
            &[(first, drops_ping(2, "wan")), (second, empty_plan())],
        );
        let _agent = node.start();
        let second_hello = operator.wait_for(hello).await;
        assert_eq!(
            Hash::from_slice(&second_hello.fleet_hash),
            Some(fleet_hash([(PLAN, empty_plan().hash())]))
        );
        let verdict = operator.verdict(1).await;
        assert_eq!(
            (verdict.stage(), &verdict.hash[..]),
            (VerdictStage::Programmed, &empty_plan().hash().0[..])
        );
        assert_eq!(count_in_log(&node, "plan applied"), 2, "{}", node.log());
        operator.stop().await;
    });
}

#[test]
fn operator_can_activate_a_successor_before_its_local_expiry_time() {
    let Some(network) = Network::new("word") else { return };
    let node = Node::new(&network);
    network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let _agent = node.start();
        // Simulate a node whose clock is behind the operator's.
        let expiry = in_seconds(3600);
        operator.plan_with_successors(1, &drop_plan(), &[(expiry, empty_plan())]);
        assert_eq!(operator.verdict(1).await.stage(), VerdictStage::Programmed);
        operator.plan(2, &empty_plan());
        let verdicts = operator.verdicts(2).await;
        assert_eq!(verdicts.len(), 1, "{} is no longer a successor", successor_key(expiry));
        assert_eq!(verdicts[0].stage(), VerdictStage::Programmed);
        assert_eq!(verdicts[0].hash, empty_plan().hash().0);
        assert!(network.answers_ping(WAN));
        operator.stop().await;
    });
}

mod slow {
    use super::*;

    #[test]
    fn rollback_does_not_restore_an_expired_filter() {
        let Some(network) = Network::new("former") else { return };
        let node = Node::new(&network);
        network.in_hub(async {
            let mut operator = Operator::start(node.dir.path()).await;
            let agent = node.start();
            let expiry = in_seconds(5);
            operator.plan_with_successors(1, &drop_plan(), &[(expiry, empty_plan())]);
            assert_eq!(operator.verdict(1).await.stage(), VerdictStage::Programmed);
            let newer = |generation| NodePlan { confirm_ms: 7_000, ..drops_ping(generation, "wan") };
            operator.plan_with_successors(
                2,
                &newer(2),
                &[(expiry, NodePlan { confirm_ms: 0, ..drops_ping(3, "wan") })],
            );
            assert_eq!(operator.verdict(2).await.stage(), VerdictStage::Programmed);
            network.unplug("eth0");
            assert!(agent.end(Signal::SIGKILL).code().is_none());
            let _agent = node.start();
            eventually("the expiry in the unconfirmed plan", || {
                count_in_log(&node, "switching to the next plan") == 1
            });
            assert!(
                !network.answers_ping(WAN) && has_passed(expiry),
                "the unconfirmed plan's successor is enforced"
            );
            eventually("the rollback to the previous plan without its expired filter", || {
                network.answers_ping(WAN)
            });
            assert_eq!(count_in_log(&node, "rolling back to the previous plan"), 1, "{}", node.log());
            network.plug("eth0", CONTROL);
            let report = operator.wait_for(|kind| match kind {
                sluice_distribute::AgentEventKind::Verdicts(verdicts) if verdicts.resources.len() > 2 => {
                    Some(verdicts.resources)
                }
                _ => None,
            });
            let results: Vec<_> =
                report.await.iter().map(|verdict| (verdict.stage(), verdict.hash.clone())).collect();
            assert_eq!(results[0], (VerdictStage::Programmed, empty_plan().hash().0.to_vec()));
            assert_eq!(results[1], (VerdictStage::RolledBack, newer(2).hash().0.to_vec()));
            operator.stop().await;
        });
    }
}
