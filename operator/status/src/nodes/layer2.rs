//! Combines the nodes' reports about the VIPs that they announce on a LAN.

use std::collections::BTreeMap;
use std::net::IpAddr;

use sluice_index::{Monotonic, Snapshot};
use sluice_policy::{AddressPool, ObjectRef};
use sluice_problem::{Problem, Reason};

use crate::nodes::bgp::BgpSessions;
use crate::nodes::departed::Departed;
use crate::nodes::node::NodeState;
use crate::nodes::registry::NodeRegistry;

/// Two nodes can both report a VIP for this long during a failover, because their reports are not synchronised.
const HANDOVER_MS: i64 = 5_000;
/// A node that has reported a VIP for longer than this is past any failover.
const LASTING_OWNER_MS: i64 = 2 * HANDOVER_MS;

/// The reports of all reachable nodes, by VIP.
#[derive(Debug, Default)]
pub struct Announcers<'a> {
    pub bgp: BgpSessions<'a>,
    departed: Departed<'a>,
    nodes: BTreeMap<IpAddr, &'a str>,
    /// The nodes that have reported the VIP for longer than a failover takes, and still do.
    lasting_owners: BTreeMap<IpAddr, Vec<&'a str>>,
    /// The reporting node and the MAC address.
    conflicts: BTreeMap<IpAddr, (&'a str, &'a str)>,
    /// The reporting node and its interface.
    unselected: BTreeMap<IpAddr, (&'a str, &'a str)>,
    /// The reporting node and its interface.
    links_down: BTreeMap<IpAddr, (&'a str, &'a str)>,
}

