//! Connects the escalations of floods to the index.

use std::net::IpAddr;

use sluice_flood::mitigation::{Mitigation, Network};
use sluice_index::{Index, IndexEntry, UpstreamRequest};
use sluice_plan::Discard;
use sluice_policy::BgpPeer;

pub struct IndexedNetwork<'a>(pub &'a Index);

impl IndexedNetwork<'_> {
    /// Returns the request of an announced escalation. A blackhole's address is checked again, because a node may have taken it.
    pub fn request(&self, record: &Mitigation) -> Option<UpstreamRequest> {
        let protection =
            self.0.protections().find(|protection| protection.object.uid == record.protection_uid)?;
        let upstream = protection.upstream.as_ref()?;
        let announcement = record.to_announcement(upstream)?;
        let is_ours = matches!(announcement.discard, Discard::Blackhole { address, .. } if self.is_infrastructure(address));
        let obstacle = is_ours.then(|| "the address now belongs to the cluster or a BGP peer".to_owned());
        Some(UpstreamRequest { peers: upstream.peers.clone(), announcement, obstacle })
    }

    fn peers(&self) -> impl Iterator<Item = &BgpPeer> {
        self.0.state().entries.values().filter_map(IndexEntry::bgp_peer)
    }
}

impl Network for IndexedNetwork<'_> {
    fn is_infrastructure(&self, address: IpAddr) -> bool {
        self.peers().any(|peer| peer.settings.address.ip() == address)
            || self.0.cluster_addresses().contains(address)
    }

    fn is_speaker(&self, node: &str, peers: &[String]) -> bool {
        let mut named = self.peers().filter(|peer| peers.contains(&peer.object.name));
        self.0.labels(node).is_some_and(|labels| named.any(|peer| peer.nodes.matches(labels)))
    }
}
