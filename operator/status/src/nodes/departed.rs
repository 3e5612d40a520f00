//! Finds the nodes that may still attract a VIP's traffic, although their agents get no plans.

use std::net::IpAddr;
use std::sync::Arc;

use sluice_index::Monotonic;
use sluice_policy::{BgpPeer, ObjectRef};
use sluice_proto::v1::BgpSession;

use crate::nodes::bgp::carries;
use crate::nodes::node::NodeState;
use crate::nodes::registry::NodeRegistry;

/// A node keeps its VIPs on a LAN for 10 s after its agent has stopped. The election then takes a moment.
const LAN_RESTART_MS: i64 = 12_000;

/// The unreachable nodes.
#[derive(Debug, Default)]
pub struct Departed<'a>(Vec<DepartedNode<'a>>);

#[derive(Debug)]
struct DepartedNode<'a> {
    name: &'a str,
    state: &'a NodeState,
    /// The time since the node disconnected.
    away_ms: i64,
}

impl<'a> Departed<'a> {
    pub fn of(registry: &'a NodeRegistry, now: Monotonic) -> Departed<'a> {
        let unreachable = registry.nodes().iter().filter(|(_, state)| state.is_unreachable(now));
        let nodes =
            unreachable.map(|(name, state)| DepartedNode { name, state, away_ms: now - state.last_seen });
        Departed(nodes.collect())
    }

    /// Returns a node that may attract the VIP, and lacks this generation of its load balancer. `has_owner` means that a reachable
    /// node announces the VIP on the LAN.
    pub fn outdated(
        &self,
        vip: IpAddr,
        has_owner: bool,
        balancer: &ObjectRef,
        peers: &[Arc<BgpPeer>],
    ) -> Option<&'a str> {
        for node in &self.0 {
            let keeps_claim = !has_owner && node.keeps_lan_claim(vip);
            if (keeps_claim || node.keeps_route(vip, peers)) && !node.has_generation(balancer) {
                return Some(node.name);
            }
        }
        None
    }
}

impl DepartedNode<'_> {
    fn keeps_lan_claim(&self, vip: IpAddr) -> bool {
        self.away_ms < LAN_RESTART_MS && self.state.layer2.announced.contains_key(&vip)
    }

    /// Whether a router still holds the node's route to the VIP, because of a graceful restart.
    fn keeps_route(&self, vip: IpAddr, peers: &[Arc<BgpPeer>]) -> bool {
        self.state.bgp.iter().any(|session: &BgpSession| {
            let peer = peers.iter().find(|peer| peer.object.uid == session.peer_uid);
            let restart_time = peer.and_then(|peer| peer.settings.graceful_restart).unwrap_or_default();
            session.is_established && self.away_ms < restart_time.as_millis() as i64 && carries(session, vip)
        })
    }

    fn has_generation(&self, balancer: &ObjectRef) -> bool {
        self.state.policies.get(&balancer.uid).is_some_and(|result| result.generation == balancer.generation)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use sluice_crds::XdpBgpPeer;
    use sluice_proto::v1::PolicyVerdict;

    use super::*;

    #[test]
    fn a_node_that_has_missed_an_edit_counts_until_its_announcement_ends() {
        let vip = IpAddr::from([192, 0, 2, 200]);
        let spec = json!({"address": "192.0.2.1", "asn": 64512, "localAsn": 64513});
        let peer = XdpBgpPeer::new("border", serde_json::from_value(spec).unwrap());
        let peers = [Arc::new(sluice_admit::admit_bgp_peer(&peer).unwrap())];
        let mut standby = NodeState::default();
        standby.policies = standby
            .policies
            .next([PolicyVerdict { generation: 1, ..Default::default() }].into(), Monotonic(0));
        let layer2 = crate::Layer2State { announced: [(vip, Monotonic(0))].into(), ..Default::default() };
        let owner = NodeState { layer2: layer2.into(), ..standby.clone() };
        let IpAddr::V4(announced) = vip else { panic!("an IPv4 VIP") };
        let routes =
            Some(sluice_proto::v1::BgpRoutes { ipv4: announced.octets().into(), ..Default::default() });
        let session = BgpSession { is_established: true, routes, ..BgpSession::default() };
        let speaker = NodeState { bgp: [session].into(), ..standby.clone() };
        for (case, node, away_ms, has_owner, generation, expected) in [
            ("an owner", &owner, 6_000, false, 2, Some("a")),
            ("no edit", &owner, 6_000, false, 1, None),
            ("a successor", &owner, 6_000, true, 2, None),
            ("an expired claim", &owner, 12_000, false, 2, None),
            ("a standby", &standby, 6_000, false, 2, None),
            ("a graceful restart", &speaker, 29_000, false, 2, Some("a")),
            ("an expired route", &speaker, 30_000, false, 2, None),
        ] {
            let balancer = ObjectRef { generation, ..ObjectRef::default() };
            assert_eq!(
                Departed(vec![DepartedNode { name: "a", state: node, away_ms }])
                    .outdated(vip, has_owner, &balancer, &peers),
                expected,
                "{case}"
            );
        }
    }
}
