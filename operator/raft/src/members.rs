//! Membership changes. Only the leader makes them, one at a time, because concurrent changes could leave the cluster in a joint
//! configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::{BasicNode, ChangeMembers, Membership, ServerState};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::config::Metrics;
use crate::peers::Peers;
use crate::rpc::Reply;
use crate::store::OpenRaft;
use crate::{Command, Identity};

/// The interval at which the leader looks for a due membership change.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// A learner has caught up if it lacks at most this many entries.
const MAX_LAG_ENTRIES: u64 = 16;

/// The address of a replica that asks to join, and the channel for the reply.
pub type Join = (String, oneshot::Sender<Reply>);

/// Runs until `joins` is closed.
pub async fn run(raft: OpenRaft, cluster_id: String, peers: Peers, mut joins: mpsc::Receiver<Join>) {
    let mut ticks = interval(CHECK_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            join = joins.recv() => {
                let Some((address, reply)) = join else { return };
                let answer = admit(&raft, &cluster_id, address).await;
                // A caller that disconnected will ask again.
                let _ = reply.send(answer);
            }
            _ = ticks.tick() => {
                let metrics = raft.metrics().borrow_watched().clone();
                if let Some(change) = next_change(&metrics, &peers.own, &peers.all) {
                    tracing::info!(?change, "changing the raft membership");
                    let keeps_removed_as_learners = false;
                    try_change(raft.change_membership(change, keeps_removed_as_learners)).await;
                }
            }
        }
    }
}

/// Adds a replica without a store as a learner. Its id is the index of a new log entry, so no id is ever reused.
async fn admit(raft: &OpenRaft, cluster_id: &str, address: String) -> Reply {
    let empty_write = raft.client_write(Command::PutBlobs { blobs: BTreeMap::new() });
    let Some(position) = try_change(empty_write).await else { return Reply::Elsewhere(leader(raft)) };
    let node_id = position.log_id.index;
    let learner = BasicNode::new(&address);
    let waits_for_catch_up = false;
    let added = try_change(raft.add_learner(node_id, learner, waits_for_catch_up)).await;
    if added.is_none() {
        return Reply::Elsewhere(leader(raft));
    }
    tracing::info!(node_id, address, "a replica is joining");
    Reply::Joined(Identity { cluster_id: cluster_id.to_owned(), node_id })
}

fn leader(raft: &OpenRaft) -> Option<String> {
    leader_address(&raft.metrics().borrow_watched())
}

/// Returns the leader's address, as far as this replica knows it.
pub fn leader_address(metrics: &Metrics) -> Option<String> {
    let leader = metrics.current_leader?;
    let node = metrics.membership_config.membership().get_node(&leader)?;
    Some(node.addr.clone()).filter(|address| !address.is_empty())
}

/// Returns the next step towards a membership whose voters are the newest replica at each address in `all`.
fn next_change(
    metrics: &Metrics,
    own_address: &str,
    all: &[String],
) -> Option<ChangeMembers<u64, BasicNode>> {
    if metrics.state != ServerState::Leader {
        return None;
    }
    let members = metrics.membership_config.membership();
    let voters: BTreeSet<u64> = members.get_joint_config().last()?.clone();
    // An interrupted change has left a joint configuration, which must be completed first.
    let is_joint = members.get_joint_config().len() > 1;
    if is_joint {
        return Some(ChangeMembers::ReplaceAllVoters(voters));
    }
    let has_moved = members.get_node(&metrics.id).is_some_and(|node| node.addr != own_address);
    if has_moved {
        return Some(ChangeMembers::SetNodes([(metrics.id, BasicNode::new(own_address))].into()));
    }
    remove_superseded_learners(members)
        .or_else(|| remove_unlisted_voters(members, &voters, all))
        .or_else(|| promote_learner(metrics, members, voters))
}

/// Removes learners whose address has since joined again under a newer id.
fn remove_superseded_learners(members: &Membership<u64, BasicNode>) -> Option<ChangeMembers<u64, BasicNode>> {
    let is_superseded = |id: &u64| {
        let Some(learner) = members.get_node(id) else { return false };
        members.nodes().any(|(other_id, other)| other.addr == learner.addr && other_id > id)
    };
    let superseded: BTreeSet<u64> = members.non_write_voter_ids().filter(is_superseded).collect();
    if superseded.is_empty() { None } else { Some(ChangeMembers::RemoveNodes(superseded)) }
}

/// Removes voters whose address is not in `all`, once every address in `all` has a voter. A voter that joined after all of those
/// stays, because this leader's list may be outdated.
fn remove_unlisted_voters(
    members: &Membership<u64, BasicNode>,
    voters: &BTreeSet<u64>,
    all: &[String],
) -> Option<ChangeMembers<u64, BasicNode>> {
    let is_at = |id: &u64, address: &str| members.get_node(id).is_some_and(|node| node.addr == address);
    let mut newest_listed = None;
    for address in all {
        let voter = voters.iter().copied().filter(|id| is_at(id, address)).max()?;
        newest_listed = newest_listed.max(Some(voter));
    }
    let newest_listed = newest_listed?;

    let stays = |id: &u64| *id > newest_listed || all.iter().any(|address| is_at(id, address));
    let remaining: BTreeSet<u64> = voters.iter().copied().filter(stays).collect();
    if remaining == *voters { None } else { Some(ChangeMembers::ReplaceAllVoters(remaining)) }
}

