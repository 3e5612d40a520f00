//! Finds the selected nodes that should run an agent but from which none has ever connected.
//!
//! No policy is enforced on such a node.

use std::collections::BTreeMap;
use std::sync::Arc;

use sluice_policy::{Balancer, BgpPeer, Filter, NodeSelector};

use crate::desired::NodeObject;
use crate::selector_index::SelectorIndex;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingAgent {
    pub node: Arc<str>,
    /// The node's creation time in Unix milliseconds.
    pub since: i64,
}

/// Returns the nodes without an agent that each policy selects, by policy uid.
pub(crate) fn missing_agents<'a>(
    nodes: impl Iterator<Item = (&'a String, &'a NodeObject)>,
    filters: &[Arc<Filter>],
    balancers: &[Arc<Balancer>],
    bgp_peers: &[Arc<BgpPeer>],
) -> BTreeMap<String, Arc<[MissingAgent]>> {
    let filters = filters.iter().map(|filter| (&filter.object.uid, &filter.nodes));
    let balancers = balancers.iter().map(|balancer| (&balancer.object.uid, &balancer.nodes));
    let peers = bgp_peers.iter().map(|peer| (&peer.object.uid, &peer.nodes));
    let policies: Vec<(&String, &NodeSelector)> = filters.chain(balancers).chain(peers).collect();
    let selectors = SelectorIndex::of(policies.iter().map(|(_, selector)| Some(*selector)));
    let mut missing: BTreeMap<&String, Vec<MissingAgent>> = BTreeMap::new();
    for (name, node) in nodes {
        let agent = MissingAgent { node: name.as_str().into(), since: node.since };
        for (uid, selector) in
            selectors.candidates(&node.labels).into_iter().map(|position| policies[position])
        {
            if selector.matches(&node.labels) {
                missing.entry(uid).or_default().push(agent.clone());
            }
        }
    }
    missing.into_iter().map(|(uid, nodes)| (uid.clone(), nodes.into())).collect()
}
