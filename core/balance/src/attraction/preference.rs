//! Finds the VIPs whose traffic all ends on this node. If this node announces them, their packets need no tunnel.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_abi::{Address, Vip};
use sluice_plan::{BalancerPart, Balancers};

use crate::assessment::{Assessment, BackendState, BalancerState};
use crate::checks::from_abi;
use crate::checks::kube_proxy::has_cluster_policy;
use crate::forwarding::planned_rings;

/// Returns the VIPs for which this node has every slot of every Service with a pod, and that can move here without harm.
pub fn preferred_vips(plan: &Balancers, assessment: &Assessment) -> BTreeSet<IpAddr> {
    let mut preferred = sole_backends(plan);
    for part in plan.parts.iter().filter(|part| part.balances) {
        let state = assessment.get(&part.policy.uid).filter(|state| can_move(part, state));
        for vip in &part.vips {
            let sole_backend = preferred.get(&vip.address).copied();
            if !state.is_some_and(|state| part.service.is_empty || serving_backend(state) == sole_backend) {
                preferred.remove(&vip.address);
            }
        }
    }
    preferred.into_keys().collect()
}

/// Returns each VIP whose Services with a pod have all their slots on one backend, with that backend.
pub fn sole_backends(plan: &Balancers) -> BTreeMap<IpAddr, IpAddr> {
    let addresses = Vec::from_iter(plan.parts.iter().flat_map(|part| &part.vips).map(|vip| vip.address));
    let mut owners = BTreeMap::new();
    for ring in planned_rings(plan) {
        let Some(part) = plan.parts.get(ring.balancer as usize) else { continue };
        let Some(&vip) = addresses.get(ring.slot as usize) else { continue };
        if part.service.is_empty {
            continue;
        }
        let owner = if part.settings.is_service { sole_owner(plan, &ring) } else { None };
        let common_owner = owners.entry(vip).or_insert(owner);
        if *common_owner != owner {
            *common_owner = None;
        }
    }
    owners.into_iter().filter_map(|(vip, owner)| Some((vip, owner?))).collect()
}

/// Returns the VIPs that a preferred node must leave to this one.
///
/// During a detour, this node may give connections to its own kube-proxy. If it is no backend, no other node can find them.
pub fn pinned_vips(plan: &Balancers, assessment: &Assessment) -> BTreeSet<IpAddr> {
    let may_hide_connections = |part: &&BalancerPart| {
        let Some(state) = assessment.get(&part.policy.uid) else { return false };
        let has_detour = !state.bypassed.is_empty() || !state.silent.is_empty();
        let has_strays = state.has_tcp_strays || state.has_udp_strays;
        has_cluster_policy(part) && (has_detour || has_strays) && state.own_backend.is_none()
    };
    plan.parts.iter().filter(may_hide_connections).flat_map(BalancerPart::addresses).collect()
}

/// Whether the Service's connections survive a move of its VIP. A node without a tunnel holds connections in its own kube-proxy.
fn can_move(part: &BalancerPart, state: &BalancerState) -> bool {
    if !part.settings.is_service || part.service.without_tunnel || !state.silent.is_empty() {
        return false;
    }
    let mut others =
        state.backends.iter().filter(|(backend, _)| Some(**backend) != state.own_backend).peekable();
    // Under the policy Local, a node that is no backend can serve the VIP only through a working tunnel.
    let is_only_backend = others.peek().is_none();
    is_only_backend || others.any(|(_, other)| matches!(other, BackendState::Open | BackendState::Closed))
}

/// Returns the backend that is this node, if it takes new connections.
fn serving_backend(state: &BalancerState) -> Option<IpAddr> {
    state.own_backend.filter(|backend| state.backends.get(backend) == Some(&BackendState::Open))
}

/// Returns the backend that has all slots of the ring, if there is one.
fn sole_owner(plan: &Balancers, ring: &Vip) -> Option<IpAddr> {
    let (all_slots, _) = plan.tables.ring.as_chunks::<4>();
    let start = ring.ring as usize;
    let (first_slot, other_slots) = all_slots.get(start..=start + ring.mask as usize)?.split_first()?;
    if other_slots.iter().any(|slot| slot != first_slot) {
        return None;
    }
    let targets: &[Address] = plan.tables.targets.as_chunks().0;
    targets.get(u32::from_ne_bytes(*first_slot) as usize).copied().map(from_abi)
}

#[cfg(test)]
mod tests {
    use sluice_abi::VipKey;
    use sluice_plan::VipRef;

    use super::*;
    use crate::checks::to_abi;
    use crate::fixtures::{BACKEND, VIP, ip};

