//! Derives the networks that may read the metrics of the operator and the agents.

use sluice_index::Index;
use sluice_plan::Fleet;
use sluice_raft::{Blob, Bytes, State, TrustedNetworks};
use sluice_telemetry::is_private;

/// Returns the record to commit, if it has changed. `fleet` has the addresses of the administrators' host names.
pub fn entry(index: &Index, fleet: &Fleet, committed: &State) -> Option<(String, Bytes)> {
    // The nodes of a cluster are unknown until the source has been read.
    if !index.desired().synced {
        return None;
    }
    let cluster = index.cluster_addresses();
    // Private networks may always read metrics. Without them, most clusters have nothing to send.
    let public = cluster.iter().chain(fleet.admin_prefixes()).filter(|prefix| !is_private(*prefix));
    let trusted = TrustedNetworks::new(public.map(|prefix| prefix.to_string()).collect());
    if trusted == *committed.blob::<TrustedNetworks>().unwrap_or_default() {
        return None;
    }
    Some(trusted.entry())
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;
    use std::sync::Arc;

    use sluice_index::{Desired, Node};
    use sluice_plan::AdminNetwork;

    use super::*;

    #[test]
    fn public_nodes_and_administrators_are_committed_once() {
        let mut index = Index::default();
        let addresses = [IpAddr::from([10, 0, 0, 1]), IpAddr::from([198, 51, 100, 1])].into();
        index.set_node("edge-1", Node { addresses, ..Node::default() });
        let admin_networks = vec![AdminNetwork::Prefix("203.0.113.0/24".parse().unwrap())];
        let fleet = Fleet { admin_networks, ..Fleet::default() };
        let mut committed = State::default();
        assert_eq!(entry(&index, &fleet, &committed), None, "the source is unread");

        index.update(Arc::new(Desired { synced: true, ..Desired::default() }));
        let (key, bytes) = entry(&index, &fleet, &committed).unwrap();
        committed.blobs.insert_mut(key, bytes);
        assert_eq!(
            committed.blob::<TrustedNetworks>().unwrap().prefixes,
            ["198.51.100.1/32", "203.0.113.0/24"]
        );
        assert_eq!(entry(&index, &fleet, &committed), None);
    }
}
