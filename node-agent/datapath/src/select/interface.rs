//! Describes a node's interface, and matches it against a policy's interface selection.

use std::ffi::CString;
use std::net::IpAddr;

use sluice_plan::Interfaces;
use sluice_problem::Problem;

use crate::preflight;

const LOOPBACK_INDEX: u32 = 1;

/// An interface of this node, as the agent knows it from netlink.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalInterface {
    pub name: String,
    /// `interfaces.names` matches these too. Patterns do not: udev gives most NICs several, such as `enp…` and `enx…`.
    pub alt_names: Vec<String>,
    /// Names and patterns match these too, so that a renamed device keeps its policies.
    pub former_names: Vec<String>,
    pub ifindex: u32,
    /// A default route uses this interface.
    pub default_route: bool,
    /// The interface has an address outside the pod subnets, so other routes may use it.
    pub has_subnet: bool,
    /// It leads to other machines, and no other outward interface sees its packets.
    pub is_outward: bool,
    /// It is the node's end of a pod's interface.
    pub is_of_pod: bool,
    /// Packets on this interface have no Ethernet header, which the programs require.
    pub without_ethernet: bool,
    pub mtu: u32,
    /// Whether the driver transmits XDP frames redirected from other interfaces. `None` if unknown.
    pub forwards: Option<bool>,
    /// It is a veth whose peer discards the frames that native XDP transmits.
    pub peer_discards: bool,
    /// The commands that stop GRO below this interface, if it would merge packets before generic XDP.
    pub merging_fix: Option<String>,
    /// Instructions for stopping a NIC or a hypervisor that may merge TCP segments before generic XDP.
    pub hardware_merging_fix: Option<String>,
    /// Instructions for disabling VLAN tag stripping, if tags are removed before XDP sees a frame.
    pub vlan_stripping_fix: Option<String>,
    /// It carries VLANs and strips their tags, so a reply from native XDP would leave in the wrong VLAN.
    pub loses_vlan_tags: bool,
    /// The driver offers a stripped VLAN tag as XDP metadata.
    pub has_vlan_metadata: bool,
    /// The plan's backend addresses that it holds, including those of its VLAN devices.
    pub backend_addresses: Vec<IpAddr>,
    /// Indexes of the interfaces that carry the same packets: its bond or bridge, its members, its VLAN devices and their parent.
    pub related: Vec<u32>,
    /// The members of a bond, or the virtual function of an Azure NIC. A native XDP program sees their indexes as a packet's interface.
    pub members: Vec<u32>,
    /// For a bridge or a VLAN device, the names of the NICs and bonds below it.
    pub physical_ports: Vec<String>,
    /// A bridge forwards frames between its ports without passing them to this interface.
    pub is_bypassed: bool,
    /// The first native XDP program, or the removal of the last, may interrupt the link.
    pub resets_link: bool,
    /// Set if a NIC setting makes the interface unsuitable for XDP.
    pub rejection: Option<Problem>,
}

impl LocalInterface {
    /// Returns every index that a program on this interface may see as a packet's interface.
    pub fn ingress_indexes(&self) -> impl Iterator<Item = u32> {
        std::iter::once(self.ifindex).chain(self.members.iter().copied())
    }

    pub(crate) fn is_loopback(&self) -> bool {
        self.ifindex == LOOPBACK_INDEX
    }

    /// Whether the kernel can run no filter on it, and the node does not reach the Internet by it.
    ///
    /// A filter without `interfaces` leaves such a VPN device out. The NIC below it still filters what comes from strangers.
    fn is_dispensable(&self) -> bool {
        self.without_ethernet && !self.default_route && !preflight::tcx()
    }

    pub(super) fn has_name(&self, name: &str) -> bool {
        self.primary_names().chain(&self.alt_names).any(|own| own == name)
    }

    fn primary_names(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.name).chain(&self.former_names)
    }
}

pub fn selects(wanted: &Interfaces, interface: &LocalInterface) -> bool {
    (wanted.default_route && interface.default_route)
        || (wanted.outward && interface.is_outward && !interface.is_dispensable())
        || wanted.names.iter().any(|name| interface.has_name(name))
        || wanted.patterns.iter().any(|pattern| interface.primary_names().any(|name| matches(pattern, name)))
}

/// Matches the whole name with fnmatch(3), which knows `*`, `?`, `[a-z]` and `[!a-z]`.
fn matches(pattern: &str, name: &str) -> bool {
    let (Ok(pattern), Ok(name)) = (CString::new(pattern), CString::new(name)) else { return false };
    // SAFETY: both are NUL-terminated strings that outlive the call.
    unsafe { libc::fnmatch(pattern.as_ptr(), name.as_ptr(), 0) == 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_are_shell_globs() {
        for (pattern, name, expected) in [
            ("eth*", "eth10", true),
            ("eth?", "eth10", false),
            ("ens[0-9]f?", "ens3f1", true),
            ("[!e]*", "eth0", false),
            ("eth", "eth0", false),
            ("vlan.*", "vlan.10", true),
        ] {
            assert_eq!(matches(pattern, name), expected, "{pattern} on {name}");
        }
    }
}