    const OTHER_BACKEND: &str = "192.0.2.8";
    const HERE: u32 = 0;
    const ELSEWHERE: u32 = 1;

    /// The node [`BACKEND`], with Services that share [`VIP`].
    struct Node {
        plan: Balancers,
        assessment: Assessment,
    }

    impl Node {
        /// Each ring belongs to a Service of its own.
        fn with_rings(rings: &[[u32; 2]]) -> Node {
            let mut node = Node { plan: Balancers::default(), assessment: Assessment::new() };
            let backends = [BACKEND, OTHER_BACKEND].map(ip);
            node.plan.tables.targets = backends.map(to_abi).concat();
            for (position, owners) in (0..).zip(rings) {
                let mut part = BalancerPart { balances: true, ..BalancerPart::default() };
                part.policy.uid = position.to_string();
                part.settings.is_service = true;
                part.vips.push(VipRef { address: ip(VIP), port: 80, protocol: 6, name: String::new() });
                let ring = Vip { ring: 2 * position, mask: 1, balancer: position, slot: position };
                node.plan.tables.vips.extend([0; size_of::<VipKey>()]);
                node.plan.tables.vips.extend(bytemuck::bytes_of(&ring));
                node.plan.tables.ring.extend(owners.map(u32::to_ne_bytes).concat());
                let state = BalancerState {
                    backends: backends.map(|backend| (backend, BackendState::Open)).into(),
                    own_backend: Some(ip(BACKEND)),
                    ..BalancerState::default()
                };
                node.assessment.insert(part.policy.uid.clone(), state);
                node.plan.parts.push(part);
            }
            node
        }

        fn state(&mut self) -> &mut BalancerState {
            self.assessment.get_mut("0").expect("the first Service")
        }

        fn is_preferred(&self) -> bool {
            preferred_vips(&self.plan, &self.assessment).contains(&ip(VIP))
        }
    }

    #[test]
    fn a_node_needs_every_slot_of_every_service_of_the_vip() {
        assert!(Node::with_rings(&[[HERE, HERE]]).is_preferred());
        assert!(Node::with_rings(&[[HERE, HERE], [HERE, HERE]]).is_preferred());
        assert!(!Node::with_rings(&[[HERE, ELSEWHERE]]).is_preferred());
        assert!(!Node::with_rings(&[[ELSEWHERE, ELSEWHERE]]).is_preferred());
        assert!(!Node::with_rings(&[[HERE, HERE], [ELSEWHERE, ELSEWHERE]]).is_preferred());
    }

    #[test]
    fn a_service_without_a_pod_does_not_affect_the_preference() {
        let mut node = Node::with_rings(&[[HERE, HERE], [ELSEWHERE, ELSEWHERE]]);
        node.plan.parts[1].service.is_empty = true;
        assert!(node.is_preferred());
        node.plan.parts[0].service.is_empty = true;
        assert!(!node.is_preferred());
    }

    #[test]
    fn the_only_backend_needs_no_answer_from_another_node() {
        let mut node = Node::with_rings(&[[HERE, HERE]]);
        node.state().backends.remove(&ip(OTHER_BACKEND));
        assert!(node.is_preferred());
    }

    #[test]
    fn only_a_node_that_is_no_backend_pins_a_vip_during_a_detour_or_for_its_strays() {
        let is_pinned = |node: &Node| pinned_vips(&node.plan, &node.assessment).contains(&ip(VIP));
        let mut node = Node::with_rings(&[[ELSEWHERE, ELSEWHERE]]);
        node.state().bypassed.push(ip(OTHER_BACKEND));
        assert!(!is_pinned(&node));
        node.state().own_backend = None;
        assert!(is_pinned(&node));
        node.state().bypassed.clear();
        assert!(!is_pinned(&node));
        node.state().has_udp_strays = true;
        assert!(is_pinned(&node));
    }

    #[test]
    fn a_vip_stays_if_a_move_could_end_connections() {
        let edits: [fn(&mut Node); 6] = [
            |node| node.plan.parts[0].service.without_tunnel = true,
            |node| node.plan.parts[0].settings.is_service = false,
            |node| node.state().silent.push(ip("192.0.2.9")),
            |node| _ = node.state().backends.insert(ip(OTHER_BACKEND), BackendState::Dead),
            |node| _ = node.state().backends.insert(ip(BACKEND), BackendState::Closed),
            |node| node.assessment.clear(),
        ];
        for (position, edit) in edits.into_iter().enumerate() {
            let mut node = Node::with_rings(&[[HERE, HERE]]);
            edit(&mut node);
            assert!(!node.is_preferred(), "edit {position}");
        }
    }
}
