//! Builds the protobuf description of this node: its NICs, addresses and attached XDP programs.

use std::collections::{BTreeMap, BTreeSet};

use sluice_datapath::{Applied, Attached, LinkMode, attached};
use sluice_netdev::{Facts, Nic};
use sluice_plan::Hook;
use sluice_proto::v1;

use crate::host::interfaces::subnets;
use crate::host::nic_roles::{is_of_pod, of_services};

mod details;

/// The agent's own program on an interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnProgram {
    pub program_id: u32,
    pub mode: &'static str,
}

/// Describes the node, except for its gateways and resolvers. `own_programs` is keyed by interface index.
pub fn node_facts(facts: &Facts, own_programs: &BTreeMap<u32, OwnProgram>) -> v1::NodeFacts {
    let ipvs_device = of_services(facts);
    let addresses =
        facts.addresses.iter().filter(|local| local.global && !local.vip && ipvs_device != Some(local.index));
    let softnet = facts.softnet.unwrap_or_default();

    let is_reported = |nic: &&Nic| {
        own_programs.contains_key(&nic.index) || nic.xdp.is_some() || !is_of_pod(nic, &facts.addresses)
    };
    let reported: Vec<&Nic> = facts.nics.iter().filter(is_reported).collect();
    let of_reported =
        subnets(facts).into_iter().filter(|(index, _)| reported.iter().any(|nic| nic.index == *index));
    let subnets = BTreeSet::from_iter(of_reported.map(|(_, subnet)| subnet.trunc()));

    let mut details = details::select(&reported, facts);
    let describe = |nic: &Nic| v1::Nic {
        details: details.remove(&nic.index),
        ..nic_message(nic, own_programs.get(&nic.index))
    };
    v1::NodeFacts {
        nics: reported.into_iter().map(describe).collect(),
        addresses: addresses.map(|local| local.address.to_string()).collect(),
        subnets: subnets.iter().map(ToString::to_string).collect(),
        softnet_dropped: softnet.dropped,
        softnet_time_squeeze: softnet.time_squeeze,
        ..v1::NodeFacts::default()
    }
}

/// Returns the agent's XDP programs by interface index, as of the last apply.
pub fn own_programs(applied: Option<&Applied>) -> BTreeMap<u32, OwnProgram> {
    let mut programs = BTreeMap::new();
    for interface in applied.iter().flat_map(|applied| &applied.interfaces) {
        if let Some(attachment) = &interface.attachment
            && attachment.mode.hook() == Hook::Xdp
        {
            let program = OwnProgram { program_id: attachment.program_id, mode: mode(attachment.mode) };
            programs.insert(interface.ifindex, program);
        }
    }
    programs
}

pub fn mode(mode: LinkMode) -> &'static str {
    match mode {
        LinkMode::Native => "native",
        LinkMode::Generic => "generic",
        LinkMode::TcIngress => "tcIngress",
        LinkMode::TcEgress => "tcEgress",
    }
}

fn nic_message(nic: &Nic, own_program: Option<&OwnProgram>) -> v1::Nic {
    v1::Nic {
        name: nic.name.clone(),
        ifindex: nic.index,
        driver: nic.driver.clone().unwrap_or_default(),
        speed_mbps: nic.speed_mbps.unwrap_or(0),
        mtu: nic.mtu,
        rx_queues: nic.rx_queues,
        tx_queues: nic.tx_queues,
        channels: nic.channels.unwrap_or(0),
        up: nic.up,
        default_route: nic.default_route,
        xdp_mode: own_program.map_or_default(|program| program.mode.to_owned()),
        xdp_features: nic
            .xdp_features
            .iter()
            .flat_map(|features| features.names())
            .map(str::to_owned)
            .collect(),
        vlan_stripping: nic.vlan_stripping.unwrap_or(false),
        lro: nic.lro.unwrap_or(false),
        rx_dropped: nic.rx_dropped,
        rx_errors: nic.rx_errors,
        rx_fcs_errors: nic.rx_fcs_errors,
        link_flaps: nic.link_flaps,
        foreign: foreign(nic, own_program, || attached(nic.index).ok().flatten()),
        mac: details::mac_text(nic.mac),
        details: None,
    }
}

