//! Collects the BGP sessions that the nodes report.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use sluice_crds::MAX_STATUS_SESSIONS;
use sluice_policy::BgpPeer;
use sluice_proto::v1::BgpSession;

use crate::nodes::registry::NodeRegistry;

#[derive(Debug, Default)]
pub struct BgpSessions<'a> {
    /// By peer uid, the name and the session of each reachable node.
    by_peer: BTreeMap<&'a str, Vec<(&'a str, &'a BgpSession)>>,
    /// The uid of each peer that has routes, and whether they are IPv4.
    routed: BTreeSet<(&'a str, bool)>,
}

impl<'a> BgpSessions<'a> {
    pub fn of(registry: &'a NodeRegistry, now: i64) -> BgpSessions<'a> {
        let mut all = BgpSessions::default();
        for (name, node) in registry.nodes().iter().filter(|(_, node)| !node.is_unreachable(now)) {
            for session in node.bgp.iter() {
                let uid = session.peer_uid.as_str();
                all.by_peer.entry(uid).or_default().push((name, session));
                all.routed.extend(session.announces_ipv4.then_some((uid, true)));
                all.routed.extend(session.announces_ipv6.then_some((uid, false)));
            }
        }
        all
    }

    pub(super) fn established(&self, uid: &str) -> Vec<&'a BgpSession> {
        let sessions = self.by_peer.get(uid).into_iter().flatten().map(|(_, session)| *session);
        sessions.filter(|session| session.is_established).collect()
    }

    /// Returns the sessions that a peer's status lists.
    pub fn listed(&self, uid: &str) -> Vec<BgpSession> {
        let mut sessions = self.by_peer.get(uid).cloned().unwrap_or_default();
        sessions.sort_by_key(|(_, session)| session.is_established);
        let named =
            |(node, session): (&str, &BgpSession)| BgpSession { node: node.to_owned(), ..session.clone() };
        sessions.into_iter().take(MAX_STATUS_SESSIONS).map(named).collect()
    }

    /// Returns a message if the VIP is meant for some of the peers, and none of those has a route of its IP family.
    pub fn unannounced(&self, vip: IpAddr, peers: &[Arc<BgpPeer>]) -> Option<String> {
        let mut covering = peers.iter().filter(|peer| peer.settings.covers(vip)).map(|peer| &peer.object);
        let name = &covering.clone().next()?.name;
        let is_routed = covering.any(|peer| self.routed.contains(&(peer.uid.as_str(), vip.is_ipv4())));
        (!is_routed).then(|| format!("no node announces {vip}: see the status of XdpBgpPeer {name}"))
    }
}
