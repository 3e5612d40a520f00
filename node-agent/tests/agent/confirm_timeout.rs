//! Tests of commit-confirm: a plan is rolled back unless the agent stays in contact with the operator.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use sluice_distribute::AgentEventKind;
use sluice_plan::{FailsafeEntry, Hash, NodePlan};
use sluice_proto::v1::VerdictStage;
use tokio::time::sleep;

use crate::network::{CONTROL, Network, WAN, eventually};
use crate::operator::Operator;
use crate::plans::{drops_ping, drops_set};
use crate::sets::{SET, contents};
use crate::{Node, hello};

/// Returns a plan that needs confirmation. It drops pings on `wan`, which does not carry the operator's traffic.
pub fn plan_with_confirm_timeout(confirm_ms: u32) -> NodePlan {
    NodePlan { confirm_ms, ..drops_ping(1, "wan") }
}

pub fn wait_for_wan_ping(network: &Network, expected: bool) {
    eventually(if expected { "pings to pass" } else { "pings to be dropped" }, || {
        network.answers_ping(WAN) == expected
    });
}

/// Waits until the agent reports the previous plan as programmed and the newest plan as rolled back.
pub async fn wait_for_rollback(operator: &mut Operator, previous: Hash, newest: Hash) {
    let report = operator.wait_for(|kind| match kind {
        AgentEventKind::Verdicts(verdicts) => match &verdicts.resources[..] {
            // Skip repeated reports about an earlier plan.
            [enforced, rolled_back] if rolled_back.hash == newest.0 => {
                Some((enforced.clone(), rolled_back.clone()))
            }
            _ => None,
        },
        _ => None,
    });
    let (enforced, rolled_back) = report.await;
    assert_eq!((enforced.stage(), &enforced.hash[..]), (VerdictStage::Programmed, &previous.0[..]));
    assert_eq!((rolled_back.stage(), &rolled_back.reason[..]), (VerdictStage::RolledBack, "NotConfirmed"));
}

#[test]
fn plan_that_disconnects_the_operator_is_rolled_back_and_not_retried() {
    let Some(network) = Network::new("undo") else { return };
    let node = Node::new(&network);
    network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let agent = node.start();
        let previous = operator.plan(1, &drops_ping(1, "nothere0"));
        assert_eq!(operator.verdict(1).await.stage(), VerdictStage::Programmed);
        let newest = operator.plan(2, &plan_with_confirm_timeout(8_000));
        assert_eq!(operator.verdict(2).await.stage(), VerdictStage::Programmed);
        network.unplug("eth0");
        assert!(!network.answers_ping(WAN), "the plan is enforced while it awaits confirmation");
        wait_for_wan_ping(&network, true);
        network.plug("eth0", CONTROL);
        wait_for_rollback(&mut operator, previous, newest).await;

        // The operator still offers the plan. The agent keeps rejecting it, even after a restart.
        assert!(agent.end(Signal::SIGKILL).code().is_none());
        let _agent = node.start();
        wait_for_rollback(&mut operator, previous, newest).await;
        assert!(network.answers_ping(WAN));
        // The agent also rejects another plan with the same policies, such as one that follows a change of backend health.
        let mut same_policies = plan_with_confirm_timeout(8_000);
        same_policies.balancers.balancer_nodes.push([192, 0, 2, 1].into());
        let other = operator.plan(3, &same_policies);
        wait_for_rollback(&mut operator, previous, other).await;
        assert!(network.answers_ping(WAN));
        // The user adds the missing failsafe port, so the agent accepts the plan.
        same_policies.failsafe.ports.push(FailsafeEntry::open(8472, 17));
        let next = operator.plan(4, &same_policies);
        let verdict = operator.verdict(4).await;
        assert_eq!((verdict.stage(), &verdict.hash[..]), (VerdictStage::Programmed, &next.0[..]));
        assert!(!network.answers_ping(WAN));
        operator.stop().await;
    });
}

#[test]
fn plan_is_confirmed_if_the_operator_stays_reachable() {
    let Some(network) = Network::new("stays") else { return };
    let node = Node::new(&network);
    network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let _agent = node.start();
        operator.plan(1, &drops_ping(1, "nothere0"));
        assert_eq!(operator.verdict(1).await.stage(), VerdictStage::Programmed);
        operator.plan(2, &plan_with_confirm_timeout(7_000));
        assert!(operator.verdict(2).await.on_trial);
        let past_timeout = sleep(Duration::from_secs(9));
        while operator.verdict(2).await.on_trial {}
        operator.stop().await;
        past_timeout.await;
        assert!(!network.answers_ping(WAN));
    });
}

