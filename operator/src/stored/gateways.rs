//! The stored gateways and resolvers of the nodes. With them, a new leader plans the same exceptions for feeds before any agent
//! has reconnected.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use sluice_index::IndexState;
use sluice_raft::{Blob, Bytes, State};

/// By node name.
#[derive(Debug, Default, Serialize, Deserialize)]
struct GatewaysAndResolvers(BTreeMap<String, BTreeSet<IpAddr>>);

impl Blob for GatewaysAndResolvers {
    const KEY: &'static str = "gateways-and-resolvers";
}

/// Returns the key and the bytes to commit with the index, or `None` if they are committed already.
pub fn entry(state: &IndexState, committed: &State) -> Option<(String, Bytes)> {
    let mut by_node = BTreeMap::new();
    for (name, node) in state.nodes.iter().filter(|(_, node)| !node.gateways_and_resolvers.is_empty()) {
        by_node.insert(name.clone(), node.gateways_and_resolvers.clone());
    }
    let stored = committed.blob::<GatewaysAndResolvers>().unwrap_or_default();
    if stored.0 == by_node { None } else { Some(GatewaysAndResolvers(by_node).entry()) }
}

/// Adds the committed gateways and resolvers to the nodes of an index.
pub fn restore(state: &mut IndexState, committed: &State) {
    let stored = committed.blob::<GatewaysAndResolvers>().unwrap_or_default();
    for (name, addresses) in &stored.0 {
        if let Some(node) = state.nodes.get_mut(name) {
            node.gateways_and_resolvers.clone_from(addresses);
        }
    }
}

#[cfg(test)]
mod tests {
    use sluice_index::Node;

    use super::*;
    use crate::stored::index;

    #[test]
    fn they_survive_a_restart_outside_the_index() {
        let mut state = IndexState::default();
        state.nodes.insert("edge-1".to_owned(), Node::default());
        let plain_index = index::entry(&state);
        assert_eq!(entry(&state, &State::default()), None);

        let node = Node { gateways_and_resolvers: [IpAddr::from([192, 0, 2, 1])].into(), ..Node::default() };
        state.nodes.insert("edge-1".to_owned(), node);
        assert_eq!(index::entry(&state), plain_index);

        let mut committed = State::default();
        committed.blobs = entry(&state, &committed).into_iter().chain([plain_index]).collect();
        assert_eq!(index::read(&committed).expect("an index").nodes, state.nodes);
        assert_eq!(entry(&state, &committed), None);
    }
}
