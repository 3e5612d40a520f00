//! The types and timing configuration of openraft.

use bytes::Bytes;
use openraft::type_config::alias::{
    DefaultEntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf, WatchReceiverOf,
};
use openraft::vote::leader_id_adv::CommittedLeaderId;
use openraft::{BasicNode, Config, RaftMetrics, SnapshotPolicy};

use crate::{Applied, Command, OpenError};

#[cfg(not(feature = "simulation"))]
use openraft_rt_tokio::TokioRuntime as Runtime;

#[cfg(feature = "simulation")]
use crate::seeded_runtime::Runtime;

openraft::declare_raft_types!(
    pub TypeConfig:
        D = Command,
        R = Applied,
        NodeId = u64,
        Node = BasicNode,
        AsyncRuntime = Runtime,
);

pub type Entry = DefaultEntryOf<TypeConfig>;
pub type LogId = LogIdOf<TypeConfig>;
pub type Vote = VoteOf<TypeConfig>;
pub type Membership = StoredMembershipOf<TypeConfig>;
pub type Snapshot = SnapshotOf<TypeConfig, Bytes>;
pub type SnapshotMeta = SnapshotMetaOf<TypeConfig>;
pub type Metrics = RaftMetrics<TypeConfig>;
pub type MetricsReceiver = WatchReceiverOf<TypeConfig, Metrics>;

/// Returns the id of the entry that the replica `leader` wrote in `term`.
pub fn log_id(term: u64, leader: u64, index: u64) -> LogId {
    LogId::new(CommittedLeaderId { term, node_id: leader }, index)
}

/// A log larger than this is compacted after the next command, however few entries it has.
pub const LOG_BYTES: usize = 16 << 20;

/// The timeout for installing a snapshot, after which the transfer restarts. It allows for a large state on a slow link.
/// Connection keepalives detect an unreachable replica sooner.
const SNAPSHOT_TIMEOUT_MS: u64 = 60_000;

/// openraft's defaults suit a fast LAN. These values tolerate a busy disk and a slow link. A follower waits for the maximum
/// election timeout plus its own random timeout, so a failed leader is replaced after 2 to 2.5 seconds. Agents that await a
/// commit-confirm rely on this taking less than 3 seconds.
pub fn config(cluster_id: &str) -> Result<Config, OpenError> {
    Config {
        cluster_name: cluster_id.to_owned(),
        heartbeat_interval: 300,
        election_timeout_min: 700,
        election_timeout_max: 1200,
        install_snapshot_timeout: SNAPSHOT_TIMEOUT_MS,
        max_payload_entries: 64,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(512),
        // These entries stay in memory, and each can hold all plans.
        max_in_snapshot_log_to_keep: 4,
        ..Config::default()
    }
    .validate()
    .map_err(|error| OpenError::Start(error.to_string()))
}
