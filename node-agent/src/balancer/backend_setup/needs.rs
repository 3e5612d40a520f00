//! Derives the VIPs and sysctls that a backend node needs from the plan.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_netdev::{NodeAddr, Sysctl, SysctlValue};
use sluice_plan::BalancerPart;

use crate::balancer::NodeView;
use crate::balancer::advertise::off_link;
use crate::balancer::node_view::balancing_interfaces;
use crate::host::interfaces;

/// `arp_ignore`: answer only for the addresses of the receiving interface.
const IGNORE_OTHER_INTERFACES: i32 = 1;
/// `arp_ignore`: answer for all addresses except those with host scope.
const IGNORE_HOST_SCOPE: i32 = 3;
/// `arp_announce`: send requests from the interface's address, even for a packet from a VIP.
const ANNOUNCE_OWN_ADDRESS: i32 = 2;
/// `rp_filter`: accept a source that any route leads to.
const LOOSE: i32 = 2;
/// The device on which kube-proxy holds the addresses of all Services in IPVS mode.
const IPVS_DEVICE: &str = "kube-ipvs0";

/// The value to set for an interface index and a sysctl, if the current value is unsuitable.
pub type SysctlNeeds = BTreeMap<(u32, Sysctl), i32>;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Needs {
    pub vips: BTreeSet<IpAddr>,
    /// The interfaces on which decapsulated IPv4 packets appear.
    tunnel_interfaces: BTreeSet<u32>,
    /// The interfaces that attract IPv4 packets for this node's stack without an address in the VIP's subnet.
    off_link_interfaces: BTreeSet<u32>,
    /// kube-proxy holds an IPv4 VIP of the plan, for which the kernel would answer ARP on every interface.
    has_ipvs_copy: bool,
}

impl Needs {
    pub fn of(view: &NodeView) -> Needs {
        let node_addresses = interfaces::addresses(&view.facts, &view.plan);
        let mut needs = Needs::default();
        let mut tunnel_ends = BTreeSet::new();
        for part in &view.plan.balancers.parts {
            let is_backend = part.targets.iter().any(|target| node_addresses.contains(&target.backend));
            if part.settings.is_service || is_backend {
                needs.off_link_interfaces.extend(off_link_interfaces(view, part));
            }
            // A draining target still has connections, so its health does not matter.
            for target in part.targets.iter().filter(|target| node_addresses.contains(&target.backend)) {
                let Some(vip) = part.vips.get(target.vip as usize) else { continue };
                // For a Service, kube-proxy handles the VIP.
                if !part.settings.is_service {
                    needs.vips.insert(vip.address);
                }
                if vip.address.is_ipv4() {
                    let decapsulating =
                        view.outcome(part).into_iter().flat_map(|outcome| &outcome.interfaces);
                    needs.tunnel_interfaces.extend(decapsulating.map(|interface| interface.ifindex));
                    tunnel_ends.insert(target.backend);
                }
            }
        }
        // A VLAN device, a bridge or a bond receives the packets in place of the interface below it.
        let holders = view.facts.addresses.iter().filter(|local| tunnel_ends.contains(&local.address));
        needs.tunnel_interfaces.extend(holders.map(|local| local.index));
        needs.has_ipvs_copy = has_ipvs_copy(view);
        needs
    }

    /// Returns the sysctls that let asymmetric traffic in, and that keep the kernel from answering ARP for a VIP.
    ///
    /// Host scope does not hide a VIP while the loopback is routed, which kube-proxy turns on in iptables mode.
    pub fn sysctls(&self, addresses: &BTreeSet<NodeAddr>, loopback_is_routed: bool) -> SysctlNeeds {
        let asymmetric = self.tunnel_interfaces.union(&self.off_link_interfaces);
        let mut needs: SysctlNeeds = asymmetric.map(|index| ((*index, Sysctl::RpFilter), LOOSE)).collect();
        // IPv6 needs nothing, because the kernel answers solicitations only for the receiving interface's addresses.
        if self.has_ipvs_copy || self.vips.iter().any(IpAddr::is_ipv4) {
            let ipv4_addresses = || addresses.iter().filter(|local| local.address.is_ipv4());
            let has_foreign_copy = self.has_ipvs_copy
                || ipv4_addresses()
                    .any(|local| local.global && !local.vip && self.vips.contains(&local.address));
            let ignore = if has_foreign_copy || loopback_is_routed {
                IGNORE_OTHER_INTERFACES
            } else {
                IGNORE_HOST_SCOPE
            };
            for index in
                ipv4_addresses().map(|local| local.index).chain(self.off_link_interfaces.iter().copied())
            {
                needs.insert((index, Sysctl::ArpIgnore), ignore);
                needs.insert((index, Sysctl::ArpAnnounce), ANNOUNCE_OWN_ADDRESS);
            }
        }
        needs
    }

