//! Finds the NICs of Open vSwitch bridges.
//!
//! The kernel has one datapath for all bridges, and only Open vSwitch's database says to which bridge a port belongs.

use crate::Nic;

const DRIVER: Option<&str> = Some("openvswitch");
const KERNEL_DATAPATH: &str = "ovs-system";
/// With this datapath, a bridge is a tap, and its ports are promiscuous interfaces without a controller.
const USER_DATAPATH: &str = "ovs-netdev";

#[derive(Clone, Copy)]
enum Datapath {
    Kernel { index: u32 },
    User,
}

/// Returns the interfaces that may connect `nic` to the network, or `None` if it is no Open vSwitch bridge.
pub(crate) fn possible_ports<'a>(nic: &Nic, all: &'a [Nic]) -> Option<Vec<&'a Nic>> {
    let datapath = datapath_of(nic, all)?;
    let is_port = |port: &Nic| {
        let is_in_datapath = match datapath {
            Datapath::Kernel { index } => port.controller == Some(index),
            Datapath::User => port.controller.is_none() && port.promiscuous,
        };
        is_in_datapath || port.controller == Some(nic.index)
    };
    let may_lead_out = |port: &Nic| is_physical(port) || port.driver.as_deref() == Some("veth");
    Some(all.iter().filter(|port| is_port(port) && may_lead_out(port)).collect())
}

/// Returns `None` if `nic` is no Open vSwitch bridge.
fn datapath_of(nic: &Nic, all: &[Nic]) -> Option<Datapath> {
    let named = |name| all.iter().find(|other| other.name == name && other.index != nic.index);
    if is_kernel_bridge(nic) {
        return Some(Datapath::Kernel { index: named(KERNEL_DATAPATH)?.index });
    }
    let is_uplink_tap = nic.driver.as_deref() == Some("tun") && nic.default_route && !nic.without_ethernet;
    if is_uplink_tap && named(USER_DATAPATH).is_some() {
        return Some(Datapath::User);
    }
    None
}

fn is_physical(nic: &Nic) -> bool {
    nic.details.device.is_some() || matches!(nic.driver.as_deref(), Some("bond" | "team" | "vlan"))
}

pub(crate) fn is_kernel_bridge(nic: &Nic) -> bool {
    nic.driver.as_deref() == DRIVER
}

/// Returns the datapath's only NIC, if it shares the bridge's MAC address. A wrong guess would leave the node unfiltered.
pub(crate) fn certain_port<'a>(bridge: &Nic, all: &'a [Nic]) -> Option<&'a Nic> {
    let mut nics = possible_ports(bridge, all)?.into_iter().filter(|port| is_physical(port));
    let nic = nics.next()?;
    let is_only_nic = nics.next().is_none();
    if is_only_nic && nic.mac == bridge.mac { Some(nic) } else { None }
}

/// Extends a bridge's default route to its NIC, and makes the bridge that NIC's controller.
pub(crate) fn resolve_uplinks(all: &mut [Nic]) {
    for bridge in all.iter().filter(|nic| nic.default_route && is_kernel_bridge(nic)) {
        if let Some(port) = certain_port(bridge, all)
            && let Some(position) = all.element_offset(port)
        {
            let bridge_index = bridge.index;
            all[position].default_route = true;
            all[position].controller = Some(bridge_index);
            return;
        }
    }
}

/// Whether `nic` is an Open vSwitch bridge in whose place `defaultRoute` selects a NIC.
pub fn is_resolved_bridge(nic: &Nic, all: &[Nic]) -> bool {
    is_kernel_bridge(nic) && all.iter().any(|port| port.default_route && port.controller == Some(nic.index))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{is_bypassed, physical_ports};

    #[test]
    fn a_bridge_is_resolved_only_if_its_nic_is_certain() {
        for (ports, is_resolved, advised) in [
            (&[("bond", 3), ("veth", 9), ("geneve", 8)][..], true, &[4][..]),
            (&[("bond", 3), ("bond", 9)], false, &[4, 5]),
            (&[("bond", 9), ("veth", 3)], false, &[4]),
            (&[("veth", 9), ("veth", 3)], false, &[4, 5]),
            (&[], false, &[]),
        ] {
            let nic = |index, driver: &str, mac| Nic {
                index,
                driver: Some(driver.into()),
                mac: Some([mac; 6]),
                ..Nic::default()
            };
            let mut all = vec![
                Nic { name: KERNEL_DATAPATH.into(), ..nic(2, "openvswitch", 2) },
                Nic { default_route: true, ..nic(3, "openvswitch", 3) },
            ];
            all.extend(
                (4..)
                    .zip(ports)
                    .map(|(index, (driver, mac))| Nic { controller: Some(2), ..nic(index, driver, *mac) }),
            );
            resolve_uplinks(&mut all);
            assert_eq!(is_resolved_bridge(&all[1], &all), is_resolved, "{ports:?}");
            assert!(is_bypassed(&all[1], &all));
            assert_eq!(Vec::from_iter(physical_ports(&all[1], &all).iter().map(|port| port.index)), advised);
        }
    }
}
