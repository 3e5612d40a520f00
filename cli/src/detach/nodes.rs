//! Tracks each node's progress during a detach.

use std::collections::BTreeMap;

/// The maximum number of nodes that a message lists by name.
const MAX_LISTED: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// The node had an agent, whose programs are still attached.
    Enforcing,
    /// A detach pod exists for the node.
    Replaced,
    /// The detach pod has removed the programs.
    Clean,
}

/// The stage of each node, by node name.
#[derive(Debug, Default)]
pub struct Nodes(BTreeMap<String, Stage>);

impl Nodes {
    /// Advances the node to `stage`. Returns false if the node has already reached or passed that stage.
    pub fn advance(&mut self, node: &str, stage: Stage) -> bool {
        let is_further = self.0.get(node).is_none_or(|current| *current < stage);
        if is_further {
            self.0.insert(node.to_owned(), stage);
        }
        is_further
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns, for each node, whether it is detached.
    pub fn detached(&self) -> BTreeMap<String, bool> {
        self.0.iter().map(|(node, stage)| (node.clone(), *stage == Stage::Clean)).collect()
    }

    /// `wanted` is the expected number of nodes, including those without a pod so far.
    pub fn are_clean(&self, wanted: usize) -> bool {
        self.unreached(wanted).is_none()
    }

    /// Lists the nodes that are not detached, or returns `None` if all are.
    pub fn unreached(&self, wanted: usize) -> Option<String> {
        let unclean = self.0.iter().filter(|(_, stage)| **stage != Stage::Clean);
        let names: Vec<&str> = unclean.map(|(node, _)| node.as_str()).collect();
        let (named, others) = names.split_at(names.len().min(MAX_LISTED));
        let nodes_without_pod = wanted.saturating_sub(self.0.len());
        let more = others.len() + nodes_without_pod;
        match (named, more) {
            ([], 0) => None,
            (named, 0) => Some(named.join(", ")),
            ([], more) => Some(format!("{more} nodes that are not named above")),
            (named, more) => Some(format!("{}, and {more} more that are not named above", named.join(", "))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(stage: Stage, names: impl IntoIterator<Item = String>) -> Nodes {
        let mut nodes = Nodes::default();
        names.into_iter().for_each(|name| assert!(nodes.advance(&name, stage)));
        nodes
    }

    #[test]
    fn detached_nodes_stay_detached_and_unknown_nodes_are_unreached() {
        let mut nodes = nodes(Stage::Enforcing, ["a", "b"].map(str::to_owned));
        assert_eq!(nodes.unreached(0).as_deref(), Some("a, b"), "neither node has a detach pod");
        assert!(nodes.advance("a", Stage::Replaced) && nodes.advance("a", Stage::Clean));
        assert!(!nodes.advance("a", Stage::Replaced), "a terminating pod must not reset the stage");
        assert_eq!(nodes.unreached(2).as_deref(), Some("b"));
        assert!(nodes.advance("b", Stage::Clean) && nodes.are_clean(2));
        assert_eq!(nodes.unreached(5).as_deref(), Some("3 nodes that are not named above"));
    }

    #[test]
    fn a_long_list_of_unreached_nodes_is_truncated() {
        let nodes = nodes(Stage::Replaced, (1000..5000).map(|number| format!("n{number}")));
        let message = nodes.unreached(5000).expect("no node is detached");
        assert!(
            message.starts_with("n1000, n1001, ") && message.contains(", n1099, and 4900 more"),
            "{message}"
        );
    }
}