/// Returns the NIC's XDP program if it belongs to other software.
///
/// It queries the kernel again before it reports one. The NIC's facts may predate the last swap, and then show
/// the agent's previous program.
fn foreign(
    nic: &Nic,
    own_program: Option<&OwnProgram>,
    query_kernel: impl FnOnce() -> Option<Attached>,
) -> Option<v1::ForeignProgram> {
    let is_ours = |id: u32| own_program.is_some_and(|program| program.program_id == id);
    let last_seen = nic.xdp?;
    if is_ours(last_seen.program_id) {
        return None;
    }
    let Attached { program_id: id, name, .. } = query_kernel()?;
    if is_ours(id) {
        return None;
    }
    Some(v1::ForeignProgram { id, mode: last_seen.mode.to_string(), name: name.unwrap_or_default() })
}

#[cfg(test)]
mod tests {
    use sluice_datapath::AttachedMode;
    use sluice_netdev::{AttachedXdp, NodeAddr, XdpMode};

    use super::*;

    #[test]
    fn pod_interfaces_without_a_program_are_not_reported() {
        let nic = |index, driver: &str| Nic { index, driver: Some(driver.into()), ..Nic::default() };
        let uplink = Nic { default_route: true, ..nic(2, "veth") };
        let xdp = Some(AttachedXdp { mode: XdpMode::Native, program_id: u32::MAX });
        let watched = Nic { xdp, ..nic(3, "veth") };
        let nics = vec![
            nic(1, "ixgbe"),
            uplink,
            watched,
            nic(4, "veth"),
            nic(5, "veth"),
            nic(6, "netkit"),
            nic(7, "veth"),
        ];
        let address = |index, prefix_length| NodeAddr {
            index,
            address: "192.0.2.1".parse().expect("an address"),
            global: true,
            prefix_length,
            vip: false,
        };
        let addresses = [address(4, 32), address(7, 24)].into();
        let ours = BTreeMap::from([(5, OwnProgram { program_id: 8, mode: "native" })]);
        let told = node_facts(&Facts { nics, addresses, ..Facts::default() }, &ours).nics;
        assert_eq!(told.iter().map(|nic| nic.ifindex).collect::<Vec<_>>(), [1, 2, 3, 5, 7]);
    }

    #[test]
    fn service_addresses_are_not_reported() {
        let nic = |index, name: &str| Nic { index, name: name.into(), ..Nic::default() };
        let address = |index, text: &str| {
            let address = text.parse().expect("an address");
            NodeAddr { index, address, global: true, prefix_length: 32, vip: false }
        };
        let facts = Facts {
            nics: vec![nic(2, "eth0"), nic(3, "kube-ipvs0")],
            addresses: [address(2, "192.0.2.1"), address(3, "10.96.0.1")].into(),
            ..Facts::default()
        };
        assert_eq!(node_facts(&facts, &BTreeMap::new()).addresses, ["192.0.2.1"]);
    }

    #[test]
    fn the_agents_previous_program_is_not_foreign() {
        let nic = |program_id| Nic {
            xdp: Some(AttachedXdp { mode: XdpMode::Native, program_id }),
            ..Nic::default()
        };
        let now = |program_id| {
            move || Some(Attached { program_id, place: AttachedMode::Native, name: Some("other".into()) })
        };
        let ours = OwnProgram { program_id: 8, mode: "native" };
        assert_eq!(foreign(&nic(7), Some(&ours), now(8)), None, "the NIC was read before the swap");
        assert_eq!(foreign(&nic(7), Some(&ours), || None), None, "the program was detached");
        let found = foreign(&nic(9), Some(&ours), now(9)).expect("a foreign program");
        assert_eq!((found.id, found.mode.as_str(), found.name.as_str()), (9, "native", "other"));
        assert!(foreign(&nic(9), None, now(9)).is_some());
    }
}
