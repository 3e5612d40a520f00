//! Finds the outward interfaces: those by which packets of other machines reach the node.
//!
//! Of several stacked devices that see a packet, only one is outward. That is the lowest, with two exceptions. A bond stands for
//! its members. A bridge stands for its ports, which also carry the traffic of its guests.

use std::collections::BTreeSet;

use crate::open_vswitch::{is_resolved_bridge, possible_ports};
use crate::stacking::{GUEST_PORTS, has_driver_in};
use crate::uplinks::is_of_plugin;
use crate::{Facts, Nic};

/// Devices that never receive from another machine.
const LOCAL_DEVICES: [&str; 3] = ["dummy", "ifb", "vrf"];
/// Devices that stand for their members. The member of an hv_netvsc device is its virtual function.
const AGGREGATES: [&str; 4] = ["bond", "bridge", "hv_netvsc", "team"];
const BONDS: [&str; 2] = ["bond", "team"];
/// Name prefixes of the overlays between pods that [`is_of_plugin`] does not know.
const POD_OVERLAYS: [&str; 6] = ["flannel", "kilo", "kube-", "tunl0", "vxlan-v6.calico", "vxlan.calico"];
/// The prefix of kube-router's IP tunnels. A user's VPN may have it too, but another driver.
const KUBE_ROUTER_TUNNEL: &str = "tun-";

/// Returns the indexes of the outward interfaces.
pub fn outward_interfaces(facts: &Facts) -> BTreeSet<u32> {
    let node = Node::of(facts);
    facts.nics.iter().filter(|nic| node.is_outward(nic)).map(|nic| nic.index).collect()
}

struct Node<'a> {
    facts: &'a Facts,
    /// The interfaces with a global address.
    addressed: BTreeSet<u32>,
    /// Those of them whose address has a subnet.
    with_subnet: BTreeSet<u32>,
    /// The possible ports of the Open vSwitch bridges that are outward themselves.
    switch_ports: BTreeSet<u32>,
    /// False for a node in a container, whose NICs are veths.
    has_hardware: bool,
    has_bond: bool,
}

