//! Detects interfaces whose packets are merged by GRO before generic XDP sees them.

use crate::Nic;
use crate::stacking::lower_devices;

/// Returns the commands that turn GRO off on the NICs below a bridge, bond or VLAN device. The kernel skips GRO only on the
/// interface that has the program. `all` is every interface of the node.
pub fn merging_fix(nic: &Nic, all: &[Nic]) -> Option<String> {
    let (mut pending, mut commands) = (lower_devices(nic, all), Vec::new());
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
    (!commands.is_empty()).then(|| commands.join(" and "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Offload;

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
