//! Tests of agents and stores from other releases.

use sluice_proto::v1::{ListRequest, RecoverRequest};
use sluice_raft::{Bytes, Command, Options, Raft};

use super::agent::{NEW, has};
use super::operator::{Operator, filter};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outdated_agent_gets_no_plan_until_it_is_upgraded() {
    let operator = Operator::start();
    let mut previous = operator.agent_of_release("previous", "0.8.0");
    let outdated = operator.agent_of_release("outdated", "0.7.0");
    operator.save("edge.yaml", &filter(53));
    has(&mut previous, &[("edge", 1)]).await;

    let node = operator.ready("xdpnode-outdated", "False AgentOutdated").await;
    assert!(node.contains("version 0.7.0") && node.contains("upgrade the agent"), "{node}");
    assert_eq!(*outdated.filters.borrow(), []);
    let listed = operator.port().admin().await.list_nodes(ListRequest::default()).await.expect("the nodes");
    let marks: Vec<_> = listed.into_inner().nodes.iter().map(|node| node.is_outdated).collect();
    assert_eq!(marks, [true, false]);

    drop(outdated);
    let mut upgraded = operator.agent("outdated", NEW);
    has(&mut upgraded, &[("edge", 1)]).await;
    operator.ready("xdpfilter-edge", "True Programmed 2 of 2 nodes").await;
    operator.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_keep_their_plans_beside_the_index_of_a_later_release() {
    let operator = Operator::start();
    let mut agent = operator.agent("a", NEW);
    operator.save("edge.yaml", &filter(53));
    operator.ready("xdpfilter-edge", "1 of 1 nodes").await;

    let operator = operator
        .restart_after(async |place| {
            std::fs::write(place.join("policies/edge.yaml"), "laterSyntax: true").expect("written");
            let raft = Raft::open(&place.join("data/raft"), Options::new(|_| {})).await.expect("a store");
            let bytes = Bytes::from_static(br#"{"laterField": 1}"#);
            raft.propose(Command::PutBlob { key: "index".to_owned(), bytes }).await.expect("committed");
            raft.shutdown().await;
        })
        .await;
    operator.ready("xdpnode-a", "EpochAhead").await;
    assert_eq!(*agent.filters.borrow(), [("edge".to_owned(), 1)]);

    operator.remove("edge.yaml");
    operator.port().admin().await.recover(RecoverRequest::default()).await.expect("recovered");
    has(&mut agent, &[]).await;
    operator.end().await;
}
