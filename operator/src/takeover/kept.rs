//! Tracks the objects that nodes keep from a lost store, until they return or `recover` gives them up. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sluice_address_set::AddressSet;
use sluice_compile::filter_hash;
use sluice_index::{Class, Index, Snapshot};
use sluice_policy::{BLOCK_LIST, Filter};
use sluice_proto::v1::{Belongings, PlanSummary};

use super::AheadNode;
use super::brought::{Brought, id_of, is_block_filter};
use super::kept_class::{KeptClassBuilder, KeptObjects, KeptSets};
use super::returns::Returns;
use crate::planner::{FleetPlan, KeptClass};

/// The most that all nodes together can add to the store. A node whose objects exceed it waits.
const MAX_BROUGHT_BYTES: usize = 8 << 20;

/// It is stored as JSON, by name.
#[derive(Default, Serialize, Deserialize)]
pub struct Kept {
    /// By [`id_of`].
    brought: BTreeMap<String, Brought>,
    nodes: BTreeMap<String, Holder>,
}

/// The brought filters and peers that have not returned to one node, by position.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Holder {
    brought: String,
    filters: BTreeSet<usize>,
    peers: BTreeSet<usize>,
}

/// Nodes with the same key get the same plan, as far as their capabilities allow.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct GroupKey<'a> {
    class: &'a String,
    holder: &'a Holder,
    is_ahead: bool,
}

/// By node name.
pub type KeptByNode = BTreeMap<String, Arc<KeptObjects>>;

impl Kept {
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Replaces what the node keeps with what it has brought.
    pub fn note(&mut self, node: &str, belongings: &Belongings, summary: &PlanSummary) {
        self.forget(node);
        let id = id_of(belongings, summary);
        if !self.brought.contains_key(&id) {
            let used: usize = self.brought.values().map(|brought| brought.bytes).sum();
            match Brought::read(belongings, summary) {
                Some(brought) if used + brought.bytes <= MAX_BROUGHT_BYTES => {
                    self.brought.insert(id.clone(), brought)
                }
                _ => {
                    return tracing::warn!(
                        node,
                        "the node's objects exceed the limits, so it can keep none of them"
                    );
                }
            };
        }
        let brought = &self.brought[&id];
        let filters = (0..brought.filters.len()).collect();
        let peers = (0..brought.peers.len()).collect();
        self.nodes.insert(node.to_owned(), Holder { brought: id, filters, peers });
    }

    pub fn forget(&mut self, node: &str) {
        if self.nodes.remove(node).is_some() {
            self.remove_unused();
        }
    }

    fn remove_unused(&mut self) {
        let used: BTreeSet<&String> = self.nodes.values().map(|holder| &holder.brought).collect();
        self.brought.retain(|id, _| used.contains(id));
    }

    pub fn unblock(&mut self, addresses: &AddressSet) {
        for blocks in self.brought.values_mut().filter_map(|brought| brought.sets.get_mut(BLOCK_LIST)) {
            blocks.remove(addresses);
        }
    }

    pub fn brought_by(&self, node: &str) -> Option<&Brought> {
        self.brought.get(&self.nodes.get(node)?.brought)
    }

    /// Lets each node keep a staged filter that returns in the version that it has.
    pub fn inherit_filters(&self, index: &mut Index) {
        for (node, holder) in &self.nodes {
            let Some(brought) = self.brought.get(&holder.brought) else { continue };
            index.inherit_filters(node, |filter: &Filter| {
                let mut kept = holder.filters.iter().filter_map(|position| brought.filters.get(*position));
                kept.any(|kept| {
                    kept.enforced().name == filter.object.name && kept.hash == filter_hash(filter)
                })
            });
        }
    }

