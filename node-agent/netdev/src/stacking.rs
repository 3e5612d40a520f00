//! Resolves bonds, bridges, VLAN devices and Azure's synthetic NICs to the ports on which their packets arrive.
//!
//! In each function, `all` is every interface of the node.

use crate::Nic;
use crate::open_vswitch::possible_ports;

/// Drivers that hand their XDP program to their members. The member of an hv_netvsc device is its virtual function.
const DELEGATING: [&str; 2] = ["bond", "hv_netvsc"];
const SWITCHING: [&str; 2] = ["bridge", "team"];
/// Devices that usually lead to a local container or virtual machine.
pub(crate) const GUEST_PORTS: [&str; 3] = ["veth", "netkit", "tun"];

pub(crate) fn has_driver_in(nic: &Nic, drivers: &[&str]) -> bool {
    nic.driver.as_deref().is_some_and(|driver| drivers.contains(&driver))
}

/// Returns the interfaces directly below `nic`.
pub(crate) fn lower_devices<'a>(nic: &Nic, all: &'a [Nic]) -> Vec<&'a Nic> {
    let is_stacked =
        has_driver_in(nic, &DELEGATING) || has_driver_in(nic, &SWITCHING) || nic.vlan_parent.is_some();
    if !is_stacked {
        return Vec::new();
    }
    all.iter()
        .filter(|other| other.controller == Some(nic.index) || nic.vlan_parent == Some(other.index))
        .collect()
}

/// Returns the other interfaces that run a native XDP program of `nic`. Packets then carry their indexes.
///
/// An interface with the same MAC address and the same program is one of them, even if the kernel does not list it as a member.
pub fn delegates<'a>(nic: &Nic, all: &'a [Nic]) -> Vec<&'a Nic> {
    let members = members(nic, all);
    if !members.is_empty() || nic.xdp.is_none() || nic.mac.is_none() {
        return members;
    }
    all.iter()
        .filter(|other| other.index != nic.index && other.mac == nic.mac && other.xdp == nic.xdp)
        .collect()
}

/// Returns the members of a bond or a synthetic NIC, at any depth.
fn members<'a>(nic: &Nic, all: &'a [Nic]) -> Vec<&'a Nic> {
    if !has_driver_in(nic, &DELEGATING) {
        return Vec::new();
    }
    let mut nested_members = Vec::new();
    for member in lower_devices(nic, all) {
        nested_members.push(member);
        nested_members.extend(members(member, all));
    }
    nested_members
}

/// Returns the NICs and bonds below a bridge or a VLAN device, on which a policy can run in the driver. Returns none for other
/// interfaces, and for a bridge that has only guests.
pub fn physical_ports<'a>(nic: &Nic, all: &'a [Nic]) -> Vec<&'a Nic> {
    let mut ports = lowest_ports(nic, all);
    // The uplink of a node in a container looks like a guest's port.
    let has_virtual_uplink = nic.default_route && ports.iter().all(|port| has_driver_in(port, &GUEST_PORTS));
    ports.retain(|port| has_virtual_uplink || !has_driver_in(port, &GUEST_PORTS));
    ports
}

/// Returns the devices at the bottom of the stack below `nic`. A bond or a synthetic NIC counts as one device.
fn lowest_ports<'a>(nic: &Nic, all: &'a [Nic]) -> Vec<&'a Nic> {
    if let Some(ports) = possible_ports(nic, all) {
        return ports;
    }
    if has_driver_in(nic, &DELEGATING) {
        return Vec::new();
    }

    let mut ports = Vec::new();
    for lower in lower_devices(nic, all) {
        let below = lowest_ports(lower, all);
        if below.is_empty() {
            ports.push(lower);
        } else {
            ports.extend(below);
        }
    }
    ports
}

/// Whether `nic` is or lies above a bridge that forwards between ports. A program on `nic` never sees those frames.
pub fn is_bypassed(nic: &Nic, all: &[Nic]) -> bool {
    let lower = lower_devices(nic, all);
    let forwards_between_ports = has_driver_in(nic, &["bridge"]) && lower.len() > 1;
    forwards_between_ports
        || possible_ports(nic, all).is_some()
        || lower.iter().any(|lower| is_bypassed(lower, all))
}

/// Whether the first native XDP program, or the removal of the last, may interrupt the link. Every device on a bus is assumed to do
/// that, unless it is virtio or has no native XDP.
pub fn resets_link(nic: &Nic, all: &[Nic]) -> bool {
    members(nic, all).into_iter().chain([nic]).any(|port| {
        port.details.device.is_some()
            && !has_driver_in(port, &["virtio_net"])
            && port.xdp_features.is_none_or(|features| features.native())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nic(index: u32, driver: &str, controller: Option<u32>) -> Nic {
        Nic { index, driver: Some(driver.into()), controller, ..Nic::default() }
    }

    fn indexes(nics: Vec<&Nic>) -> Vec<u32> {
        nics.iter().map(|nic| nic.index).collect()
    }

    #[test]
    fn a_vlan_on_a_bridge_with_guests_resolves_to_the_bond() {
        let vlan = Nic { vlan_parent: Some(4), ..nic(6, "vlan", None) };
        let all = [
            nic(2, "ice", Some(3)),
            nic(3, "bond", Some(4)),
            nic(4, "bridge", None),
            nic(5, "tun", Some(4)),
            vlan,
        ];
        assert_eq!(
            all.each_ref().map(|nic| indexes(physical_ports(nic, &all))),
            [vec![], vec![], vec![3], vec![], vec![3]]
        );
        assert_eq!(all.each_ref().map(|nic| is_bypassed(nic, &all)), [false, false, true, false, true]);
        assert!(physical_ports(&all[2], &all[2..]).is_empty());
    }

    #[test]
    fn unknown_hardware_and_its_bond_are_assumed_to_reset_the_link() {
        let mut all = [
            nic(2, "new_driver", Some(4)),
            nic(3, "virtio_net", None),
            nic(4, "bond", None),
            nic(5, "veth", None),
        ];
        for nic in &mut all[..2] {
            nic.details.device = Some(crate::BusDevice { bus: "pci".into(), address: "0000:01:00.0".into() });
        }
        assert_eq!(all.each_ref().map(|nic| resets_link(nic, &all)), [true, false, true, false]);
    }

    #[test]
    fn azures_virtual_function_runs_the_program_of_its_synthetic_nic() {
        let all = [nic(2, "hv_netvsc", Some(4)), nic(3, "mlx5_core", Some(2)), nic(4, "bond", None)];
        assert_eq!(all.each_ref().map(|nic| indexes(delegates(nic, &all))), [vec![3], vec![], vec![2, 3]]);
    }
}
