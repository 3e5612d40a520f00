//! Tests recovery from quorum loss, in which one of three replicas forces a new cluster.

use std::assert_matches;
use std::time::Duration;

use sluice_raft::{ForceNewClusterError, force_new_cluster, has_store};
use tokio::time::{sleep, timeout};

use super::fleet::{Fleet, PATIENCE, all_vote, has, leader, plan, text};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survivor_forces_a_new_cluster_and_empty_replicas_join_it() {
    let (fleet, mut rafts) = Fleet::founded(3).await;
    let (leads, leadership) = leader(&rafts.iter().collect::<Vec<_>>()).await;
    let before = leadership.propose(plan("before")).await.unwrap().epoch;
    let left = (leads + 1) % 3;
    has(&rafts[left], before).await;
    let others: Vec<usize> = (0..3).filter(|index| *index != left).collect();
    for lost in &others {
        fleet.stop(*lost, &rafts[*lost]).await;
        fleet.lose_disk(*lost);
    }
    let former = rafts[left].identity().clone();
    force_new_cluster(&fleet.dir(left), &former).unwrap();
    fleet.stop(left, &rafts[left]).await;
    // If this returned false, the caller would bootstrap another cluster.
    assert!(has_store(&fleet.dir(left), &Fleet::address(left)).unwrap());

    rafts[left] = timeout(PATIENCE, fleet.start(left)).await.unwrap().unwrap();
    assert_ne!(rafts[left].identity().cluster_id, former.cluster_id);
    assert_eq!(text(&rafts[left]), "before", "with all that it had");
    let (_, leadership) = leader(&[&rafts[left]]).await;
    let after = leadership.propose(plan("after")).await.unwrap().epoch;
    assert!(after.incarnation > before.incarnation, "{after} after {before}");
    for lost in &others {
        rafts[*lost] = timeout(PATIENCE, fleet.start(*lost)).await.unwrap().unwrap();
        has(&rafts[*lost], after).await;
    }
    all_vote(&rafts).await;
    // Another restart does not repeat the recovery.
    let identity = rafts[left].identity().clone();
    fleet.stop(left, &rafts[left]).await;
    rafts[left] = timeout(PATIENCE, fleet.start(left)).await.unwrap().unwrap();
    assert_eq!(*rafts[left].identity(), identity);
    for raft in rafts {
        raft.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forcing_a_new_cluster_fails_while_another_replica_is_reachable() {
    let (fleet, rafts) = Fleet::founded(3).await;
    let address = Fleet::address;
    let (leads, leadership) = leader(&rafts.iter().collect::<Vec<_>>()).await;
    let (a, b) = ((leads + 1) % 3, (leads + 2) % 3);
    let lost = [address(leads), address(b)];
    let led = rafts[a].check_others_are_lost(&lost).await;
    assert_matches!(&led, Err(ForceNewClusterError::Led(by)) if *by == address(leads));
    let unnamed = rafts[a].check_others_are_lost(&lost[..1]).await;
    assert_matches!(unnamed, Err(ForceNewClusterError::OtherNames { .. }));
    drop(leadership);

    fleet.stop(leads, &rafts[leads]).await;
    // With both peers stopped, the replica loses its leader. A peer that answers again does not count as lost.
    fleet.stop(b, &rafts[b]).await;
    let gone = async {
        while rafts[a].leader_address().is_some() {
            rafts[a].leader_changed().await;
        }
    };
    timeout(PATIENCE, gone).await.unwrap();
    let alone = rafts[a].check_others_are_lost(&lost).await;
    assert!(alone.is_ok(), "{alone:?}");
    let back = timeout(PATIENCE, fleet.start(b)).await.unwrap().unwrap();
    let there = rafts[a].check_others_are_lost(&lost).await;
    assert_matches!(there, Err(ForceNewClusterError::There { .. } | ForceNewClusterError::Led(_)));
    back.shutdown().await;
    rafts[a].shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn surviving_leader_can_force_a_new_cluster() {
    let (fleet, rafts) = Fleet::founded(3).await;
    let (leads, leadership) = leader(&rafts.iter().collect::<Vec<_>>()).await;
    let others = [(leads + 1) % 3, (leads + 2) % 3];
    for other in others {
        fleet.stop(other, &rafts[other]).await;
    }
    timeout(PATIENCE, leadership.lapsed()).await.unwrap();
    // The replica still reports itself as the leader until its next metrics update.
    let lost = others.map(Fleet::address);
    let alone = async {
        while let Err(refused) = rafts[leads].check_others_are_lost(&lost).await {
            assert_matches!(refused, ForceNewClusterError::Led(_), "{refused}");
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(PATIENCE, alone).await.unwrap();
    rafts[leads].shutdown().await;
}
