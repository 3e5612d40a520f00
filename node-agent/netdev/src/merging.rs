//! Detects interfaces whose packets are merged by GRO, a NIC or a hypervisor before generic XDP sees them.

use crate::Nic;
use crate::stacking::lower_devices;

/// Returns the commands that turn GRO off on the NICs below a bridge, bond or VLAN device. The kernel skips GRO only on the
/// interface that has the program. `all` is every interface of the node.
pub fn merging_fix(nic: &Nic, all: &[Nic]) -> Option<String> {
    let mut pending = lower_devices(nic, all);
    let mut commands = Vec::new();
    while let Some(lower) = pending.pop() {
        let below = lower_devices(lower, all);
        let has_gro = lower.details.offloads.iter().any(|offload| offload.name == "rx-gro" && offload.active);
        // A tap device has the feature, but leads only to a local virtual machine.
        if has_gro && below.is_empty() && lower.driver.as_deref() != Some("tun") {
            commands.push(format!("`ethtool -K {} gro off`", lower.name));
        }
        pending.extend(below);
    }
    commands.sort();
    if commands.is_empty() { None } else { Some(commands.join(" and ")) }
}

/// Returns the way to stop a NIC or its hypervisor from merging the segments that arrive on `nic`.
///
/// Only the driver's features count. The size of packets would be proof, but any sender could forge it.
pub fn hardware_merging_fix(nic: &Nic, all: &[Nic]) -> Option<String> {
    let mut pending = vec![nic];
    while let Some(device) = pending.pop() {
        pending.extend(lower_devices(device, all));
        let mut offloads = device.details.offloads.iter();
        let Some(offload) = offloads.find(|offload| offload.name == "rx-gro-hw" && offload.active) else {
            continue;
        };
        let name = &device.name;
        if offload.fixed {
            return Some(format!(
                "in the hypervisor, turn off the guest's TSO for {name}, or let the guest control its offloads"
            ));
        }
        // The kernel turns the offload off on the interface that gets the program.
        if device.index != nic.index {
            return Some(format!("run `ethtool -K {name} rx-gro-hw off`"));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Offload;

    #[test]
    fn hardware_merges_unless_the_kernel_turns_the_offload_off() {
        let fixes = |active, fixed| {
            let bridge = Nic { index: 1, driver: Some("bridge".into()), ..Nic::default() };
            let mut port = Nic { index: 2, name: "ens3".into(), controller: Some(1), ..Nic::default() };
            port.details.offloads.push(Offload { name: "rx-gro-hw", active, fixed });
            let all = [bridge, port];
            all.each_ref().map(|nic| hardware_merging_fix(nic, &all))
        };
        assert_eq!(fixes(false, true), [None, None]);
        assert_eq!(fixes(true, false), [Some("run `ethtool -K ens3 rx-gro-hw off`".to_owned()), None]);
        for fix in fixes(true, true) {
            assert!(fix.unwrap().starts_with("in the hypervisor, turn off the guest's TSO for ens3"));
        }
    }

    #[test]
    fn only_the_lowest_devices_merge() {
        let nic = |index, name: &str, controller, active| {
            let mut nic =
                Nic { index, name: name.into(), driver: Some(name.into()), controller, ..Nic::default() };
            nic.details.offloads.push(Offload { name: "rx-gro", active, fixed: false });
            nic
        };
        let all = [
            nic(1, "bridge", None, true),
            nic(2, "bond", Some(1), true),
            nic(3, "igb", Some(2), true),
            nic(4, "e1000", Some(2), false),
            nic(5, "tun", Some(1), true),
        ];
        assert_eq!(merging_fix(&all[0], &all).as_deref(), Some("`ethtool -K igb gro off`"));
        assert_eq!(merging_fix(&all[2], &all), None);
    }
}