/// A replica on the same node keeps responding until it notices that the plan has cut it off from the other replicas.
#[test]
fn plan_is_rolled_back_if_the_operator_is_reachable_only_briefly() {
    let Some(network) = Network::new("moment") else { return };
    let node = Node::new(&network);
    network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let _agent = node.start();
        operator.plan(1, &drops_ping(1, "nothere0"));
        assert_eq!(operator.verdict(1).await.stage(), VerdictStage::Programmed);
        let brief_contact = sleep(Duration::from_millis(2_200));
        operator.plan(2, &plan_with_confirm_timeout(7_000));
        assert_eq!(operator.verdict(2).await.stage(), VerdictStage::Programmed);
        brief_contact.await;
        operator.stop().await;
        wait_for_wan_ping(&network, true);
    });
}

#[test]
fn plan_is_confirmed_while_its_address_set_keeps_changing() {
    let Some(network) = Network::new("busy") else { return };
    let node = Node::new(&network);
    network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let _agent = node.start();
        operator.wait_for(hello).await;
        let plan = NodePlan { confirm_ms: 7_000, ..drops_set("wan", SET) };
        // Each version of the set differs from the last one, and contains the hub's address on `wan`.
        let set = |index: u64| contents(&["10.94.0.1/32", format!("192.0.2.{}/32", index % 256).as_str()]);
        operator.plan_with_set(1, &plan, SET, &set(1));
        let first = operator.verdict(1).await;
        assert_eq!(first.stage(), VerdictStage::Programmed);
        assert!(first.on_trial, "a new plan awaits confirmation");

        // Update the set without a pause until the confirm timeout has passed.
        let start_time = Instant::now();
        let mut confirmed = false;
        for index in (2..).take_while(|_| start_time.elapsed() < Duration::from_secs(9)) {
            operator.plan_with_set(index, &plan, SET, &set(index));
            let verdict = operator.verdict(index).await;
            assert_eq!(verdict.stage(), VerdictStage::Programmed, "update {index}: {}", verdict.reason);
            assert!(!(confirmed && verdict.on_trial), "update {index} made the plan unconfirmed again");
            confirmed = !verdict.on_trial;
        }
        assert!(confirmed, "the agent did not confirm the plan while its set was changing");
        assert!(!node.log().contains("rolling back to the previous plan"), "the agent rolled the plan back");
        assert!(!network.answers_ping(WAN), "the confirmed plan is enforced");
        operator.stop().await;
    });
}

#[test]
fn plan_is_confirmed_while_its_balancer_nodes_keep_changing() {
    let Some(network) = Network::new("churn") else { return };
    let node = Node::new(&network);
    network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let _agent = node.start();
        for index in 1..=20 {
            let mut plan = plan_with_confirm_timeout(10_000);
            plan.balancers.balancer_nodes.push([192, 0, 2, index].into());
            operator.plan(index.into(), &plan);
            let confirmed = async { while operator.verdict(index.into()).await.on_trial {} };
            if tokio::time::timeout(Duration::from_secs(2), confirmed).await.is_ok() {
                return drop(operator.stop().await);
            }
        }
        panic!("the plan is still unconfirmed after 20 updates");
    });
}

mod slow {
    use super::*;

    #[test]
    fn timeout_survives_restart_and_plan_is_reapplied_if_rollback_does_not_help() {
        let Some(network) = Network::new("again") else { return };
        let node = Node::new(&network);
        network.in_hub(async {
            let mut operator = Operator::start(node.dir.path()).await;
            let agent = node.start();
            operator.plan(1, &drops_ping(1, "nothere0"));
            assert_eq!(operator.verdict(1).await.stage(), VerdictStage::Programmed);
            operator.plan(2, &plan_with_confirm_timeout(5_000));
            assert_eq!(operator.verdict(2).await.stage(), VerdictStage::Programmed);
            assert!(agent.end(Signal::SIGKILL).code().is_none());
            operator.stop().await;
        });
        let _agent = node.start();
        assert!(!network.answers_ping(WAN), "the plan is enforced while it awaits confirmation");
        wait_for_wan_ping(&network, true);
        wait_for_wan_ping(&network, false);
        assert!(node.log().contains("applying the plan again"), "{}", node.log());
    }

    #[test]
    fn timeout_survives_restart_after_the_first_plan_was_rolled_back() {
        let Some(network) = Network::new("first") else { return };
        let node = Node::new(&network);
        network.in_hub(async {
            let mut operator = Operator::start(node.dir.path()).await;
            let agent = node.start();
            let first = operator.plan(1, &plan_with_confirm_timeout(8_000));
            assert_eq!(operator.verdict(1).await.stage(), VerdictStage::Programmed);
            network.unplug("eth0");
            wait_for_wan_ping(&network, true);
            network.plug("eth0", CONTROL);
            wait_for_rollback(&mut operator, NodePlan::default().hash(), first).await;
            operator.plan(2, &NodePlan { confirm_ms: 5_000, ..drops_ping(2, "wan") });
            assert_eq!(operator.verdict(2).await.stage(), VerdictStage::Programmed);
            assert!(agent.end(Signal::SIGKILL).code().is_none());
            operator.stop().await;
        });
        let _agent = node.start();
        wait_for_wan_ping(&network, true);
    }
}