impl<'a> Announcers<'a> {
    pub fn of(registry: &'a NodeRegistry, now: Monotonic) -> Announcers<'a> {
        let mut announcers = Announcers {
            bgp: BgpSessions::of(registry, now),
            departed: Departed::of(registry, now),
            ..Announcers::default()
        };
        // A disconnected node may have lost a VIP since its report, so connected nodes come first.
        for is_connected in [true, false] {
            for (name, node) in registry.nodes() {
                if node.connected == is_connected && !node.is_unreachable(now) {
                    announcers.add_node(name, node, now);
                }
            }
        }
        announcers
    }

    fn add_node(&mut self, name: &'a str, node: &'a NodeState, now: Monotonic) {
        let has_recent_report = node.connected && now - node.last_report < HANDOVER_MS;
        for (vip, announced_since) in &node.layer2.announced {
            self.nodes.entry(*vip).or_insert(name);
            if has_recent_report && now - *announced_since > LASTING_OWNER_MS {
                self.lasting_owners.entry(*vip).or_default().push(name);
            }
        }
        for (vip, interface) in &node.layer2.unselected {
            self.unselected.entry(*vip).or_insert((name, interface));
        }
        for (vip, interface) in &node.layer2.links_down {
            self.links_down.entry(*vip).or_insert((name, interface));
        }
        for (vip, mac) in &node.layer2.conflicts {
            self.conflicts.entry(*vip).or_insert((name, mac));
        }
    }

    /// Returns those of `vips` that a node announces, each with that node.
    pub fn nodes(&self, vips: &[IpAddr]) -> Vec<(IpAddr, String)> {
        vips.iter().filter_map(|vip| Some((*vip, (*self.nodes.get(vip)?).to_owned()))).collect()
    }

    /// Returns the problem if no node attracts a VIP's traffic. A VIP that is meant for neither a LAN nor a peer may have
    /// static routes.
    pub fn unannounced(&self, vip: IpAddr, snapshot: &Snapshot) -> Option<Problem> {
        if self.nodes.contains_key(&vip) {
            return None;
        }
        if let Some(message) = self.obstacle(vip, snapshot) {
            return Some(Problem::new(Reason::NotAnnounced, message));
        }

        let has_peer = || snapshot.bgp_peers.iter().any(|peer| peer.settings.covers(vip));
        let is_meant_for_lan = AddressPool::layer2_of(&snapshot.pools, vip) == Some(true);
        if !is_meant_for_lan || has_peer() {
            return None;
        }
        let message = format!(
            "no node answers ARP or NDP for {vip} yet: if this lasts, check the Helm value agent.layer2 \
             and the agents' logs"
        );
        // Each election takes a moment, which must not cause a warning.
        Some(Problem::new(Reason::Pending, message))
    }

    /// Returns the problem if a node that has missed an edit of the load balancer may still attract the VIP's traffic.
    pub fn outdated(&self, vip: IpAddr, balancer: &ObjectRef, snapshot: &Snapshot) -> Option<Problem> {
        let node =
            self.departed.outdated(vip, self.nodes.contains_key(&vip), balancer, &snapshot.bgp_peers)?;
        let message = format!(
            "node {node} has missed this change and may still receive traffic for {vip}: waiting until its agent returns or its \
             announcement expires"
        );
        Some(Problem::new(Reason::Pending, message))
    }

    /// Describes a known cause that keeps every node from announcing the VIP.
    fn obstacle(&self, vip: IpAddr, snapshot: &Snapshot) -> Option<String> {
        if snapshot.bgp_peers.iter().any(|peer| peer.settings.covers(vip)) {
            return self.bgp.unannounced(vip, &snapshot.bgp_peers);
        }
        if let Some((node, interface)) = self.links_down.get(&vip) {
            return Some(format!(
                "no node announces {vip}: {interface} on node {node} is down or has no carrier, so check that link"
            ));
        }
        if let Some((node, interface)) = self.unselected.get(&vip) {
            return Some(format!(
                "no node announces {vip}, which is in the subnet of {interface} on node {node}: add that to spec.interfaces of the \
                 Service's XdpAddressPool, or of your XdpLoadBalancer"
            ));
        }
        let pool = snapshot
            .pools
            .iter()
            .find(|pool| pool.holds(vip) && pool.peers.as_ref().is_some_and(|names| !names.is_empty()))?;
        Some(format!(
            "no XdpBgpPeer takes {vip}: check spec.bgp.peers of XdpAddressPool {}",
            pool.object.name
        ))
    }

    /// Describes the first conflict among `vips`.
    pub fn conflict(&self, vips: &[IpAddr]) -> Option<String> {
        self.second_owner(vips).or_else(|| self.other_host(vips))
    }

    fn second_owner(&self, vips: &[IpAddr]) -> Option<String> {
        vips.iter().find_map(|vip| {
            let [first, second] = self.lasting_owners.get(vip)?.first_chunk()?;
            Some(format!(
                "nodes {first} and {second} both announce {vip}, because they do not receive each other's heartbeats: let the \
                 switches and firewalls between them pass multicast frames with the EtherType 0x88b5, or set spec.layer2.enabled \
                 of its XdpAddressPool to false if routes lead to the nodes"
            ))
        })
    }

    fn other_host(&self, vips: &[IpAddr]) -> Option<String> {
        let (vip, (node, mac)) = vips.iter().find_map(|vip| self.conflicts.get_key_value(vip))?;
        let is_network_or_broadcast = mac.is_empty();
        Some(if is_network_or_broadcast {
            format!(
                "{vip} is the network or broadcast address of a subnet of node {node}: use another address"
            )
        } else {
            format!(
                "the host with the MAC address {mac} uses {vip} on the LAN of node {node}: remove the address from that \
                 host, or use another address"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use sluice_proto::v1::{Hello, Layer2Report, Report};

    use super::*;
    use crate::nodes::node::UNREACHABLE_MS;

    #[test]
    fn a_second_owner_is_a_conflict_unless_it_is_new_or_silent() {
        let vip = IpAddr::from([192, 0, 2, 200]);
        let layer2 = Some(Layer2Report { announced: vec![vip.to_string()], ..Layer2Report::default() });
        let (mut registry, report) = (NodeRegistry::default(), Report { layer2, ..Report::default() });
        ["a", "b"].into_iter().for_each(|name| registry.connected(name, &Hello::default(), Monotonic(0)));
        let mut conflict_at = |now, reporting: &[&str]| {
            for name in reporting {
                registry.report(name, &report, now);
            }
            Announcers::of(&registry, now).conflict(&[vip])
        };
        assert_eq!(conflict_at(Monotonic(0), &["a"]), None);
        assert_eq!(conflict_at(Monotonic(20_000), &["a", "b"]), None);
        assert!(
            conflict_at(Monotonic(31_000), &["a", "b"])
                .unwrap()
                .starts_with("nodes a and b both announce 192.0.2.200")
        );
        assert_eq!(conflict_at(Monotonic(37_000), &["b"]), None);
    }

    #[test]
    fn a_link_that_is_down_is_named_unless_another_node_announces() {
        let (vip, mut registry) = (IpAddr::from([192, 0, 2, 200]), NodeRegistry::default());
        let mut problem_after = |name, layer2| {
            registry.connected(name, &Hello::default(), Monotonic(0));
            registry.report(name, &Report { layer2: Some(layer2), ..Report::default() }, Monotonic(0));
            Announcers::of(&registry, Monotonic(0)).unannounced(vip, &Snapshot::default())
        };
        let links_down = [(vip.to_string(), "eth1".to_owned())].into();
        let Problem { reason: why, message } =
            problem_after("a", Layer2Report { links_down, ..Default::default() }).unwrap();
        assert!(why == Reason::NotAnnounced && message.contains("eth1 on node a is down"), "{message}");
        let announced = vec![vip.to_string()];
        assert_eq!(problem_after("b", Layer2Report { announced, ..Default::default() }), None);
    }

    #[test]
    fn only_a_pool_that_turns_layer2_on_needs_an_announcer() {
        let (vip, registry) = (IpAddr::from([192, 0, 2, 200]), NodeRegistry::default());
        let ranges = vec![sluice_policy::AddressRange { first: vip, last: vip, is_prefix: false }];
        for (layer2, expected) in [(Some(true), Some(Reason::Pending)), (Some(false), None), (None, None)] {
            let pools = vec![AddressPool { ranges: ranges.clone(), layer2, ..AddressPool::default() }];
            let found = Announcers::of(&registry, Monotonic(0))
                .unannounced(vip, &Snapshot { pools, ..Snapshot::default() });
            assert_eq!(found.map(|problem| problem.reason), expected, "{layer2:?}");
        }
    }

    #[test]
    fn a_connected_announcer_is_preferred_and_an_unreachable_one_is_omitted() {
        let vip = IpAddr::from([192, 0, 2, 200]);
        let mut registry = NodeRegistry::default();
        for name in ["a", "b"] {
            let layer2 = Some(Layer2Report { announced: vec![vip.to_string()], ..Layer2Report::default() });
            registry.connected(name, &Hello::default(), Monotonic(0));
            registry.report(name, &Report { layer2, ..Report::default() }, Monotonic(0));
            registry.report(name, &Report::default(), Monotonic(0));
        }
        registry.disconnected("a", Monotonic(0));
        assert_eq!(Announcers::of(&registry, Monotonic(1)).nodes(&[vip]), [(vip, "b".to_owned())]);
        registry.disconnected("b", Monotonic(0));
        assert_eq!(Announcers::of(&registry, Monotonic(UNREACHABLE_MS + 1)).nodes(&[vip]), []);
    }
}
