/// The role of the serving replica, and the addresses of the others.
pub trait Replica: Send + Sync + 'static {
    /// Returns the addresses at which agents reach the other replicas.
    fn others(&self) -> Vec<String>;

    /// Whether this replica is the leader, and so has every commit. A follower may lag.
    fn decides(&self) -> bool;

    /// Whether this replica is the leader or knows of one. A partitioned replica sends no heartbeats, because agents would take
    /// them as confirmation of a plan.
    fn has_leader(&self) -> bool;
}

impl Replica for sluice_raft::Raft {
    fn others(&self) -> Vec<String> {
        sluice_raft::Raft::others(self)
    }

    fn decides(&self) -> bool {
        self.is_leader()
    }

    fn has_leader(&self) -> bool {
        sluice_raft::Raft::has_leader(self)
    }
}

/// A replica without peers, which is always the leader.
#[derive(Clone, Copy, Debug)]
pub struct SingleReplica;

impl Replica for SingleReplica {
    fn others(&self) -> Vec<String> {
        Vec::new()
    }

    fn decides(&self) -> bool {
        true
    }

    fn has_leader(&self) -> bool {
        true
    }
}
