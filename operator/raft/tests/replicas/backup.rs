//! Tests a replica that continues from a copy of another's state.

use std::time::SystemTime;

use futures::FutureExt;
use sluice_raft::{Backup, Lineage, PlanOrigin};
use tokio::time::timeout;

use super::fleet::{Fleet, PATIENCE, all_vote, has, leader, plan, text};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_replica_supersedes_its_predecessor_and_others_can_join_it() {
    let (old_fleet, old) = Fleet::founded(1).await;
    old[0].propose(plan("saved")).await.unwrap();
    let saved =
        Backup { cluster_id: old[0].identity().cluster_id.clone(), state: old[0].state().borrow().clone() };
    let unsaved = old[0].propose(plan("unsaved")).await.unwrap().epoch;

    let fleet = Fleet::new(3);
    let backup = Backup::decode(&saved.encode()).unwrap().for_successor(SystemTime::now());
    let allows = |backup: &Backup, epoch| {
        let origin = PlanOrigin { cluster_id: saved.cluster_id.clone(), epoch };
        backup.state.blob::<Lineage>().unwrap().allows("node", &origin, &saved.cluster_id)
    };
    assert!(allows(&backup, saved.state.epoch) && !allows(&backup, unsaved));
    assert!(!allows(&saved.clone().for_another_cluster(SystemTime::now()), saved.state.epoch));
    assert!(backup.state.epoch > unsaved && backup.supersedes(&saved));
    assert!(!backup.supersedes(&Backup { cluster_id: "another".into(), ..saved }));
    backup.restore(&fleet.dir(0), &Fleet::address(0)).unwrap();
    let mut rafts = Vec::new();
    for index in 0..3 {
        rafts.push(timeout(PATIENCE, fleet.start(index)).await.unwrap().unwrap());
        has(&rafts[index], backup.state.epoch).await;
        assert_eq!(text(&rafts[index]), "saved");
    }
    all_vote(&rafts).await;
    let (_, leadership) = leader(&Vec::from_iter(&rafts)).await;
    assert!(leadership.propose(plan("next")).await.unwrap().epoch > backup.state.epoch);

    old_fleet.take_over(9, &rafts[0]);
    fleet.take_over(9, &old[0]);
    assert!(old[0].supersede(&Fleet::address(9)).await && rafts[0].superseded().now_or_never().is_none());
    assert!(rafts[0].supersede(&Fleet::address(9)).await && old[0].superseded().now_or_never().is_some());
    for raft in rafts.iter().chain(&old) {
        raft.shutdown().await;
    }
}
