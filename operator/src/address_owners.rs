//! Gives each address of a pool with a webhook to one node, and has the webhook move it there.
//!
//! The leader commits each choice before it calls the webhook. A new leader therefore keeps the nodes, and its calls have a later epoch.

mod caller;
mod liveness;
mod suitability;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use sluice_balance::leader::Assignment;
use sluice_index::{Desired, Monotonic, Snapshot};
use sluice_plan::Epoch;
use sluice_policy::AddressPool;
use sluice_problem::{Problem, Reason};
use sluice_raft::{Blob, Bytes, State};
use sluice_status::NodeRegistry;
use tokio::sync::mpsc;

pub use caller::Outcome;
use caller::{Caller, Request};
use liveness::Liveness;
use suitability::suitability;

/// Providers move IPv6 addresses in prefixes of this length.
const IPV6_PREFIX: u8 = 64;
const OUTCOME_QUEUE: usize = 64;

/// The node of each address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Owners(BTreeMap<IpAddr, Owner>);

impl Blob for Owners {
    const KEY: &'static str = "address-owners";
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Owner {
    node: String,
    /// The webhook has moved the address to this node.
    is_confirmed: bool,
}

pub struct AddressOwners {
    owners: Owners,
    /// The addresses that no node can serve yet.
    unassigned: BTreeSet<IpAddr>,
    assignments: BTreeMap<IpNet, Assignment>,
    /// The error of each address's last call, if that has failed.
    failures: BTreeMap<IpAddr, String>,
    liveness: Liveness,
    callers: BTreeMap<IpAddr, Caller>,
    outcome_sender: mpsc::Sender<Outcome>,
    outcomes: mpsc::Receiver<Outcome>,
}

/// The addresses that move together.
#[derive(Default)]
struct Block<'a> {
    addresses: BTreeSet<IpAddr>,
    /// The uid of their first load balancer, so that both addresses of a dual-stack Service choose the same node.
    seed: &'a str,
}

impl AddressOwners {
    pub fn restore(committed: &State) -> AddressOwners {
        let owners = Owners::clone(&committed.blob().unwrap_or_default());
        let assignment =
            |(address, owner): (&IpAddr, &Owner)| (prefix_of(*address), Assignment::to(owner.node.clone()));
        let (outcome_sender, outcomes) = mpsc::channel(OUTCOME_QUEUE);
        AddressOwners {
            assignments: owners.0.iter().map(assignment).collect(),
            owners,
            unassigned: BTreeSet::new(),
            failures: BTreeMap::new(),
            liveness: Liveness::default(),
            callers: BTreeMap::new(),
            outcome_sender,
            outcomes,
        }
    }

    /// Chooses the nodes. Returns true if there is a choice to commit.
    pub fn update(
        &mut self,
        snapshot: &Snapshot,
        desired: &Desired,
        registry: &NodeRegistry,
        now: Monotonic,
    ) -> bool {
        let blocks = blocks(snapshot);
        self.assignments.retain(|prefix, _| blocks.contains_key(prefix));
        self.liveness.watch(self.assignments.values().filter_map(Assignment::node), desired, registry);

        let mut owners = Owners::default();
        self.unassigned.clear();
        for (prefix, Block { addresses, seed }) in blocks {
            let nodes = registry.nodes().iter().filter(|(name, _)| snapshot.node_class.contains_key(*name));
            let suitabilities = nodes.map(|(name, node)| {
                let is_alive = self.liveness.is_alive(name, node, now);
                (name.as_str(), suitability(node, &addresses, snapshot.is_out_of_service(name), is_alive))
            });
            let assignment = self.assignments.entry(prefix).or_default();
            assignment.update(&suitabilities.collect(), seed, now.0);
            let Some(node) = assignment.node() else {
                self.unassigned.extend(addresses);
                continue;
            };
            for address in addresses {
                let is_confirmed =
                    self.owners.0.get(&address).is_some_and(|old| old.node == node && old.is_confirmed);
                owners.0.insert(address, Owner { node: node.to_owned(), is_confirmed });
            }
        }
        self.failures.retain(|address, _| owners.0.contains_key(address));
        let has_changed = owners != self.owners;
        self.owners = owners;
        has_changed
    }

    /// Returns the monotonic time at which a choice may change without an event.
    pub fn next_deadline(&self, now: Monotonic) -> Option<Monotonic> {
        let moves = self.assignments.values().filter_map(Assignment::next_deadline).map(Monotonic);
        moves.chain(self.liveness.next_check(now)).min()
    }