/// Promotes a learner that has caught up. It replaces any voter at the same address.
fn promote_learner(
    metrics: &Metrics,
    members: &Membership<u64, BasicNode>,
    mut voters: BTreeSet<u64>,
) -> Option<ChangeMembers<u64, BasicNode>> {
    let last = metrics.last_log_index?;
    let replicated = metrics.replication.as_ref()?;
    let has_caught_up = |id: &u64| {
        replicated.get(id).copied().flatten().is_some_and(|matching| matching.index + MAX_LAG_ENTRIES >= last)
    };
    let learner = members.non_write_voter_ids().find(has_caught_up)?;
    let address = &members.get_node(&learner)?.addr;
    voters.retain(|voter| members.get_node(voter).is_none_or(|node| node.addr != *address));
    voters.insert(learner);
    Some(ChangeMembers::ReplaceAllVoters(voters))
}

/// Returns `None` if the change fails or times out. It is then retried, possibly by another leader.
async fn try_change<T, E: std::fmt::Display>(change: impl Future<Output = Result<T, E>>) -> Option<T> {
    match timeout(CHANGE_TIMEOUT, change).await {
        Ok(Ok(done)) => Some(done),
        Ok(Err(error)) => {
            tracing::debug!(%error, "cannot change the raft membership");
            None
        }
        Err(_) => {
            tracing::warn!(
                "the membership change was not committed: check that a majority of replicas is reachable"
            );
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::StoredMembership;

    use super::*;

    /// Builds the metrics of leader 1 from voter configurations, addresses, and each replica's position in a log of 100 entries.
    fn metrics(configs: &[&[u64]], nodes: &[(u64, &str)], reached: &[(u64, u64)]) -> Metrics {
        let configs = configs.iter().map(|voters| voters.iter().copied().collect()).collect();
        let nodes: BTreeMap<u64, BasicNode> =
            nodes.iter().map(|(id, address)| (*id, BasicNode::new(*address))).collect();
        let position = |index| crate::config::log_id(1, 1, index);
        let mut metrics = Metrics::new_initial(1);
        metrics.state = ServerState::Leader;
        metrics.last_log_index = Some(100);
        metrics.membership_config =
            StoredMembership::new(None, Membership::new(configs, nodes).unwrap()).into();
        metrics.replication = Some(reached.iter().map(|(id, index)| (*id, Some(position(*index)))).collect());
        metrics
    }

    #[test]
    fn joint_configuration_is_completed_first() {
        let half = metrics(&[&[1, 2], &[1, 2, 7]], &[(1, "a"), (2, "b"), (7, "c"), (9, "d")], &[(9, 100)]);
        assert_eq!(next_change(&half, "a", &[]), Some(ChangeMembers::ReplaceAllVoters([1, 2, 7].into())));
    }

    #[test]
    fn caught_up_learner_replaces_the_voter_at_its_address() {
        let nodes = [(1, "a"), (2, "b"), (3, "c"), (40, "c")];
        let behind = metrics(&[&[1, 2, 3]], &nodes, &[(40, 100 - MAX_LAG_ENTRIES - 1)]);
        assert_eq!(next_change(&behind, "a", &[]), None);
        let there = metrics(&[&[1, 2, 3]], &nodes, &[(40, 100 - MAX_LAG_ENTRIES)]);
        assert_eq!(next_change(&there, "a", &[]), Some(ChangeMembers::ReplaceAllVoters([1, 2, 40].into())));
    }

    #[test]
    fn voter_at_a_removed_address_stays_until_all_others_vote() {
        let nodes = [(1, "a"), (3, "b"), (5, "c"), (40, "d")];
        let (former, all) = (["a", "b", "c"].map(String::from), ["a", "d", "c"].map(String::from));
        let joining = metrics(&[&[1, 3, 5]], &nodes, &[(40, 100)]);
        let joined = metrics(&[&[1, 3, 5, 40]], &nodes, &[]);
        let four = ChangeMembers::ReplaceAllVoters([1, 3, 5, 40].into());
        assert_eq!(next_change(&joining, "a", &all), Some(four));
        assert_eq!(next_change(&joined, "a", &former), None, "a leader that was not told of it yet");
        let three = ChangeMembers::ReplaceAllVoters([1, 5, 40].into());
        assert_eq!(next_change(&joined, "a", &all), Some(three));
    }

    #[test]
    fn superseded_learner_is_removed() {
        let twice = metrics(&[&[1, 2]], &[(1, "a"), (2, "b"), (7, "c"), (9, "c")], &[(7, 100), (9, 100)]);
        assert_eq!(next_change(&twice, "a", &[]), Some(ChangeMembers::RemoveNodes([7].into())));
    }

    #[test]
    fn leader_updates_its_own_address() {
        let moved = metrics(&[&[1]], &[(1, "")], &[]);
        assert_eq!(
            next_change(&moved, "a", &[]),
            Some(ChangeMembers::SetNodes([(1, BasicNode::new("a"))].into()))
        );
        let settled = metrics(&[&[1]], &[(1, "a")], &[]);
        assert_eq!(next_change(&settled, "a", &[]), None);
    }

    #[test]
    fn follower_changes_no_membership() {
        let mut follower = metrics(&[&[1]], &[(1, "")], &[]);
        follower.state = ServerState::Follower;
        assert_eq!(next_change(&follower, "a", &[]), None);
    }
}
