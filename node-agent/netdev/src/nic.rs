//! What is known of one network interface.

use std::fmt;

use crate::{Details, XdpFeatures};

/// `None` = this kernel or driver does not say.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Nic {
    pub name: String,
    /// The names that `ip link` lists as `altname`.
    pub alt_names: Vec<String>,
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
    pub up: bool,
    pub loopback: bool,
    /// What it carries begins with another header than Ethernet's, or with that of IP: WireGuard, PPP, tun, tunnels of IP.
    pub without_ethernet: bool,
    pub default_route: bool,
    /// VLAN devices are stacked on it: tagged frames are expected.
    pub vlan_devices: bool,
    pub xdp: Option<AttachedXdp>,
    pub xdp_features: Option<XdpFeatures>,
    /// The card takes the VLAN tag off (`rx-vlan-hw-parse`).
    pub vlan_stripping: Option<bool>,
    /// The card merges frames (`rx-lro`).
    pub lro: Option<bool>,
    pub rx_dropped: u64,
    pub rx_errors: u64,
    pub rx_fcs_errors: u64,
    /// Times that the carrier came or went.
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

/// Drivers that take no frame from a program of another interface before they run one themselves, and kinds of devices that never
/// do: for kernels that say nothing of it (before Linux 6.3).
const CLOSED: [&str; 9] = ["virtio_net", "ena", "ice", "i40e", "ixgbe", "igb", "bridge", "vlan", "vxlan"];

impl Nic {
    /// Whether it takes frames that XDP programs of other interfaces send out by it.
    pub fn forwards(&self) -> Option<bool> {
        if let Some(features) = self.xdp_features {
            return Some(features.forwards());
        }
        let runs_program = self.xdp.is_some_and(|there| there.mode == XdpMode::Native);
        CLOSED.contains(&self.driver.as_deref()?).then_some(runs_program)
    }
}

/// The XDP program on an interface, whoever put it there.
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
    fn where_the_kernel_does_not_say_whether_frames_are_taken_the_driver_does() {
        let nic = |driver: &str, mode: Option<XdpMode>| Nic {
            driver: Some(driver.into()),
            xdp: mode.map(|mode| AttachedXdp { mode, program_id: 7 }),
            ..Nic::default()
        };
        let says = |actions| {
            let xdp_features = Some(XdpFeatures { actions, rx_metadata: 0 });
            Nic { xdp_features, ..nic("virtio_net", None) }
        };
        for (nic, expected) in [
            (nic("virtio_net", None), Some(false)),
            (nic("virtio_net", Some(XdpMode::Generic)), Some(false)),
            (nic("virtio_net", Some(XdpMode::Native)), Some(true)),
            (nic("mlx5_core", None), None),
            (says(0b001), Some(false)),
            (says(0b101), Some(true)),
        ] {
            assert_eq!(nic.forwards(), expected, "{nic:?}");
        }
    }
}