    /// Returns the record to commit, unless it is committed.
    pub fn entry(&self, committed: &State) -> Option<(String, Bytes)> {
        (self.owners != *committed.blob::<Owners>().unwrap_or_default()).then(|| self.owners.entry())
    }

    /// Tells the webhooks about the choices that were committed in this epoch.
    pub fn call_webhooks(&mut self, snapshot: &Snapshot, desired: &Desired, epoch: Epoch) {
        let mut previous = std::mem::take(&mut self.callers);
        for (&address, Owner { node, .. }) in &self.owners.0 {
            let Some(name) = AddressPool::webhook_of(&snapshot.pools, address) else { continue };
            let Some(webhook) = snapshot.fleet.address_webhooks.iter().find(|webhook| webhook.name == name)
            else {
                self.failures.insert(address, format!("the fleet configuration has no webhook {name}"));
                continue;
            };
            let provider_id = desired.nodes.as_ref().and_then(|nodes| nodes.get(node)?.provider_id.clone());
            let request = Request { webhook: webhook.clone(), node: node.clone(), provider_id, epoch };
            let caller = match previous.remove(&address) {
                Some(caller) => caller.with_request(request),
                None => Caller::start(address, request, self.outcome_sender.clone()),
            };
            self.callers.insert(address, caller);
        }
    }

    pub async fn next_outcome(&mut self) -> Option<Outcome> {
        self.outcomes.recv().await
    }

    /// Records the result of a call. Returns true if there is a confirmation to commit.
    ///
    /// A failed repetition leaves the address where it is, so it keeps its confirmation.
    pub fn record(&mut self, Outcome { address, node, result }: Outcome) -> bool {
        let Some(owner) = self.owners.0.get_mut(&address) else { return false };
        let was_confirmed = owner.is_confirmed;
        if owner.node != node {
            // Even a call that has failed may have moved the address.
            owner.is_confirmed = false;
        } else if let Err(error) = result {
            if self.failures.get(&address) != Some(&error) {
                tracing::warn!(%address, node, error, "the webhook has not confirmed the address's node; retrying");
            }
            self.failures.insert(address, error);
        } else {
            if !was_confirmed {
                tracing::info!(%address, node, "the webhook has moved the address");
            }
            self.failures.remove(&address);
            owner.is_confirmed = true;
        }
        owner.is_confirmed != was_confirmed
    }

    /// Returns those of `addresses` that a webhook has moved, each with its node.
    pub fn confirmed(&self, addresses: &[IpAddr]) -> Vec<(IpAddr, String)> {
        let with_node = |address: &IpAddr| {
            let owner = self.owners.0.get(address).filter(|owner| owner.is_confirmed)?;
            Some((*address, owner.node.clone()))
        };
        addresses.iter().filter_map(with_node).collect()
    }

    /// Returns the problem if the address waits for its webhook.
    pub fn unconfirmed(&self, address: IpAddr) -> Option<Problem> {
        if self.unassigned.contains(&address) {
            return Some(Problem::new(
                Reason::Pending,
                format!("waiting for a node that can serve {address}"),
            ));
        }
        let Owner { node, .. } = self.owners.0.get(&address).filter(|owner| !owner.is_confirmed)?;
        Some(match self.failures.get(&address) {
            Some(error) => Problem::new(
                Reason::NotAnnounced,
                format!("the pool's webhook has not moved {address} to node {node}: {error}"),
            ),
            None => Problem::new(
                Reason::Pending,
                format!("waiting for the pool's webhook to move {address} to node {node}"),
            ),
        })
    }
}

/// Returns the VIPs whose pool has a webhook.
fn blocks(snapshot: &Snapshot) -> BTreeMap<IpNet, Block<'_>> {
    let mut blocks = BTreeMap::new();
    if snapshot.pools.iter().all(|pool| pool.webhook.is_none()) {
        return blocks;
    }
    for balancer in &snapshot.balancers {
        for &address in &balancer.addresses {
            if AddressPool::webhook_of(&snapshot.pools, address).is_some() {
                let first = Block { seed: &balancer.object.uid, ..Block::default() };
                blocks.entry(prefix_of(address)).or_insert(first).addresses.insert(address);
            }
        }
    }
    blocks
}

fn prefix_of(address: IpAddr) -> IpNet {
    match address {
        IpAddr::V4(_) => IpNet::from(address),
        IpAddr::V6(_) => IpNet::new_assert(address, IPV6_PREFIX).trunc(),
    }
}