impl<'a> Node<'a> {
    fn of(facts: &'a Facts) -> Node<'a> {
        let nics = &facts.nics;
        let global = || facts.addresses.iter().filter(|local| local.global);
        let unresolved = nics.iter().filter(|nic| nic.default_route && !is_resolved_bridge(nic, nics));
        let switch_ports = unresolved.filter_map(|bridge| possible_ports(bridge, nics)).flatten();
        Node {
            facts,
            addressed: global().map(|local| local.index).collect(),
            with_subnet: global().filter(|local| !local.is_single()).map(|local| local.index).collect(),
            switch_ports: switch_ports.map(|port| port.index).collect(),
            has_hardware: nics.iter().any(|nic| nic.details.device.is_some()),
            has_bond: nics.iter().any(|nic| has_driver_in(nic, &BONDS)),
        }
    }

    fn is_outward(&self, nic: &Nic) -> bool {
        self.leads_out(nic)
            && !self.is_port(nic)
            && !self.may_join_bond(nic)
            && !self.yields_to_vlans(nic)
            && !self.is_seen_below(nic)
    }

    /// Whether packets of other machines can arrive on the interface.
    fn leads_out(&self, nic: &Nic) -> bool {
        if nic.default_route {
            return !is_resolved_bridge(nic, &self.facts.nics);
        }
        if nic.was_outward {
            return true;
        }
        // A NIC is down when it joins a bond or gets its MTU. An XDP program could make either step fail.
        let is_in_use = nic.details.admin_up || self.addressed.contains(&nic.index);
        if !is_in_use || nic.without_ip || has_driver_in(nic, &LOCAL_DEVICES) || is_pod_overlay(nic) {
            return false;
        }

        let has_subnet = self.with_subnet.contains(&nic.index);
        match nic.driver.as_deref() {
            // A bond that runs XDP rejects a member without native XDP, so it waits for its members.
            Some("bond" | "team") => self.ports(nic).next().is_some(),
            Some("bridge") => {
                let mut links = self.ports(nic).filter(|port| !has_driver_in(port, &GUEST_PORTS));
                links.any(|port| has_subnet || self.leads_out(port))
            }
            Some("vlan") => has_subnet || self.parent(nic).is_some_and(|parent| self.leads_out(parent)),
            Some("veth" | "netkit") => has_subnet && !self.has_hardware,
            Some("openvswitch") => false,
            _ => nic.details.device.is_some() || nic.without_ethernet || has_subnet,
        }
    }

    /// Whether a bond or a bridge stands for the interface.
    fn is_port(&self, nic: &Nic) -> bool {
        let Some(controller) = nic.controller.and_then(|index| self.facts.nic(index)) else {
            return self.switch_ports.contains(&nic.index);
        };
        // Of the ports of Open vSwitch, only the one that is certain to be the uplink has the default route.
        let is_switch_port = has_driver_in(controller, &["openvswitch"]) && !nic.default_route;
        is_switch_port || has_driver_in(controller, &AGGREGATES)
    }

    /// Whether it is an unused NIC beside a bond. A bond that runs XDP rejects a member with a program of its own.
    fn may_join_bond(&self, nic: &Nic) -> bool {
        self.has_bond
            && nic.details.device.is_some()
            && !nic.was_outward
            && !self.is_configured(nic)
            && self.vlans(nic).count() == 0
    }

    /// Whether the interface is a mere trunk, whose VLAN devices stand for it.
    ///
    /// A VLAN in a bridge carries the traffic of guests. The kernel also attaches no XDP program below a VLAN device that runs one.
    fn yields_to_vlans(&self, nic: &Nic) -> bool {
        let is_bridged = |vlan: &Nic| {
            let controller = vlan.controller.and_then(|index| self.facts.nic(index));
            controller.is_some_and(|controller| has_driver_in(controller, &["bridge"]))
        };
        let blocks_xdp = |vlan: &Nic| vlan.xdp.is_some() && nic.xdp.is_none();
        !self.is_configured(nic) && self.vlans(nic).any(|vlan| is_bridged(vlan) || blocks_xdp(vlan))
    }

    /// Whether outward interfaces further down see all that this one receives from other machines.
    fn is_seen_below(&self, nic: &Nic) -> bool {
        if let Some(parent) = self.parent(nic) {
            return self.is_outward(parent) || self.is_seen_below(parent);
        }
        let mut ports = self.ports(nic).filter(|port| self.leads_out(port)).peekable();
        ports.peek().is_some() && ports.all(|port| self.is_seen_below(port))
    }

    fn is_configured(&self, nic: &Nic) -> bool {
        nic.default_route || self.addressed.contains(&nic.index)
    }

    fn parent(&self, nic: &Nic) -> Option<&'a Nic> {
        self.facts.nic(nic.vlan_parent.or(nic.macvlan_parent)?)
    }

    fn ports(&self, nic: &Nic) -> impl Iterator<Item = &'a Nic> {
        self.facts.nics.iter().filter(|port| port.controller == Some(nic.index))
    }

    fn vlans(&self, nic: &Nic) -> impl Iterator<Item = &'a Nic> {
        self.facts.nics.iter().filter(|vlan| vlan.vlan_parent == Some(nic.index))
    }
}

fn is_pod_overlay(nic: &Nic) -> bool {
    let is_of_kube_router =
        nic.name.starts_with(KUBE_ROUTER_TUNNEL) && has_driver_in(nic, &["ipip", "ip6tnl"]);
    is_of_plugin(nic) || is_of_kube_router || POD_OVERLAYS.iter().any(|prefix| nic.name.starts_with(prefix))
}

#[cfg(test)]
mod tests;
