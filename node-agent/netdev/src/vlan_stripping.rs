//! Detects interfaces whose VLAN tags are removed before XDP sees a frame.

use crate::Nic;
use crate::stacking::lower_devices;

/// Returns the fix if XDP on `nic` does not find VLAN tags in the frame. A driver that does not report the offload is assumed
/// to keep them. `all` is every interface of the node.
pub fn vlan_stripping_fix(nic: &Nic, all: &[Nic]) -> Option<String> {
    let command = |nic: &Nic| {
        (nic.vlan_stripping == Some(true)).then(|| format!("`ethtool -K {} rxvlan off`", nic.name))
    };
    match nic.driver.as_deref() {
        // The kernel removes the tag at the port, whatever the port's offloads are.
        Some("bridge") => Some("select the bridge's ports instead".into()),
        // A bond's own flag has no effect: its members receive the frames.
        Some("bond") => {
            let members = lower_devices(nic, all).into_iter();
            let commands: Vec<String> = members.filter_map(command).collect();
            if commands.is_empty() { None } else { Some(format!("run {}", commands.join(" and "))) }
        }
        // The sending end decides whether the tag is in the frame.
        Some("veth") => command(nic)
            .map(|command| format!("run {command}, and `ethtool -K PEER txvlan off` for its peer")),
        _ => command(nic).map(|command| format!("run {command}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nic(name: &str, index: u32, driver: &str, vlan_stripping: Option<bool>) -> Nic {
        Nic { name: name.into(), index, driver: Some(driver.into()), vlan_stripping, ..Nic::default() }
    }

    #[test]
    fn only_a_nic_known_to_strip_needs_a_fix() {
        let fix = |stripping| vlan_stripping_fix(&nic("eth0", 2, "igb", stripping), &[]);
        assert_eq!(fix(Some(true)).as_deref(), Some("run `ethtool -K eth0 rxvlan off`"));
        assert_eq!((fix(Some(false)), fix(None)), (None, None));
    }

    #[test]
    fn a_bond_is_judged_by_its_members() {
        let bond = nic("bond0", 9, "bond", Some(true));
        let member = |name, stripping| Nic { controller: Some(9), ..nic(name, 2, "igb", Some(stripping)) };
        let other = nic("eth2", 4, "igb", Some(true));
        assert_eq!(vlan_stripping_fix(&bond, &[member("eth0", false), other.clone()]), None);
        let fix = vlan_stripping_fix(&bond, &[member("eth0", false), member("eth1", true), other]);
        assert_eq!(fix.as_deref(), Some("run `ethtool -K eth1 rxvlan off`"));
    }
}
