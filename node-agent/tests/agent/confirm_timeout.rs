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

/// Drops pings on the other interface than the operator's.
pub fn on_trial(confirm_ms: u32) -> NodePlan {
    NodePlan { confirm_ms, ..drops_ping(1, "wan") }
}

pub fn wait_answers(network: &Network, wanted: bool) {
    eventually(if wanted { "an answer" } else { "no answer" }, || network.answers(WAN) == wanted);
}

/// Waits to hear that the plan before is in force and proven, and that the newest was taken back.
pub async fn hears_of_taken_back(operator: &mut Operator, before: Hash, newest: Hash) {
    let said = operator.hears(|kind| match kind {
        AgentEventKind::Verdicts(verdicts) => match &verdicts.resources[..] {
            // What was said of the plan before may be said twice.
            [enforced, undone] if undone.hash == newest.0 => Some((enforced.clone(), undone.clone())),
            _ => None,
        },
        _ => None,
    });
    let (enforced, undone) = said.await;
    assert_eq!((enforced.stage(), &enforced.hash[..]), (VerdictStage::Programmed, &before.0[..]));
    assert_eq!((undone.stage(), &undone.reason[..]), (VerdictStage::RolledBack, "NotConfirmed"));
}

#[test]
fn a_plan_that_costs_the_operator_is_undone_and_not_tried_again() {
    let Some(network) = Network::new("undo") else { return };
    let node = Node::new(&network);
    network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let agent = node.start();
        let before = operator.plan(1, &drops_ping(1, "nothere0"));
        assert_eq!(operator.verdict(1).await.stage(), VerdictStage::Programmed);
        let newest = operator.plan(2, &on_trial(8_000));
        assert_eq!(operator.verdict(2).await.stage(), VerdictStage::Programmed);
        network.unplug("eth0");
        assert!(!network.answers(WAN), "on trial it is in force");
        wait_answers(&network, true);
        network.plug("eth0", CONTROL);
        hears_of_taken_back(&mut operator, before, newest).await;

        // The operator goes on wanting it, and the agent on refusing, whatever happens to it.
        assert!(agent.end(Signal::SIGKILL).code().is_none());
        let _agent = node.start();
        hears_of_taken_back(&mut operator, before, newest).await;
        assert!(network.answers(WAN));
        // Nor do its policies come back with what else has changed meanwhile: the health of a backend, say.
        let mut same = on_trial(8_000);
        same.balancers.balancer_nodes.push([192, 0, 2, 1].into());
        let other = operator.plan(3, &same);
        hears_of_taken_back(&mut operator, before, other).await;
        assert!(network.answers(WAN));
        // Somebody lets in what it was missing.
        same.failsafe.ports.push(FailsafeEntry::open(8472, 17));
        let next = operator.plan(4, &same);
        let verdict = operator.verdict(4).await;
        assert_eq!((verdict.stage(), &verdict.hash[..]), (VerdictStage::Programmed, &next.0[..]));
        assert!(!network.answers(WAN));
        operator.stop().await;
    });
}

#[test]
fn a_trial_outlives_the_agent_and_what_was_not_the_cause_comes_again() {
    let Some(network) = Network::new("again") else { return };
    let node = Node::new(&network);
    network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let agent = node.start();
        operator.plan(1, &drops_ping(1, "nothere0"));
        assert_eq!(operator.verdict(1).await.stage(), VerdictStage::Programmed);
        operator.plan(2, &on_trial(5_000));
        assert_eq!(operator.verdict(2).await.stage(), VerdictStage::Programmed);
        assert!(agent.end(Signal::SIGKILL).code().is_none());
        operator.stop().await;
    });
    let _agent = node.start();
    assert!(!network.answers(WAN), "on trial it is in force");
    wait_answers(&network, true);
    wait_answers(&network, false);
    assert!(node.log().contains("applying the plan again"), "{}", node.log());
}

#[test]
fn a_plan_after_which_the_operator_is_heard_of_stays() {
    let Some(network) = Network::new("stays") else { return };
    let node = Node::new(&network);
    network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let _agent = node.start();
        operator.plan(1, &drops_ping(1, "nothere0"));
        assert_eq!(operator.verdict(1).await.stage(), VerdictStage::Programmed);
        operator.plan(2, &on_trial(7_000));
        assert!(operator.verdict(2).await.on_trial);
        let over = sleep(Duration::from_secs(9));
        while operator.verdict(2).await.on_trial {}
        operator.stop().await;
        over.await;
        assert!(!network.answers(WAN));
    });
}

/// As a replica on the node itself answers, until it knows that the plan has cut it off from the others.
#[test]
fn a_plan_after_which_the_operator_is_heard_of_for_a_moment_is_undone() {
    let Some(network) = Network::new("moment") else { return };
    let node = Node::new(&network);
    network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let _agent = node.start();
        operator.plan(1, &drops_ping(1, "nothere0"));
        assert_eq!(operator.verdict(1).await.stage(), VerdictStage::Programmed);
        let moment = sleep(Duration::from_millis(2_200));
        operator.plan(2, &on_trial(7_000));
        assert_eq!(operator.verdict(2).await.stage(), VerdictStage::Programmed);
        moment.await;
        operator.stop().await;
        wait_answers(&network, true);
    });
}

#[test]
fn a_plan_stays_whose_address_set_changes_all_the_time() {
    let Some(network) = Network::new("busy") else { return };
    let node = Node::new(&network);
    network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let _agent = node.start();
        operator.hears(hello).await;
        let plan = NodePlan { confirm_ms: 7_000, ..drops_set("wan", SET) };
        let begun = Instant::now();
        for index in (1..).take_while(|_| begun.elapsed() < Duration::from_secs(9)) {
            let address = format!("192.0.2.{}/32", index % 256);
            operator.plan_with_set(index, &plan, SET, &contents(&[address.as_str()]));
            assert_eq!(operator.verdict(index).await.stage(), VerdictStage::Programmed);
        }
        operator.stop().await;
    });
}

#[test]
fn a_trial_outlives_the_agent_of_a_node_whose_first_plan_was_undone() {
    let Some(network) = Network::new("first") else { return };
    let node = Node::new(&network);
    network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let agent = node.start();
        let first = operator.plan(1, &on_trial(8_000));
        assert_eq!(operator.verdict(1).await.stage(), VerdictStage::Programmed);
        network.unplug("eth0");
        wait_answers(&network, true);
        network.plug("eth0", CONTROL);
        hears_of_taken_back(&mut operator, NodePlan::default().hash(), first).await;
        operator.plan(2, &NodePlan { confirm_ms: 5_000, ..drops_ping(2, "wan") });
        assert_eq!(operator.verdict(2).await.stage(), VerdictStage::Programmed);
        assert!(agent.end(Signal::SIGKILL).code().is_none());
        operator.stop().await;
    });
    let _agent = node.start();
    wait_answers(&network, true);
}

#[test]
fn a_trial_ends_although_what_the_operator_finds_out_changes_all_the_time() {
    let Some(network) = Network::new("churn") else { return };
    let node = Node::new(&network);
    network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let _agent = node.start();
        for index in 1..=20 {
            let mut plan = on_trial(10_000);
            plan.balancers.balancer_nodes.push([192, 0, 2, index].into());
            operator.plan(index.into(), &plan);
            let ended = async { while operator.verdict(index.into()).await.on_trial {} };
            if tokio::time::timeout(Duration::from_secs(2), ended).await.is_ok() {
                return drop(operator.stop().await);
            }
        }
        panic!("it is on trial still");
    });
}