    /// Returns the interfaces that need an IPv4 address, because even a loose `rp_filter` is strict without one.
    pub fn addressed_interfaces(&self, values: &[SysctlValue]) -> BTreeSet<u32> {
        let filtered =
            values.iter().filter(|value| value.sysctl == Sysctl::RpFilter && value.own.max(value.all) > 0);
        filtered.map(|value| value.ifindex).filter(|index| self.off_link_interfaces.contains(index)).collect()
    }
}

fn off_link_interfaces(view: &NodeView, part: &BalancerPart) -> BTreeSet<u32> {
    let balancing = balancing_interfaces(view, part);
    let vips: BTreeSet<IpAddr> = part.vips.iter().map(|vip| vip.address).filter(IpAddr::is_ipv4).collect();
    let is_on_other_link = false;
    vips.into_iter()
        .flat_map(|vip| off_link::interfaces(view, part, &balancing, vip, is_on_other_link))
        .collect()
}

fn has_ipvs_copy(view: &NodeView) -> bool {
    let Some(device) = view.facts.nics.iter().find(|nic| nic.name == IPVS_DEVICE) else { return false };
    let held =
        view.facts.addresses.iter().filter(|local| local.index == device.index && local.address.is_ipv4());
    let held: BTreeSet<IpAddr> = held.map(|local| local.address).collect();
    view.plan.balancers.parts.iter().flat_map(|part| &part.vips).any(|vip| held.contains(&vip.address))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::balancer::node_view::fixtures::{BACKEND, VIP, address, ip, view};

    /// Returns the needs of a node that has the backend address on interface 7.
    fn of_backend(mut view: NodeView) -> (BTreeSet<IpAddr>, Vec<(u32, &'static str, i32)>) {
        view.facts.addresses.insert(address(7, BACKEND, 24));
        let needs = Needs::of(&view);
        let sysctls = needs.sysctls(&view.facts.addresses, false).into_iter();
        (needs.vips, sysctls.map(|((index, sysctl), value)| (index, sysctl.name(), value)).collect())
    }

    #[test]
    fn a_draining_backend_holds_the_vip() {
        let sysctls =
            vec![(2, "rp_filter", 2), (7, "arp_ignore", 3), (7, "arp_announce", 2), (7, "rp_filter", 2)];
        assert_eq!(of_backend(view(|part| part.targets[0].healthy = false)), ([ip(VIP)].into(), sysctls));
        assert_eq!(Needs::of(&view(|_| ())), Needs::default(), "this node is not a backend");
    }

    #[test]
    fn a_service_needs_only_the_reverse_path_filter() {
        let sysctls = vec![(2, "rp_filter", 2), (7, "rp_filter", 2)];
        assert_eq!(of_backend(view(|part| part.settings.is_service = true)), ([].into(), sysctls));
    }

    #[test]
    fn a_service_address_that_ipvs_holds_is_hidden() {
        let mut view = view(|part| part.settings.is_service = true);
        view.facts.nics.push(sluice_netdev::Nic { index: 9, name: IPVS_DEVICE.into(), ..Default::default() });
        view.facts.addresses.insert(address(9, "10.96.0.1", 32));
        assert!(!of_backend(view.clone()).1.contains(&(7, "arp_ignore", 1)));
        view.facts.addresses.insert(address(9, VIP, 32));
        assert!(of_backend(view).1.contains(&(7, "arp_ignore", 1)));
    }

    #[test]
    fn a_foreign_copy_of_the_vip_is_hidden_too() {
        let mut view = view(|_| ());
        view.facts.addresses.insert(address(1, VIP, 32));
        assert!(of_backend(view).1.contains(&(7, "arp_ignore", 1)));
    }
}
