//! Collects the BGP sessions that the nodes report.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use sluice_crds::MAX_STATUS_SESSIONS;
use sluice_index::Monotonic;
use sluice_policy::BgpPeer;
use sluice_proto::v1::BgpSession;

use crate::nodes::layer2_state::MAX_INTERFACE_NAME_CHARS;
use crate::nodes::registry::NodeRegistry;

#[derive(Debug, Default)]
pub struct BgpSessions<'a> {
    /// By peer uid, the name and the session of each reachable node.
    by_peer: BTreeMap<&'a str, Vec<(&'a str, &'a BgpSession)>>,
}

impl<'a> BgpSessions<'a> {
    pub fn of(registry: &'a NodeRegistry, now: Monotonic) -> BgpSessions<'a> {
        let mut sessions = BgpSessions::default();
        for (name, node) in registry.nodes().iter().filter(|(_, node)| !node.is_unreachable(now)) {
            for session in node.bgp.iter() {
                sessions.by_peer.entry(&session.peer_uid).or_default().push((name, session));
            }
        }
        sessions
    }

    pub(super) fn established(&self, uid: &str) -> Vec<&'a BgpSession> {
        let sessions = self.by_peer.get(uid).into_iter().flatten().map(|(_, session)| *session);
        sessions.filter(|session| session.is_established).collect()
    }

    /// Returns the sessions that a peer's status lists. Those that are not established come first.
    pub fn listed(&self, uid: &str) -> Vec<BgpSession> {
        let mut sessions = self.by_peer.get(uid).cloned().unwrap_or_default();
        sessions.sort_by_key(|(_, session)| session.is_established);
        let with_node_name = |(node, session): (&str, &BgpSession)| BgpSession {
            node: node.to_owned(),
            routes: None,
            ..session.clone()
        };
        sessions.into_iter().take(MAX_STATUS_SESSIONS).map(with_node_name).collect()
    }

    /// Returns a message if the VIP is meant for some of the peers, and no node both announces it to one and serves it.
    pub fn unannounced(&self, vip: IpAddr, peers: &[Arc<BgpPeer>]) -> Option<String> {
        let covering: Vec<_> =
            peers.iter().filter(|peer| peer.settings.covers(vip)).map(|peer| &peer.object).collect();
        let first_peer = &covering.first()?.name;

        let mut established = Vec::new();
        for peer in &covering {
            for &(node, session) in self.by_peer.get(peer.uid.as_str()).into_iter().flatten() {
                if session.is_established {
                    established.push((&peer.name, node, session));
                }
            }
        }
        if established.iter().any(|(.., session)| carries(session, vip)) {
            return None;
        }

        for (peer, node, session) in &established {
            if let Some(routes) = &session.routes
                && !routes.unbalanced_interface.is_empty()
            {
                let interface: String =
                    routes.unbalanced_interface.chars().take(MAX_INTERFACE_NAME_CHARS).collect();
                return Some(format!(
                    "XdpBgpPeer {peer} sends the traffic for {vip} to {interface} on node {node}, where the load balancer does \
                     not run: add that to spec.interfaces"
                ));
            }
        }
        Some(match established.first() {
            Some((peer, ..)) => format!(
                "no node announces {vip}: the nodes that have a session with XdpBgpPeer {peer} cannot serve it, or the session \
                 lacks its IP family: compare the nodeSelectors, and see the peer's status.sessions"
            ),
            None => format!("no node announces {vip}: see the status of XdpBgpPeer {first_peer}"),
        })
    }
}

/// Whether the session announces the VIP.
pub(super) fn carries(session: &BgpSession, vip: IpAddr) -> bool {
    let Some(routes) = &session.routes else { return false };
    match vip {
        IpAddr::V4(vip) => routes.ipv4.as_chunks().0.binary_search(&vip.octets()).is_ok(),
        IpAddr::V6(vip) => routes.ipv6.as_chunks().0.binary_search(&vip.octets()).is_ok(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use sluice_crds::XdpBgpPeer;
    use sluice_proto::v1::BgpRoutes;

    use super::*;

    fn unannounced(routes: Option<BgpRoutes>, vip: &str) -> Option<String> {
        let spec = json!({"address": "192.0.2.1", "asn": 64512, "localAsn": 64513});
        let peer = XdpBgpPeer::new("border", serde_json::from_value(spec).unwrap());
        let session = BgpSession { is_established: true, routes, ..BgpSession::default() };
        let sessions = BgpSessions { by_peer: [("", vec![("edge-1", &session)])].into() };
        sessions.unannounced(vip.parse().unwrap(), &[Arc::new(sluice_admit::admit_bgp_peer(&peer).unwrap())])
    }

    #[test]
    fn the_route_of_one_vip_does_not_count_for_another() {
        let routes = || BgpRoutes { ipv4: vec![203, 0, 113, 9, 203, 0, 113, 11], ..BgpRoutes::default() };
        assert_eq!(unannounced(Some(routes()), "203.0.113.11"), None);
        for vip in ["203.0.113.10", "2001:db8::10"] {
            assert!(unannounced(Some(routes()), vip).unwrap().contains("cannot serve it"), "{vip}");
        }
        let misdirected = BgpRoutes { unbalanced_interface: "wg0".into(), ..routes() };
        assert!(unannounced(Some(misdirected), "203.0.113.10").unwrap().contains("to wg0 on node edge-1"));
    }
}
