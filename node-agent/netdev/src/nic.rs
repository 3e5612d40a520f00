//! The properties of one network interface.

use std::fmt;

use crate::{Details, XdpFeatures};

/// A field is `None` if the kernel or the driver does not report it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Nic {
    pub name: String,
    /// The names that `ip link` lists as `altname`.
    pub alt_names: Vec<String>,
    /// Earlier names of the device by which policies select it. The agent adds them from its memory.
    pub former_names: Vec<String>,
    pub index: u32,
    pub mac: Option<[u8; 6]>,
    /// The bound driver, or the kind of a virtual device (veth, bridge …).
    pub driver: Option<String>,
    pub speed_mbps: Option<u32>,
    pub mtu: u32,
    pub rx_queues: u32,
    pub tx_queues: u32,
    /// Channels in use.
    pub channels: Option<u32>,
    /// Index of the bond or bridge that the interface belongs to.
    pub controller: Option<u32>,
    /// For a VLAN device, the index of the interface below it, if that is in this namespace.
    pub vlan_parent: Option<u32>,
    /// The same for a macvlan or ipvlan device.
    pub macvlan_parent: Option<u32>,
    pub up: bool,
    pub loopback: bool,
    pub promiscuous: bool,
    /// The interface's packets have no Ethernet header, as with WireGuard, PPP, tun and IP tunnels.
    pub without_ethernet: bool,
    /// The link carries no IP packets, as with a CAN bus or a radio in monitor mode.
    pub without_ip: bool,
    pub default_route: bool,
    /// The device was outward before the boot, and is not in use yet. The agent sets this from its memory.
    pub was_outward: bool,
    /// The interface is the parent of a VLAN device, so tagged frames are expected.
    pub vlan_devices: bool,
    pub xdp: Option<AttachedXdp>,
    pub xdp_features: Option<XdpFeatures>,
    /// The NIC strips VLAN tags (`rx-vlan-hw-parse`).
    pub vlan_stripping: Option<bool>,
    /// The NIC merges frames (`rx-lro`).
    pub lro: Option<bool>,
    pub rx_dropped: u64,
    pub rx_errors: u64,
    pub rx_fcs_errors: u64,
    /// Number of carrier changes.
    pub link_flaps: u64,
    pub traffic: Traffic,
    pub details: Details,
}

/// The driver's totals since the interface was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    pub rx_packets: u64,
    pub rx_bytes: u64,
    pub rx_multicast: u64,
    pub tx_packets: u64,
    pub tx_bytes: u64,
    pub tx_dropped: u64,
    pub tx_errors: u64,
}

/// Drivers that accept redirected frames only while they run a native XDP program, and device kinds that
/// never do. Kernels before Linux 6.3 do not report this.
const NEEDS_PROGRAM_FOR_REDIRECT: [&str; 9] =
    ["virtio_net", "ena", "ice", "i40e", "ixgbe", "igb", "bridge", "vlan", "vxlan"];

impl Nic {
    /// Whether the interface can transmit frames that XDP redirects to it.
    pub fn forwards(&self) -> Option<bool> {
        if let Some(features) = self.xdp_features {
            return Some(features.forwards());
        }
        if !NEEDS_PROGRAM_FOR_REDIRECT.contains(&self.driver.as_deref()?) {
            return None;
        }
        Some(self.xdp.is_some_and(|program| program.mode == XdpMode::Native))
    }
}

/// An attached XDP program, which may belong to other software.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AttachedXdp {
    pub mode: XdpMode,
    pub program_id: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum XdpMode {
    Native,
    Generic,
    Offload,
}

impl fmt::Display for XdpMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            XdpMode::Native => "native",
            XdpMode::Generic => "generic",
            XdpMode::Offload => "offload",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirect_support_falls_back_to_the_driver_list() {
        let nic = |driver: &str, mode: Option<XdpMode>| Nic {
            driver: Some(driver.into()),
            xdp: mode.map(|mode| AttachedXdp { mode, program_id: 7 }),
            ..Nic::default()
        };
        let reporting = |actions| {
            let xdp_features = Some(XdpFeatures { actions, rx_metadata: 0 });
            Nic { xdp_features, ..nic("virtio_net", None) }
        };
        for (nic, expected) in [
            (nic("virtio_net", None), Some(false)),
            (nic("virtio_net", Some(XdpMode::Generic)), Some(false)),
            (nic("virtio_net", Some(XdpMode::Native)), Some(true)),
            (nic("mlx5_core", None), None),
            (reporting(0b001), Some(false)),
            (reporting(0b101), Some(true)),
        ] {
            assert_eq!(nic.forwards(), expected, "{nic:?}");
        }
    }
}
