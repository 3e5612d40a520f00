//! Chooses the addresses at which this node can be checked. No I/O.

use std::collections::BTreeSet;

use sluice_netdev::{Facts, Nic, NodeAddr, XdpMode, physical_ports, resets_link, vlan_stripping_fix};
use sluice_proto::v1::CheckEndpoint;

use crate::host::interfaces::members;
use crate::host::nic_roles::is_of_pod;
use crate::host::stacking::{loses_vlan_tags, with_upper_devices};

/// Returns one address of each family on each device at or above a defended interface. Without any, it uses the default routes.
pub fn describe(facts: &Facts, defended: &BTreeSet<u32>, is_paused: bool) -> Vec<CheckEndpoint> {
    let is_top_defended = |nic: &Nic| {
        defended.contains(&nic.index) && !nic.controller.is_some_and(|upper| defended.contains(&upper))
    };
    // The ports below these devices are not known, so the check itself shows whether they are defended.
    let may_be_covered = |nic: &Nic| {
        nic.default_route
            && !defended.is_empty()
            && matches!(nic.driver.as_deref(), Some("macvlan" | "ipvlan" | "openvswitch"))
    };

    let mut endpoints = endpoints_on(facts, is_top_defended);
    if endpoints.is_empty() {
        endpoints = endpoints_on(facts, may_be_covered);
    }
    let is_defended = !endpoints.is_empty();
    if !is_defended {
        endpoints = endpoints_on(facts, |nic| nic.default_route);
    }
    endpoints.into_iter().map(|endpoint| CheckEndpoint { is_defended, is_paused, ..endpoint }).collect()
}

/// Returns one address of each family on each device at or above a chosen interface.
fn endpoints_on(facts: &Facts, is_chosen: impl Fn(&Nic) -> bool) -> Vec<CheckEndpoint> {
    let mut endpoints = Vec::new();
    let mut seen_device_families = BTreeSet::new();
    for nic in &facts.nics {
        if !nic.up || !is_chosen(nic) || is_of_pod(nic, &facts.addresses) {
            continue;
        }
        let stack = with_upper_devices(facts, [nic.index].into());
        let mut addresses: Vec<&NodeAddr> = facts
            .addresses
            .iter()
            .filter(|local| local.global && !local.vip && stack.contains(&local.index))
            .collect();
        // An address without a subnet comes last, because it may be another program's floating address.
        addresses.sort_by_key(|local| local.is_single());
        for local in addresses {
            let is_first_of_family = seen_device_families.insert((local.index, local.address.is_ipv4()));
            if is_first_of_family {
                endpoints.push(endpoint(facts, nic, local));
            }
        }
    }
    endpoints
}

fn endpoint(facts: &Facts, nic: &Nic, local: &NodeAddr) -> CheckEndpoint {
    let is_of_pod = false;
    let ports = [vec![nic], physical_ports(nic, &facts.nics), members(nic, is_of_pod, facts)].concat();
    let mut drivers = Vec::from_iter(ports.iter().filter_map(|port| port.driver.as_deref()));
    drivers.dedup();
    let is_native = nic.xdp.is_some_and(|xdp| xdp.mode == XdpMode::Native);
    let stripping_fix = if is_native { vlan_stripping_fix(nic, &facts.nics) } else { None };
    CheckEndpoint {
        address: format!("{}/{}", local.address, local.prefix_length),
        interface: nic.name.clone(),
        driver: drivers.join("+"),
        xdp_mode: nic.xdp.map_or_default(|xdp| xdp.mode.to_string()),
        mtu: facts.nic(local.index).unwrap_or(nic).mtu,
        resets_link: !is_native && resets_link(nic, &facts.nics),
        vlan_stripping_fix: stripping_fix.unwrap_or_default(),
        withholds_challenges: is_native && loses_vlan_tags(nic, facts),
        ..CheckEndpoint::default()
    }
}
