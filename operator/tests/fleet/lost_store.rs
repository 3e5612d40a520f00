//! Tests readiness after the operator loses its raft store but keeps its CA.

use std::time::Duration;

use sluice_proto::v1::{ListRequest, PolicyStatus, RecoverRequest};
use tokio::time::{Instant, sleep};

use super::agent::NEW;
use super::operator::{Operator, PATIENCE, filter};

/// Whether a former node comes back or not, nothing is Ready without it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn former_nodes_are_waited_for() {
    let operator = Operator::start();
    let agents = ["a", "b", "c"].map(|node| operator.agent(node, NEW));
    operator.save("edge.yaml", &filter(53));
    operator.ready("xdpfilter-edge", "3 of 3 nodes").await;
    for node in ["a", "b", "c"] {
        operator.ready(&format!("xdpnode-{node}"), "Connected").await;
    }
    let [one, two, away] = agents;
    drop(away);
    let operator = operator.restart_without_store().await;
    let until = Instant::now() + PATIENCE;
    let told = loop {
        assert!(Instant::now() < until, "nobody says what is lost");
        let told = edge(&operator).await.filter(|policy| policy.rejected == 2);
        sleep(Duration::from_millis(20)).await;
        if let Some(told) = told {
            break told;
        }
    };
    assert_eq!((told.desired, told.ready.as_str()), (3, "False"), "{told:?}");
    assert!(
        told.message.contains("EpochAhead") && told.message.contains("kubectl sluice recover"),
        "{told:?}"
    );

    // The first that is back does not speak for the others.
    operator.port().admin().await.recover(RecoverRequest::default()).await.expect("recovered");
    let mut programmed = 0;
    while programmed < 2 {
        assert!(Instant::now() < until, "two nodes are back, and {programmed} of them enforce it");
        sleep(Duration::from_millis(1)).await;
        let Some(policy) = edge(&operator).await.filter(|policy| policy.programmed > 0) else { continue };
        assert_eq!((policy.desired, policy.ready.as_str()), (3, "False"), "{policy:?}");
        programmed = policy.programmed;
    }
    drop((one, two));
    operator.end().await;
}

/// Nothing tells of the third node; that the others enforce something tells that there may be more.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_ready_before_nodes_of_a_forgotten_fleet_may_be_back() {
    let operator = Operator::start();
    let [one, two, away] = ["a", "b", "c"].map(|node| operator.agent(node, NEW));
    operator.save("edge.yaml", &filter(53));
    operator.ready("xdpfilter-edge", "3 of 3 nodes").await;
    drop(away);
    let operator = operator.restart_without(&["raft", "status"]).await;
    for node in ["a", "b"] {
        operator.ready(&format!("xdpnode-{node}"), "EpochAhead").await;
    }
    operator.port().admin().await.recover(RecoverRequest::default()).await.expect("recovered");
    let until = Instant::now() + PATIENCE;
    while edge(&operator).await.is_none_or(|policy| policy.programmed < 2) {
        assert!(Instant::now() < until, "two nodes are back");
        sleep(Duration::from_millis(20)).await;
    }
    // Statuses are written once a second.
    for _ in 0..30 {
        sleep(Duration::from_millis(100)).await;
        let said = operator.says("xdpfilter-edge");
        assert!(!said.starts_with("True"), "{said}");
    }
    drop((one, two));
    operator.end().await;
}

async fn edge(operator: &Operator) -> Option<PolicyStatus> {
    let listed = operator.port().admin().await.list_policies(ListRequest::default()).await;
    listed.ok()?.into_inner().policies.into_iter().find(|policy| policy.name == "edge")
}
