//! How far the nodes of a cluster have come.

use std::collections::BTreeMap;

/// Nodes that are named one by one.
const NAMED: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// By the agent that was there.
    Enforces,
    /// There is a pod in the agent's place.
    Replaced,
    Clean,
}

/// By name.
#[derive(Debug, Default)]
pub struct Nodes(BTreeMap<String, Stage>);

impl Nodes {
    /// Whether that is further than it was; a node never goes back.
    pub fn reach(&mut self, node: &str, stage: Stage) -> bool {
        let is_further = self.0.get(node).is_none_or(|known| *known < stage);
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

    /// `wanted`: how many there are, also of those that nothing was heard of yet.
    pub fn are_clean(&self, wanted: usize) -> bool {
        self.unreached(wanted).is_none()
    }

    /// Names those that are not clean, if any.
    pub fn unreached(&self, wanted: usize) -> Option<String> {
        let unclean = self.0.iter().filter(|(_, stage)| **stage != Stage::Clean);
        let names: Vec<&str> = unclean.map(|(node, _)| node.as_str()).collect();
        let (named, others) = names.split_at(names.len().min(NAMED));
        let more = others.len() + wanted.saturating_sub(self.0.len());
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
        names.into_iter().for_each(|name| assert!(nodes.reach(&name, stage)));
        nodes
    }

    #[test]
    fn a_node_is_clean_once_it_was_and_not_because_nothing_is_known_of_it() {
        let mut nodes = nodes(Stage::Enforces, ["a", "b"].map(str::to_owned));
        assert_eq!(nodes.unreached(0).as_deref(), Some("a, b"), "no pod took their agents' place");
        assert!(nodes.reach("a", Stage::Replaced) && nodes.reach("a", Stage::Clean));
        assert!(!nodes.reach("a", Stage::Replaced), "its pod ends");
        assert_eq!(nodes.unreached(2).as_deref(), Some("b"));
        assert!(nodes.reach("b", Stage::Clean) && nodes.are_clean(2));
        assert_eq!(nodes.unreached(5).as_deref(), Some("3 nodes that are not named above"));
    }

    #[test]
    fn of_thousands_the_first_are_named() {
        let nodes = nodes(Stage::Replaced, (1000..5000).map(|number| format!("n{number}")));
        let said = nodes.unreached(5000).expect("none is clean");
        assert!(said.starts_with("n1000, n1001, ") && said.contains(", n1099, and 4900 more"), "{said}");
    }
}
