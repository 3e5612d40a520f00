//! Tests three replicas against known failure modes of Raft deployments.
#![allow(clippy::unwrap_used, reason = "a helper's panic is the test's failure")]

mod alone;
mod backup;
mod fleet;
mod formats;

use std::assert_matches;
use std::time::Duration;

use fleet::{Fleet, PATIENCE, all_vote, has, ids, leader, plan, text};
use sluice_raft::{ProposeError, Raft};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_bootstrap_one_cluster_and_serve_the_same_epoch() {
    let (_fleet, rafts) = Fleet::founded(3).await;
    assert_eq!(ids(&rafts).len(), 3, "each has an id of its own");
    let clusters: std::collections::BTreeSet<_> =
        rafts.iter().map(|raft| fleet::cluster(raft.identity())).collect();
    assert_eq!(clusters.len(), 1);
    // Every replica accepts proposals.
    for (index, raft) in rafts.iter().enumerate() {
        let applied = raft.propose(plan(&format!("plan {index}"))).await.unwrap();
        for other in &rafts {
            has(other, applied.epoch).await;
            assert_eq!(text(other), format!("plan {index}"));
        }
    }
    shut(rafts).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failover_takes_under_four_seconds_and_loses_nothing() {
    let (fleet, rafts) = Fleet::founded(3).await;
    let (dead, leadership) = leader(&all(&rafts)).await;
    let before = leadership.propose(plan("before")).await.unwrap().epoch;
    fleet.stop(dead, &rafts[dead]).await;
    let died = Instant::now();
    let rest: Vec<&Raft> = others(&rafts, dead);
    let (_, next) = leader(&rest).await;
    let after = next.propose(plan("after")).await.unwrap().epoch;
    let took = died.elapsed();
    assert!(took < Duration::from_secs(4), "{took:?}");
    assert!(after > before, "{after} after {before}");
    assert!(next.term() > leadership.term());

    // The old leader restarts from its disk with the same identity.
    let again = timeout(PATIENCE, fleet.start(dead)).await.unwrap().unwrap();
    assert_eq!(again.identity(), rafts[dead].identity());
    has(&again, after).await;
    again.shutdown().await;
    for raft in rest {
        raft.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_that_lost_its_disk_rejoins_with_a_new_id() {
    let (fleet, mut rafts) = Fleet::founded(3).await;
    let before = rafts[0].propose(plan("kept")).await.unwrap().epoch;
    // Replica 0 bootstrapped the cluster, and must not bootstrap a second one.
    for lost in [2, 0] {
        let (had, old) = (ids(&rafts), rafts[lost].identity().clone());
        fleet.stop(lost, &rafts[lost]).await;
        fleet.lose_disk(lost);
        rafts[lost] = timeout(PATIENCE, fleet.start(lost)).await.unwrap().unwrap();
        let new = rafts[lost].identity().clone();
        assert_eq!(new.cluster_id, old.cluster_id);
        assert!(had.iter().all(|id| *id < new.node_id), "{new} is new beside {had:?}");
        has(&rafts[lost], before).await;
        // The replica's old ID is no longer a voter.
        all_vote(&rafts).await;
    }
    shut(rafts).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitioned_leader_cannot_commit() {
    let (fleet, rafts) = Fleet::founded(3).await;
    let (alone, leadership) = leader(&all(&rafts)).await;
    leadership.propose(plan("before")).await.unwrap();
    fleet.cut(alone);
    timeout(PATIENCE, leadership.lapsed()).await.unwrap();
    assert!(!leadership.renewed().await, "nobody reaches it yet");
    // openraft reports the loss of leadership shortly after the lease expires.
    let noticed = async {
        while rafts[alone].is_leader() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, noticed).await.unwrap();
    let rest = others(&rafts, alone);
    let (_, next) = leader(&rest).await;
    let decided = next.propose(plan("by the others")).await.unwrap().epoch;
    // The old leader's proposal waits for a quorum, and fails when the partition heals.
    let late = tokio::spawn(async move { leadership.propose(plan("by the one alone")).await });
    sleep(Duration::from_millis(300)).await;
    fleet.heal();
    let late = timeout(PATIENCE, late).await.unwrap().unwrap();
    assert_matches!(late, Err(ProposeError::NotLeader));
    has(&rafts[alone], decided).await;
    assert_eq!(text(&rafts[alone]), "by the others");
    shut(rafts).await;
}

/// A busy machine or a slow disk can cause such a gap.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_survives_a_short_partition() {
    let (fleet, rafts) = Fleet::founded(3).await;
    let (leads, leadership) = leader(&all(&rafts)).await;
    fleet.cut(leads);
    timeout(PATIENCE, leadership.lapsed()).await.unwrap();
    // The partition heals before the followers elect a new leader.
    fleet.heal();
    assert!(leadership.renewed().await);
    assert!(timeout(Duration::from_secs(2), leadership.lapsed()).await.is_err(), "it is well");
    leadership.propose(plan("after")).await.unwrap();
    shut(rafts).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_leader_leads_only_after_a_quorum_responds() {
    let (fleet, rafts) = Fleet::founded(3).await;
    let (first, leadership) = leader(&all(&rafts)).await;
    let before = leadership.propose(plan("before")).await.unwrap().epoch;
    for (index, raft) in rafts.iter().enumerate() {
        fleet.stop(index, raft).await;
    }
    let alone = timeout(PATIENCE, fleet.start(first)).await.unwrap().unwrap();
    assert_eq!(alone.state().borrow().epoch, before, "served at once, from the disk");
    assert!(timeout(Duration::from_secs(3), alone.lead()).await.is_err(), "nobody confirmed it");
    let second = timeout(PATIENCE, fleet.start((first + 1) % 3)).await.unwrap().unwrap();
    let (_, leadership) = leader(&[&alone, &second]).await;
    assert!(leadership.propose(plan("after")).await.unwrap().epoch > before);
    shut(vec![alone, second]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rpc_addressed_to_another_replica_is_rejected() {
    let (fleet, rafts) = Fleet::founded(3).await;
    let (leads, leadership) = leader(&all(&rafts)).await;
    let before = leadership.propose(plan("before")).await.unwrap().epoch;
    for raft in &rafts {
        has(raft, before).await;
    }
    // Restarted pods can receive each other's addresses.
    let (a, b) = ((leads + 1) % 3, (leads + 2) % 3);
    fleet.swap(a, b);
    timeout(PATIENCE, leadership.lapsed()).await.unwrap();
    assert_eq!(text(&rafts[a]), "before");
    fleet.swap(a, b);
    let applied = rafts[leads].propose(plan("after")).await.unwrap();
    for raft in &rafts {
        has(raft, applied.epoch).await;
    }
    shut(rafts).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_of_another_cluster_rejects_a_forwarded_proposal() {
    let (fleet, rafts) = Fleet::founded(3).await;
    let (leads, leadership) = leader(&all(&rafts)).await;
    leadership.propose(plan("before")).await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let stranger =
        Raft::open(dir.path(), sluice_raft::Options::new(|reason| panic!("{reason}"))).await.unwrap();
    stranger.lead().await.unwrap();
    fleet.take_over(leads, &stranger);
    let asked = timeout(PATIENCE, rafts[(leads + 1) % 3].propose(plan("ours"))).await.unwrap();
    assert_matches!(asked, Err(ProposeError::NoLeader(_)));
    assert_eq!(text(&stranger), "");
    stranger.shutdown().await;
    shut(rafts).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rpc_slower_than_the_heartbeat_interval_succeeds() {
    let (fleet, rafts) = Fleet::founded(3).await;
    let (_, leadership) = leader(&all(&rafts)).await;
    // The delay is longer than openraft's RPC timeout and shorter than the leader lease.
    fleet.delay(Duration::from_millis(450));
    let applied = timeout(PATIENCE, leadership.propose(plan("slow"))).await.unwrap().unwrap();
    fleet.delay(Duration::ZERO);
    for raft in &rafts {
        has(raft, applied.epoch).await;
    }
    shut(rafts).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lagging_replica_catches_up_from_a_snapshot_without_stale_keys() {
    let (fleet, mut rafts) = Fleet::founded(3).await;
    let (leads, leadership) = leader(&all(&rafts)).await;
    let away = (leads + 1) % 3;
    let key = |key: &str| sluice_raft::Command::PutBlob { key: key.to_owned(), bytes: "x".into() };
    leadership.propose(key("old")).await.unwrap();
    fleet.stop(away, &rafts[away]).await;
    leadership.propose(sluice_raft::Command::RemoveBlob { key: "old".to_owned() }).await.unwrap();
    let big = "x".repeat(1 << 20);
    let mut epoch = sluice_plan::Epoch::default();
    for round in 0..40 {
        epoch = leadership.propose(plan(&format!("{round} {big}"))).await.unwrap().epoch;
    }
    rafts[away] = timeout(PATIENCE, fleet.start(away)).await.unwrap().unwrap();
    has(&rafts[away], epoch).await;
    let (caught_up, leads) = (rafts[away].state().borrow().clone(), rafts[leads].state().borrow().clone());
    assert_eq!(caught_up, leads);
    assert!(!caught_up.blobs.contains_key("old"));
    shut(rafts).await;
}

/// Partitions the leader, starts `pending` on it, and lets it catch up from a snapshot. Returns its index and its successor's.
async fn depose_by_snapshot<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
    fleet: &Fleet,
    rafts: &[Raft],
    pending: impl FnOnce(Raft) -> F,
) -> (JoinHandle<T>, usize, usize) {
    let (former, _) = leader(&all(rafts)).await;
    fleet.cut(former);
    let pending = tokio::spawn(pending(rafts[former].clone()));
    let (_, leadership) = leader(&others(rafts, former)).await;
    let big = "x".repeat(1 << 20);
    let mut epoch = sluice_plan::Epoch::default();
    for round in 0..40 {
        epoch = leadership.propose(plan(&format!("{round} {big}"))).await.unwrap().epoch;
    }
    fleet.heal();
    has(&rafts[former], epoch).await;
    let successor = rafts.iter().position(|raft| raft.identity() == leadership.raft().identity());
    (pending, former, successor.unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn former_leader_that_caught_up_from_a_snapshot_can_lead_again() {
    let (fleet, rafts) = Fleet::founded(3).await;
    let (waiting, former, successor) =
        depose_by_snapshot(&fleet, &rafts, |raft| async move { raft.lead().await }).await;
    // The third replica misses an entry, so only the former leader can win the next election.
    fleet.cut(3 - former - successor);
    rafts[successor].propose(plan("missed")).await.unwrap();
    fleet.stop(successor, &rafts[successor]).await;
    fleet.heal();
    let leadership = timeout(PATIENCE, waiting).await.expect("it leads again").unwrap().unwrap();
    leadership.propose(plan("after")).await.unwrap();
    for raft in others(&rafts, successor) {
        raft.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposal_fails_when_a_snapshot_replaces_its_entry() {
    let (fleet, rafts) = Fleet::founded(3).await;
    let (proposal, ..) =
        depose_by_snapshot(&fleet, &rafts, |raft| async move { raft.propose(plan("lost")).await }).await;
    let outcome = timeout(PATIENCE, proposal).await.expect("it ends").unwrap();
    assert_matches!(outcome, Err(ProposeError::NotLeader));
    shut(rafts).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_entries_trigger_compaction_on_every_replica() {
    let (fleet, rafts) = Fleet::founded(3).await;
    let (_, leadership) = leader(&all(&rafts)).await;
    let big = "x".repeat(1 << 20);
    for round in 0..60 {
        let epoch = leadership.propose(plan(&format!("{round} {big}"))).await.unwrap().epoch;
        for raft in &rafts {
            has(raft, epoch).await;
        }
    }
    shut(rafts).await;
    let entries = [0, 1, 2].map(|index| fleet.log_entries(index));
    assert!(entries.iter().all(|entries| *entries < 50), "{entries:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bootstrap_waits_until_all_replicas_are_reachable() {
    let fleet = Fleet::new(3);
    let founder = fleet.start(0);
    sleep(Duration::from_millis(700)).await;
    assert!(!founder.is_finished(), "two others may have a store");
    let second = fleet.start(1);
    sleep(Duration::from_millis(700)).await;
    assert!(!founder.is_finished() && !second.is_finished(), "one other may have a store");
    let third = fleet.start(2);
    let mut rafts = Vec::new();
    for started in [founder, second, third] {
        rafts.push(timeout(PATIENCE, started).await.unwrap().unwrap());
    }
    all_vote(&rafts).await;
    shut(rafts).await;
}

fn all(rafts: &[Raft]) -> Vec<&Raft> {
    rafts.iter().collect()
}

fn others(rafts: &[Raft], without: usize) -> Vec<&Raft> {
    rafts.iter().enumerate().filter(|(index, _)| *index != without).map(|(_, raft)| raft).collect()
}

async fn shut(rafts: Vec<Raft>) {
    for raft in rafts {
        raft.shutdown().await;
    }
}
