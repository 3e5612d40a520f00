//! Builds the diagnostic details of a node's NICs, within a fixed size.

use std::collections::{BTreeMap, BTreeSet};

use sluice_netdev::{Facts, Nic, Ring, Sriov, VirtualFunction, outward_interfaces, resets_link};
use sluice_proto::v1;

use crate::host::interfaces::{below_vlans, container_networks};

/// Interfaces with details on one node.
const MAX_DETAILED: usize = 32;
/// Virtual functions listed on one node.
const MAX_FUNCTIONS: usize = 128;

/// Returns the details of the most relevant of the `reported` interfaces, by index.
pub fn select(reported: &[&Nic], facts: &Facts) -> BTreeMap<u32, v1::NicDetails> {
    let mut nics = reported.to_vec();
    nics.sort_by_key(|nic| rank(nic));

    let outward = outward_interfaces(facts);
    let mut selected = BTreeMap::new();
    let mut functions_left = MAX_FUNCTIONS;
    for nic in nics.into_iter().take(MAX_DETAILED) {
        let sriov = nic.details.sriov.as_ref().map(|all| sriov(all, functions_left));
        if let Some(sriov) = &sriov {
            functions_left -= sriov.functions.len();
        }
        selected.insert(nic.index, v1::NicDetails { sriov, ..details(nic, facts, &outward) });
    }
    selected
}

/// Orders uplinks first, then physical ports, then interfaces with an XDP program, then enabled ones.
fn rank(nic: &Nic) -> [bool; 4] {
    let is_port = nic.details.device.is_some() && nic.details.physical_function.is_none();
    [!nic.default_route, !is_port, nic.xdp.is_none(), !nic.details.admin_up]
}

pub fn mac_text(mac: Option<[u8; 6]>) -> String {
    mac.map_or_default(|mac| mac.map(|byte| format!("{byte:02x}")).join(":"))
}

/// Converts everything but the SR-IOV functions.
fn details(nic: &Nic, facts: &Facts, outward: &BTreeSet<u32>) -> v1::NicDetails {
    let details = &nic.details;
    let ring = |Ring { size, max }| (max > 0).then_some(v1::NicRing { size, max });
    let duplex = match details.full_duplex {
        Some(true) => "full",
        Some(false) => "half",
        None => "",
    };
    let controller = nic.controller.and_then(|index| facts.nic(index));
    let vlan_parent = nic.vlan_parent.and_then(|index| facts.nic(below_vlans(facts, index)));
    let offloads = details.offloads.iter().map(|offload| v1::NicOffload {
        name: offload.name.into(),
        active: offload.active,
        fixed: offload.fixed,
    });
    let errors = details.errors.iter().map(|counter| v1::NicErrorCounter {
        name: counter.name.into(),
        count: counter.count,
        grew_within_seconds: counter.grew_within.map_or(0, |period| period.as_secs() as u32),
    });
    v1::NicDetails {
        admin_up: details.admin_up,
        duplex: duplex.into(),
        autonegotiation: details.autonegotiation,
        advertised_speed_mbps: details.advertised_speed_mbps.unwrap_or(0),
        bus_address: details.device.as_ref().map_or_default(|device| device.address.clone()),
        controller: controller.map_or_default(|controller| controller.name.clone()),
        resets_link: resets_link(nic, &facts.nics),
        has_vlan_devices: nic.vlan_devices,
        max_channels: details.max_channels,
        rx_ring: ring(details.rx_ring),
        tx_ring: ring(details.tx_ring),
        offloads: offloads.collect(),
        errors: errors.collect(),
        carrier_losses: details.carrier_losses.clone(),
        sriov: None,
        outward: outward.contains(&nic.index),
        container_networks: container_networks(nic, facts).iter().map(ToString::to_string).collect(),
        vlan_parent: vlan_parent.map_or_default(|parent| parent.name.clone()),
        physical_function: details.physical_function.clone().unwrap_or_default(),
    }
}

fn sriov(sriov: &Sriov, max_functions: usize) -> v1::NicSriov {
    let function = |function: &VirtualFunction| v1::NicVirtualFunction {
        index: function.index,
        mac: mac_text(function.mac),
        vlan: function.vlan,
        spoof_check: function.spoof_check,
        trusted: function.trusted,
        link_disabled: function.link_disabled,
        bus_address: function.bus_address.clone().unwrap_or_default(),
    };
    let functions = sriov.functions.iter().take(max_functions).map(function).collect();
    v1::NicSriov { enabled: sriov.enabled, max: sriov.max, functions }
}

#[cfg(test)]
mod tests {
    use sluice_netdev::{BusDevice, Details, ErrorTotals, Traffic};

    use super::*;

    fn pci(index: u32, details: Details) -> Nic {
        let device = Some(BusDevice { bus: "pci".into(), address: format!("0000:01:00.{index}") });
        Nic { index, details: Details { device, ..details }, ..Nic::default() }
    }

    fn selected(nics: Vec<Nic>) -> BTreeMap<u32, v1::NicDetails> {
        let facts = Facts { nics, ..Facts::default() };
        select(&facts.nics.iter().collect::<Vec<_>>(), &facts)
    }

    #[test]
    fn hundreds_of_interfaces_and_functions_stay_within_the_limits() {
        let function = Details { physical_function: Some("0000:01:00.0".into()), ..Details::default() };
        let sriov = Sriov { enabled: 100, max: 128, functions: vec![VirtualFunction::default(); 100] };
        let port = Details { sriov: Some(sriov), ..Details::default() };
        let functions = (0..300).map(|index| pci(index, function.clone()));
        let software = (300..600).map(|index| Nic { index, default_route: index == 599, ..Nic::default() });
        let ports = (600..603).map(|index| pci(index, port.clone()));

        let details = selected(functions.chain(software).chain(ports).collect());
        assert_eq!(details.len(), MAX_DETAILED);
        assert!(details.contains_key(&599), "the uplink has details");
        let ports = details.values().filter_map(|details| details.sriov.as_ref());
        let listed: Vec<_> = ports.map(|sriov| (sriov.enabled, sriov.functions.len())).collect();
        assert_eq!(listed, [(100, 100), (100, 28), (100, 0)]);
    }

    #[test]
    fn running_counters_do_not_change_the_details() {
        let at = |count| {
            let totals = ErrorTotals { rx_crc: count, tx_errors: count, ..ErrorTotals::default() };
            let traffic = Traffic { rx_packets: count, tx_dropped: count, ..Traffic::default() };
            selected(vec![Nic {
                rx_dropped: count,
                traffic,
                ..pci(1, Details { totals, ..Details::default() })
            }])
        };
        assert_eq!(at(1), at(2));
    }
}
