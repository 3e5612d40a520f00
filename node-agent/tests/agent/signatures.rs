//! Tests that the agent loads only plans that the operator signed, whatever their source.

use sluice_agent::store::{PLAN, SEAL, Store, StoredPlan};
use sluice_plan::{Epoch, NodePlan, Schema};
use sluice_proto::v1::VerdictStage;

use crate::network::{Network, eventually};
use crate::operator::Operator;
use crate::plans::drops_ping;
use crate::{Node, attached, enforce_and_stop, hello};

#[test]
fn tampered_plan_on_disk_is_ignored_and_the_operators_plan_is_loaded() {
    let Some(network) = Network::new("disk") else { return };
    let node = Node::new(&network);
    enforce_and_stop(&network, &node);
    let store = || Store::open(&node.dir.path().join("state")).expect("open the store");
    let epoch = store().get(PLAN).expect("read the store").expect("a plan is stored").epoch;
    let tampered = StoredPlan::new(epoch, &drops_ping(7, "wan"));
    store().put(PLAN, &tampered).expect("update the store");
    let agent = start_after_reboot(&network, &node);
    eventually("the agent to log the signature error", || {
        node.log().contains("its signature is for another node, epoch or plan")
    });
    assert!(!attached(&network));
    drop(agent);

    network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let _agent = node.start();
        let hello = operator.wait_for(hello).await;
        assert_eq!(
            (hello.last_epoch, hello.fleet_hash.len()),
            (None, 0),
            "the agent reports no trusted plan"
        );
        operator.plan(2, &drops_ping(1, "eth0"));
        assert_eq!(operator.verdict(2).await.stage(), VerdictStage::Programmed);
        operator.stop().await;
    });
}

#[test]
fn unsigned_stored_plan_is_logged_and_its_filter_stays_attached() {
    let Some(network) = Network::new("unsig") else { return };
    let node = Node::new(&network);
    enforce_and_stop(&network, &node);
    let store = Store::open(&node.dir.path().join("state")).expect("open the store");
    store.remove(SEAL).expect("update the store");
    drop(store);
    let _agent = node.start();
    eventually("the agent to log the signature error", || node.log().contains("it is not signed"));
    assert!(
        attached(&network) && !network.control_answers_ping(),
        "the filter stays attached during an agent upgrade"
    );
}

#[test]
fn epoch_signed_with_a_new_key_is_accepted_and_persisted_with_the_key() {
    let Some(network) = Network::new("keys") else { return };
    let node = Node::new(&network);
    network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let agent = node.start();
        operator.plan(1, &drops_ping(1, "eth0"));
        assert_eq!(operator.verdict(1).await.stage(), VerdictStage::Programmed);
        let next = operator.rotate_signer();
        operator.plan(2, &drops_ping(1, "eth0"));
        assert_eq!(operator.verdict(2).await.stage(), VerdictStage::Programmed);
        drop(agent);
        let _agent = node.start();
        let second_hello = operator.wait_for(hello).await;
        assert_eq!(
            second_hello.last_epoch.map(Epoch::from).map(|epoch| epoch.index),
            Some(2),
            "the agent restores the epoch from disk"
        );
        assert_eq!(second_hello.signer, next.0);
        operator.stop().await;
    });
}

#[test]
fn plan_in_an_older_schema_is_programmed_persisted_and_upgraded() {
    let Some(network) = Network::new("older") else { return };
    let node = Node::new(&network);
    network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let agent = node.start();
        let older = operator.plan(1, &NodePlan { schema: Schema::V2, ..drops_ping(1, "eth0") });
        let verdict = operator.verdict(1).await;
        assert_eq!((verdict.stage(), &verdict.hash[..]), (VerdictStage::Programmed, &older.0[..]));
        drop(agent);
        let _agent = node.start();
        let second_hello = operator.wait_for(hello).await;
        assert_eq!(
            second_hello.last_epoch.map(Epoch::from).map(|epoch| epoch.index),
            Some(1),
            "the agent restores the epoch from disk"
        );
        let verdict = operator.verdict(1).await;
        assert_eq!((verdict.stage(), &verdict.hash[..]), (VerdictStage::Programmed, &older.0[..]));
        let newest = operator.plan(2, &drops_ping(1, "eth0"));
        let verdict = operator.verdict(2).await;
        assert_eq!((verdict.stage(), &verdict.hash[..]), (VerdictStage::Programmed, &newest.0[..]));
        operator.stop().await;
    });
}

/// Removes the pins to simulate a reboot, then starts the agent.
fn start_after_reboot(network: &Network, node: &Node<'_>) -> sluice_testkit::process::Process {
    std::fs::remove_dir_all(&node.bpffs).expect("remove the pins");
    network.wait_for_control_ping(true);
    node.start()
}