    /// Returns the classes of the nodes that keep anything, and what each node keeps. Adds the kept sets to the snapshot.
    pub fn classes(
        &mut self,
        index: &Index,
        snapshot: &mut Snapshot,
        ahead: &BTreeMap<String, AheadNode>,
        is_paused: bool,
    ) -> (Vec<KeptClass>, KeptByNode) {
        let mut classes = Vec::new();
        let mut by_node = KeptByNode::new();
        if self.is_empty() {
            return (classes, by_node);
        }
        let returns = Returns::new(index, snapshot);
        self.brought.values_mut().for_each(|brought| brought.remove_returned(&returns));

        let mut groups = BTreeMap::<GroupKey, BTreeSet<String>>::new();
        for (node, holder) in &self.nodes {
            let Some(class) = snapshot.node_class.get(node) else { continue };
            let key = GroupKey { class, holder, is_ahead: ahead.contains_key(node) };
            groups.entry(key).or_default().insert(node.clone());
        }

        let mut sets = KeptSets::default();
        for (GroupKey { class, holder, is_ahead }, nodes) in groups {
            let (Some(brought), Some(node)) = (self.brought.get(&holder.brought), nodes.first()) else {
                continue;
            };
            let class = Class { nodes: nodes.clone(), ..snapshot.classes[class].clone() };
            let mut builder = KeptClassBuilder::new(&returns, brought, node, class, is_paused);
            let filters = holder.filters.iter().filter_map(|position| brought.filters.get(*position));
            for filter in filters.filter(|filter| !brought.is_spent(&filter.carried.filter, &returns)) {
                builder.add_filter(filter);
            }
            for peer in holder.peers.iter().filter_map(|position| brought.peers.get(*position)) {
                builder.add_peer(peer);
            }
            for balancer in &brought.balancers {
                builder.add_balancer(balancer);
            }

            let (class, objects) = builder.finish(&mut sets);
            classes.push(KeptClass { is_ahead, ..class });
            if !objects.losses.is_empty() {
                let objects = Arc::new(objects);
                by_node.extend(nodes.into_iter().map(|node| (node, objects.clone())));
            }
        }
        sets.add_to(snapshot);
        (classes, by_node)
    }

    /// Forgets each filter and peer that a node gets from the source in these plans. Its deletion then takes effect as usual.
    pub fn forget_returned(&mut self, index: &Index, plans: &FleetPlan, ahead: &BTreeMap<String, AheadNode>) {
        if self.is_empty() {
            return;
        }
        let returns = Returns::new(index, &plans.snapshot);
        self.nodes.retain(|node, holder| {
            let Some(brought) = self.brought.get(&holder.brought) else { return false };
            // Until the node follows this store, it has none of the source's versions.
            if ahead.contains_key(node) {
                return true;
            }
            holder.filters.retain(|position| {
                let Some(kept) = brought.filters.get(*position) else { return false };
                let filter = &kept.carried.filter;
                let has_blocks = is_block_filter(filter) && brought.blocks().is_some();
                let is_missing =
                    returns.loss(node, &kept.enforced()).is_some() || is_withheld(filter, node, plans);
                !brought.is_spent(filter, &returns) && (is_missing || has_blocks)
            });
            holder.peers.retain(|position| {
                brought.peers.get(*position).is_some_and(|peer| !returns.has_peer(node, peer))
            });
            !holder.filters.is_empty() || !holder.peers.is_empty() || !brought.balancers.is_empty()
        });
        self.remove_unused();
    }

    /// Returns the next time at which a kept filter or the last timed block ends, in Unix milliseconds.
    pub fn next_expiry(&self, now: i64) -> Option<i64> {
        let filters = self.brought.values().flat_map(|brought| &brought.filters);
        let of_blocks = self.brought.values().filter_map(|brought| brought.blocks()?.last_expiry());
        filters.filter_map(|kept| kept.carried.filter.expires).chain(of_blocks).filter(|at| *at > now).min()
    }
}

/// Whether the source's filter of the same name does not fit the node.
fn is_withheld(former: &Filter, node: &str, plans: &FleetPlan) -> bool {
    let Some((degraded, class)) = plans.degraded.get(node).zip(plans.snapshot.class_of(node)) else {
        return false;
    };
    class.objects().any(|object| {
        object.kind == former.object.kind
            && object.name == former.object.name
            && degraded.of_policy(&object.uid).is_some()
    })
}
