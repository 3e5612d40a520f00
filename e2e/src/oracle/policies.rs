//! Fixed test policies, each covering one part of the policy semantics.

mod actions;
mod failsafe;
mod link;
mod many;
mod matching;
mod network;
pub mod patterns;
mod payload;
mod services;
mod sets;

use sluice_policy::{Filter, Hook};

use super::node::Node;

pub use many::before_others;
pub use services::balancer_alone;
pub use sets::one_of_each as one_of_each_set;

/// Returns a named node for each fixed policy.
pub fn hand_made() -> anyhow::Result<Vec<(&'static str, Node)>> {
    let filters =
        [matching::sets(), link::sets(), network::sets(), payload::sets(), actions::sets(), patterns::sets()];
    let filters = filters.into_iter().flatten().chain(failsafe::sets());
    let mut nodes: Vec<_> = filters
        .map(|(name, filters)| Ok((name, Node::new(filters, Vec::new())?)))
        .collect::<anyhow::Result<_>>()?;
    nodes.extend(services::nodes()?);
    nodes.extend(sets::nodes()?);
    nodes.push(("ports alone", ports_alone()?));
    Ok(nodes)
}

/// Returns a subset of [`hand_made`], combined with a thousand other rules.
pub fn hand_made_among_many() -> anyhow::Result<Vec<(&'static str, Node)>> {
    let filters =
        matching::sets().into_iter().chain(payload::sets()).chain(actions::sets()).chain(patterns::sets());
    let nodes =
        filters.map(|(name, filters)| Ok((name, Node::new(many::before_others(filters), Vec::new())?)));
    let at_xdp = |(_, filters): &(_, Vec<Filter>)| filters[0].hook == Hook::Xdp;
    let behind = actions::sets().into_iter().chain(failsafe::sets().into_iter().filter(at_xdp));
    let behind =
        behind.map(|(name, filters)| Ok((name, Node::new(many::behind_others(filters), Vec::new())?)));
    nodes.chain(behind).chain([Ok(("address sets", sets::among_many()?))]).collect()
}

/// Returns a node with more rules than a rule bitmap has bits. Their matches differ only in the ports.
pub fn ports_alone() -> anyhow::Result<Node> {
    Node::new(many::ports_alone(), Vec::new())
}

/// Returns [`one_of_each`] followed by a thousand other rules.
pub fn one_of_each_among_many() -> anyhow::Result<Node> {
    Node::new(many::before_others(matching::one_of_each()), Vec::new())
}

/// Returns a node with one rule for each kind of match. The corpus hits every rule.
pub fn one_of_each() -> anyhow::Result<Node> {
    Node::new(matching::one_of_each(), Vec::new())
}
