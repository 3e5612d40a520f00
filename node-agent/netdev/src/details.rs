//! Facts about an interface that only diagnosis uses.

use crate::{ErrorCounter, Sriov};

/// `None` and 0 mean that the kernel or the driver does not report the value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Details {
    /// The interface is enabled, with or without a carrier.
    pub admin_up: bool,
    pub full_duplex: Option<bool>,
    pub autonegotiation: Option<bool>,
    /// The fastest link mode that the NIC advertises.
    pub advertised_speed_mbps: Option<u32>,
    /// `None` for a software device.
    pub device: Option<BusDevice>,
    pub max_channels: u32,
    pub rx_ring: Ring,
    pub tx_ring: Ring,
    pub offloads: Vec<Offload>,
    pub totals: ErrorTotals,
    /// The error counters above zero. Unlike `totals`, they stay the same while a counter keeps growing.
    pub errors: Vec<ErrorCounter>,
    /// When the last few losses of the carrier were seen, in Unix milliseconds.
    pub carrier_losses: Vec<i64>,
    /// Present on an SR-IOV physical function.
    pub sriov: Option<Sriov>,
    /// On an SR-IOV virtual function, the bus address of its physical function.
    pub physical_function: Option<String>,
}

/// The hardware behind an interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BusDevice {
    /// Such as `pci` or `virtio`.
    pub bus: String,
    pub address: String,
}

/// Sizes in descriptors.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ring {
    pub size: u32,
    pub max: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offload {
    /// As `ethtool -K` accepts it.
    pub name: &'static str,
    pub active: bool,
    /// The driver does not allow a change.
    pub fixed: bool,
}

/// The kernel's running counters of faults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ErrorTotals {
    pub rx_crc: u64,
    /// Packets that the NIC dropped for lack of buffers.
    pub rx_missed: u64,
    /// All receive errors, including `rx_crc`.
    pub rx_errors: u64,
    pub tx_errors: u64,
    pub carrier_losses: u32,
}

impl BusDevice {
    /// Returns the device's directory in sysfs. Unlike /sys/class/net, it is the same in every network namespace.
    pub(crate) fn directory(&self) -> std::path::PathBuf {
        ["/sys/bus", &self.bus, "devices", &self.address].iter().collect()
    }
}
