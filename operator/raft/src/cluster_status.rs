//! The status of the raft cluster, for metrics and the admin API.

use openraft::async_runtime::WatchReceiver;

use crate::Raft;
use crate::lease::leads;

/// A replica's own status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Report {
    /// The replica is the leader and holds a valid lease.
    pub leads: bool,
    pub term: u64,
    /// The index of the last applied log entry.
    pub applied: u64,
    pub voters: usize,
}

/// A cluster member as the leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub node_id: u64,
    /// Empty for a replica that was started without peers.
    pub address: String,
    pub leads: bool,
    pub votes: bool,
    /// The number of log entries that the member has not acknowledged.
    pub behind: u64,
    /// The last append to the member failed.
    pub silent: bool,
}

impl Raft {
    pub fn report(&self) -> Report {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        Report {
            leads: leads(&metrics),
            term: metrics.current_term,
            applied: metrics.last_applied.map_or(0, |log_id| log_id.index),
            voters: metrics.membership_config.membership().voter_ids().count(),
        }
    }

    /// Lists the members. The replication fields are only meaningful on the leader.
    pub fn members(&self) -> Vec<Member> {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let members = metrics.membership_config.membership();
        let voters: Vec<u64> = members.voter_ids().collect();
        let last_index = metrics.last_log_index.unwrap_or(0);
        let acknowledged_index =
            |id: &u64| metrics.replication.as_ref()?.get(id).copied().flatten().map(|log_id| log_id.index);
        let member = |(id, node): (&u64, &openraft::BasicNode)| {
            let is_self = *id == metrics.id;
            Member {
                node_id: *id,
                address: node.addr.clone(),
                leads: is_self && leads(&metrics),
                votes: voters.contains(id),
                behind: if is_self {
                    0
                } else {
                    last_index.saturating_sub(acknowledged_index(id).unwrap_or(0))
                },
                silent: self.inner.silent.contains(*id),
            }
        };
        members.nodes().map(member).collect()
    }
}
