//! The stored gateways, resolvers and SSH ports of the nodes. With them, a new leader makes the same plans before any agent has
//! reconnected. They are not in the index, because the previous release could not read it then.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use sluice_index::IndexState;
use sluice_raft::{Blob, Bytes, State};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Surroundings {
    gateways_and_resolvers: BTreeSet<IpAddr>,
    ssh_ports: BTreeSet<u16>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct ByNode(BTreeMap<String, Surroundings>);

impl Blob for ByNode {
    const KEY: &'static str = "node-surroundings";
}

/// Returns the key and the bytes to commit with the index, or `None` if they are committed already.
pub fn entry(state: &IndexState, committed: &State) -> Option<(String, Bytes)> {
    let mut by_node = BTreeMap::new();
    for (name, node) in &state.nodes {
        let surroundings = Surroundings {
            gateways_and_resolvers: node.gateways_and_resolvers.clone(),
            ssh_ports: node.ssh_ports.clone(),
        };
        if surroundings != Surroundings::default() {
            by_node.insert(name.clone(), surroundings);
        }
    }
    let stored = committed.blob::<ByNode>().unwrap_or_default();
    if stored.0 == by_node { None } else { Some(ByNode(by_node).entry()) }
}

/// Adds the committed surroundings to the nodes of an index.
pub fn restore(state: &mut IndexState, committed: &State) {
    let stored = committed.blob::<ByNode>().unwrap_or_default();
    for (name, surroundings) in &stored.0 {
        if let Some(node) = state.nodes.get_mut(name) {
            node.gateways_and_resolvers.clone_from(&surroundings.gateways_and_resolvers);
            node.ssh_ports.clone_from(&surroundings.ssh_ports);
        }
    }
}

#[cfg(test)]
mod tests {
    use sluice_index::Node;

    use super::*;
    use crate::stored::index;
    use crate::stored::index_edits::INDEX;

    #[test]
    fn they_survive_a_restart_outside_the_index() {
        let mut state = IndexState::default();
        state.nodes.insert("edge-1".to_owned(), Node::default());
        let plain_index = state.encode();
        assert_eq!(entry(&state, &State::default()), None);

        let node = Node {
            gateways_and_resolvers: [IpAddr::from([192, 0, 2, 1])].into(),
            ssh_ports: [2222].into(),
            ..Node::default()
        };
        state.nodes.insert("edge-1".to_owned(), node);
        assert_eq!(state.encode(), plain_index);

        let mut committed = State::default();
        committed.blobs =
            entry(&state, &committed).into_iter().chain([(INDEX.to_owned(), plain_index.into())]).collect();
        assert_eq!(index::read(&committed).expect("an index").nodes, state.nodes);
        assert_eq!(entry(&state, &committed), None);
    }
}
