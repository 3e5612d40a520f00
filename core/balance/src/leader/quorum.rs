//! Determines from the nodes' votes which backends of a balancer receive no connections.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_policy::Balancer;

use crate::rings::Rings;

/// The nodes' votes, by backend.
pub type BackendVotes = BTreeMap<IpAddr, Vote>;

#[derive(Debug, Default)]
pub struct Vote {
    /// The number of nodes whose check fails.
    pub down: usize,
    /// The number of nodes that have voted.
    pub all: usize,
    /// The error of the first failed check.
    pub reason: String,
    /// Another node still reaches the backend, or no vote is current.
    pub may_be_reachable: bool,
}

impl Vote {
    pub fn fails_half(&self) -> bool {
        self.down > 0 && self.down * 2 >= self.all
    }

    /// Whether an unhealthy backend keeps its connections. One node alone does not overrule the backend's own check, because that
    /// node may have been cut off.
    fn is_disputed(&self) -> bool {
        self.may_be_reachable || self.down * 2 <= self.all
    }

    /// Half of the checking nodes take a backend out, unless the decision `needs_all` of them.
    fn is_down(&self, needs_all: bool) -> bool {
        if needs_all { self.down == self.all } else { self.fails_half() }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Voter {
    /// The backend's own node.
    Own,
    Other,
    /// A node that has lost the leader, so that its vote may be outdated.
    Unreachable,
}

/// Returns the `unhealthy` backends that keep their connections.
pub fn disputed(unhealthy: &BTreeSet<IpAddr>, votes: &BackendVotes) -> BTreeSet<IpAddr> {
    unhealthy.iter().copied().filter(|backend| votes.get(backend).is_some_and(Vote::is_disputed)).collect()
}

/// Collects the votes on the backends of one balancer.
#[derive(Default)]
pub struct Ballot {
    current: BackendVotes,
    outdated: BackendVotes,
}

impl Ballot {
    /// Adds one node's vote, with the `failure` of its check.
    pub fn cast(&mut self, backend: IpAddr, failure: Option<&str>, voter: Voter) {
        let votes = if voter == Voter::Unreachable { &mut self.outdated } else { &mut self.current };
        let vote = votes.entry(backend).or_default();
        vote.may_be_reachable |= voter == Voter::Unreachable || (voter == Voter::Other && failure.is_none());
        vote.all += 1;
        let Some(failure) = failure else { return };
        vote.down += 1;
        if vote.reason.is_empty() {
            failure.clone_into(&mut vote.reason);
        }
    }

    /// Returns the votes on each backend.
    /// Outdated votes count if there are no others, so that a dead backend does not return when its only voter disconnects.
    pub fn count(mut self) -> BackendVotes {
        self.outdated.append(&mut self.current);
        self.outdated
    }
}

/// Returns the backends that the nodes have voted out, and the new ones that still wait for their first passed check.
///
/// Each VIP family has its own quorum. The `leaving` backends are no longer in the spec. `rings` are the committed ones, which a new
/// balancer does not have. `held` are the backends that have slots or drain.
pub fn unhealthy<'a>(
    balancer: &Balancer,
    leaving: impl Iterator<Item = &'a IpAddr>,
    votes: &BackendVotes,
    rings: Option<&Rings>,
    held: Option<&BTreeSet<IpAddr>>,
) -> BTreeSet<IpAddr> {
    let is_new = |backend: IpAddr| {
        held.is_none_or(|held| !held.contains(&backend))
            && rings.is_some_and(|rings| holds_no_slot(backend, rings))
    };

    let mut unhealthy = BTreeSet::new();
    let mut needs_all = false;
    for is_ipv4 in [true, false] {
        let Some(vip) = balancer.addresses.iter().find(|vip| vip.is_ipv4() == is_ipv4) else { continue };
        let quorum = Quorum::of(balancer, *vip, votes);
        needs_all |= quorum.needs_all;
        // A check that nobody has asked for may be the only thing that fails, as behind a firewall.
        if quorum.needs_all && balancer.default_check_port().is_some() {
            continue;
        }
        for backend in balancer.backends_of(*vip) {
            let vote = votes.get(&backend.address);
            let is_down = vote.is_some_and(|vote| vote.is_down(quorum.needs_all));
            let is_admitted = vote.is_some_and(|vote| quorum.admits(vote));
            // A new backend waits for its first passed check while another one is healthy. A backend that has connections may
            // lack votes too, if its check or a voter is new.
            let must_wait =
                !is_admitted && quorum.has_healthy_backend && backend.weight > 0 && is_new(backend.address);
            if is_down || must_wait {
                unhealthy.insert(backend.address);
            }
        }
    }
    unhealthy
        .extend(leaving.filter(|backend| votes.get(backend).is_some_and(|vote| vote.is_down(needs_all))));
    unhealthy
}

/// The state of the vote on the weighted backends of one VIP family.
struct Quorum {
    is_service: bool,
    /// The most votes that any backend has.
    voters: usize,
    /// Half of the votes would leave no backend, so the checking nodes have most likely lost their routes.
    needs_all: bool,
    has_healthy_backend: bool,
}

impl Quorum {
    fn of(balancer: &Balancer, vip: IpAddr, all_votes: &BackendVotes) -> Quorum {
        let weighted = balancer.backends_of(vip).filter(|backend| backend.weight > 0);
        let votes: Vec<&Vote> = weighted.filter_map(|backend| all_votes.get(&backend.address)).collect();
        let is_service = balancer.options.service.is_some();
        let voters = votes.iter().map(|vote| vote.all).max().unwrap_or_default();

        let mut complete_votes = votes.iter().filter(|vote| !is_service || vote.all >= voters);
        let needs_all = complete_votes.all(|vote| vote.fails_half());
        let has_healthy_backend = votes.iter().any(|vote| !vote.is_down(needs_all));
        Quorum { is_service, voters, needs_all, has_healthy_backend }
    }

    /// Whether enough nodes have checked a new backend.
    fn admits(&self, vote: &Vote) -> bool {
        if self.is_service {
            // It waits for the slowest node, which needs a detour if its tunnel fails.
            vote.all >= self.voters
        } else {
            // With fewer votes, the slower nodes could vote it out again after it has taken connections.
            vote.all * 2 >= self.voters
        }
    }
}

pub fn holds_no_slot(backend: IpAddr, rings: &Rings) -> bool {
    !rings.values().any(|ring| ring.backends().binary_search(&backend).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::service;
    use crate::rings::repair_all;

    /// On veth pairs, each node reaches only itself.
    #[test]
    fn a_services_new_backend_waits_until_every_node_has_checked_it() {
        let service = service();
        let [old, new] = [0, 1].map(|at| service.backends[at].address);
        let rings = repair_all(&Rings::new(), &service, &[new].into());
        for (down, all, is_draining, expected) in
            [(0, 1, false, vec![new]), (2, 3, false, vec![]), (0, 1, true, vec![])]
        {
            let vote = |down, all| Vote { down, all, ..Vote::default() };
            let votes = [(old, vote(2, 3)), (new, vote(down, all))].into();
            let held = BTreeSet::from_iter([old].into_iter().chain(is_draining.then_some(new)));
            assert_eq!(
                Vec::from_iter(unhealthy(&service, [].iter(), &votes, Some(&rings), Some(&held))),
                expected
            );
        }
    }
}
