//! Parses a node's report about the VIPs that it announces on a LAN.

use std::collections::BTreeMap;
use std::net::IpAddr;

use sluice_index::Monotonic;
use sluice_proto::v1::Layer2Report;

/// The length of a formatted MAC address.
const MAC_CHARS: usize = 17;
/// The longest name of an interface.
pub(super) const MAX_INTERFACE_NAME_CHARS: usize = 15;

/// One node's last report.
#[derive(Debug, Default)]
pub struct Layer2State {
    /// Each VIP that the node announces, with the time since which it has reported that.
    pub(super) announced: BTreeMap<IpAddr, Monotonic>,
    /// Each VIP that is not free, with the MAC address of its user. That is empty for a network or broadcast address.
    pub(super) conflicts: Vec<(IpAddr, String)>,
    /// Each VIP that lies in the subnet of an interface that its load balancer does not select.
    pub(super) unselected: Vec<(IpAddr, String)>,
    /// Each VIP whose LAN interfaces are all down, with one of them.
    pub(super) links_down: Vec<(IpAddr, String)>,
}

impl Layer2State {
    /// Returns the state after a report that arrives at `now`.
    pub(super) fn after(&self, report: &Layer2Report, now: Monotonic) -> Layer2State {
        let announced = report.announced.iter().filter_map(|vip| vip.parse().ok());
        let conflicts = report.conflicts.iter().filter_map(|conflict| {
            Some((conflict.address.parse().ok()?, conflict.mac.chars().take(MAC_CHARS).collect()))
        });
        let parse_interface = |(vip, name): (&String, &String)| {
            Some((vip.parse().ok()?, name.chars().take(MAX_INTERFACE_NAME_CHARS).collect()))
        };
        Layer2State {
            unselected: report.unselected.iter().filter_map(parse_interface).collect(),
            links_down: report.links_down.iter().filter_map(parse_interface).collect(),
            announced: announced.map(|vip| (vip, self.announced.get(&vip).copied().unwrap_or(now))).collect(),
            conflicts: conflicts.collect(),
        }
    }
}
