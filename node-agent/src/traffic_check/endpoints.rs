//! Chooses the addresses at which this node can be checked. No I/O.

use std::collections::BTreeSet;

use sluice_netdev::{Facts, Nic, NodeAddr, XdpMode, physical_ports, resets_link, vlan_stripping_fix};
use sluice_proto::v1::CheckEndpoint;

use crate::host::interfaces::members;
use crate::host::nic_roles::is_of_pod;
use crate::host::stacking::{loses_vlan_tags, with_upper_devices};

/// Returns one address of each family on each device at or above a defended interface. Without any, it uses the default routes.
pub fn describe(facts: &Facts, defended: &BTreeSet<u32>, is_paused: bool) -> Vec<CheckEndpoint> {
    let on = |is_chosen: &dyn Fn(&Nic) -> bool, is_defended| {
        let (mut endpoints, mut taken) = (Vec::new(), BTreeSet::new());
        for nic in
            facts.nics.iter().filter(|nic| nic.up && is_chosen(nic) && !is_of_pod(nic, &facts.addresses))
        {
            let stack = with_upper_devices(facts, [nic.index].into());
            let mut own = Vec::from_iter(
                facts.addresses.iter().filter(|own| own.global && !own.vip && stack.contains(&own.index)),
            );
            // An address without a subnet may be another program's floating address.
            own.sort_by_key(|own| own.is_single());
            own.retain(|own| taken.insert((own.index, own.address.is_ipv4())));
            endpoints.extend(own.iter().map(|own| CheckEndpoint {
                is_defended,
                is_paused,
                ..endpoint(facts, nic, own)
            }));
        }
        endpoints
    };
    let endpoints = on(
        &|nic| {
            defended.contains(&nic.index) && !nic.controller.is_some_and(|upper| defended.contains(&upper))
        },
        true,
    );
    // The ports below these devices are not known, so the check itself shows whether they are defended.
    let may_be_covered = |nic: &Nic| {
        nic.default_route
            && !defended.is_empty()
            && matches!(nic.driver.as_deref(), Some("macvlan" | "ipvlan" | "openvswitch"))
    };
    let choices = [endpoints, on(&may_be_covered, true), on(&|nic| nic.default_route, false)];
    choices.into_iter().find(|choice| !choice.is_empty()).unwrap_or_default()
}

fn endpoint(facts: &Facts, nic: &Nic, own: &NodeAddr) -> CheckEndpoint {
    let ports = [vec![nic], physical_ports(nic, &facts.nics), members(nic, false, facts)].concat();
    let mut drivers = Vec::from_iter(ports.iter().filter_map(|port| port.driver.as_deref()));
    drivers.dedup();
    let is_native = nic.xdp.is_some_and(|xdp| xdp.mode == XdpMode::Native);
    CheckEndpoint {
        address: format!("{}/{}", own.address, own.prefix_length),
        interface: nic.name.clone(),
        driver: drivers.join("+"),
        xdp_mode: nic.xdp.map(|xdp| xdp.mode.to_string()).unwrap_or_default(),
        mtu: facts.nic(own.index).unwrap_or(nic).mtu,
        resets_link: !is_native && resets_link(nic, &facts.nics),
        vlan_stripping_fix: vlan_stripping_fix(nic, &facts.nics).filter(|_| is_native).unwrap_or_default(),
        withholds_challenges: is_native && loses_vlan_tags(nic, facts),
        ..CheckEndpoint::default()
    }
}
