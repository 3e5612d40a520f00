//! Stores nodes, child lists and leaves without duplicates.

use std::collections::HashMap;

use sluice_abi::{Node, family, leaf};

#[derive(Default)]
pub struct Store {
    pub nodes: Vec<Node>,
    pub children: Vec<u32>,
    /// The concatenated regions of all leaves, for each family.
    pub leaves: [Vec<u32>; family::COUNT],
    known: Known,
}

/// These maps are never iterated, so the output stays deterministic.
#[derive(Default)]
struct Known {
    nodes: HashMap<Node, u32>,
    children: HashMap<Vec<u32>, u32>,
    leaves: [HashMap<Vec<u32>, u32>; family::COUNT],
}

impl Store {
    /// Stores a leaf and returns its child reference.
    pub fn leaf(&mut self, family_index: usize, regions: &[u32]) -> u32 {
        if regions.is_empty() {
            return leaf::EMPTY;
        }
        if let Some(child) = self.known.leaves[family_index].get(regions) {
            return *child;
        }
        let child = leaf::of(self.leaves[family_index].len() as u32, regions.len() as u32);
        self.leaves[family_index].extend(regions);
        self.known.leaves[family_index].insert(regions.to_vec(), child);
        child
    }

    /// Stores a node and returns its child reference. A node whose children are all equal is replaced by that
    /// child.
    pub fn node(&mut self, node: Node, children: Vec<u32>) -> u32 {
        if children.iter().all(|child| *child == children[0]) {
            return children[0];
        }
        let first = match self.known.children.get(&children) {
            Some(first) => *first,
            None => {
                let first = self.children.len() as u32;
                self.children.extend(&children);
                self.known.children.insert(children, first);
                first
            }
        };
        let node = Node { children: first, ..node };
        *self.known.nodes.entry(node).or_insert_with(|| {
            self.nodes.push(node);
            self.nodes.len() as u32 - 1
        })
    }
}
