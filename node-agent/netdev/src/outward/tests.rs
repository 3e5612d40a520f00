use super::*;
use crate::{AttachedXdp, BusDevice, NodeAddr, XdpMode};

/// Builds a node from descriptions such as `eth0 ice in=bond0`: a name, a driver and properties.
fn node(descriptions: &[&str]) -> Facts {
    let index_of = |name: &str| {
        let position = descriptions.iter().position(|text| text.split(' ').next() == Some(name));
        position.map(|position| position as u32)
    };
    let mut facts = Facts::default();
    for (index, description) in (0..).zip(descriptions) {
        let words: Vec<&str> = description.split(' ').collect();
        let mut nic = Nic { index, name: words[0].into(), driver: Some(words[1].into()), ..Nic::default() };
        nic.details.admin_up = true;
        if words[1] == "ice" {
            nic.details.device = Some(BusDevice { bus: "pci".into(), address: "0000:01:00.0".into() });
        }
        for word in &words[2..] {
            match word.split_once('=').unwrap_or((word, "")) {
                ("route", _) => nic.default_route = true,
                ("down", _) => nic.details.admin_up = false,
                ("tunnel", _) => nic.without_ethernet = true,
                ("no-ip", _) => nic.without_ip = true,
                ("xdp", _) => nic.xdp = Some(AttachedXdp { mode: XdpMode::Generic, program_id: 7 }),
                ("in", name) => nic.controller = index_of(name),
                ("on", name) if words[1] == "vlan" => nic.vlan_parent = index_of(name),
                ("on", name) => nic.macvlan_parent = index_of(name),
                ("prefix", length) => {
                    let prefix_length = length.parse().unwrap();
                    let address = [10, 0, 0, 1].into();
                    facts.addresses.insert(NodeAddr {
                        index,
                        address,
                        global: true,
                        prefix_length,
                        vip: false,
                    });
                }
                _ => panic!("unknown property {word}"),
            }
        }
        facts.nics.push(nic);
    }
    facts
}

#[track_caller]
fn assert_outward(descriptions: &[&str], expected: &[&str]) {
    let facts = node(descriptions);
    let outward = outward_interfaces(&facts);
    let names: Vec<&str> = outward.iter().map(|index| facts.nic(*index).unwrap().name.as_str()).collect();
    assert_eq!(names, expected);
}

#[test]
fn a_nic_counts_from_when_it_is_set_up() {
    let nics = ["eth0 ice", "eth1 ice down", "eth2 ice down prefix=24", "can0 ice tunnel no-ip"];
    assert_outward(&nics, &["eth0", "eth2"]);
}

#[test]
fn vpns_and_tunnels_count_without_an_address() {
    let devices =
        ["wg0 wireguard tunnel", "ipsec0 xfrm tunnel", "tun-office ovpn tunnel", "gre0 gre tunnel down"];
    assert_outward(&devices, &["wg0", "ipsec0", "tun-office"]);
    assert_outward(&["zt0 tun prefix=24", "vnet0 tun"], &["zt0"]);
}

#[test]
fn the_devices_of_pods_and_containers_do_not_count() {
    let devices = [
        "eth0 ice route",
        "docker0 bridge prefix=16",
        "veth1 veth in=docker0",
        "ve-box veth prefix=28",
        "flannel.1 vxlan prefix=32",
        "flannel-wg wireguard tunnel prefix=32",
        "tunl0 ipip tunnel prefix=32",
        "tun-0a1b2c ipip tunnel",
        "cilium_host veth prefix=32",
        "nodelocaldns dummy prefix=24",
    ];
    assert_outward(&devices, &["eth0"]);
}

#[test]
fn the_nics_of_a_node_in_a_container_are_veths() {
    assert_outward(&["eth0 veth route", "eth1 veth prefix=24", "cali1 veth"], &["eth0", "eth1"]);
}

#[test]
fn a_bond_stands_for_its_members_and_waits_for_them() {
    assert_outward(&["eth0 ice in=bond0", "eth1 ice in=bond0", "bond0 bond"], &["bond0"]);
    assert_outward(&["eth0 ice", "eth1 ice prefix=24", "bond0 bond"], &["eth1"]);
}

#[test]
fn a_bridge_stands_for_its_ports() {
    assert_outward(&["eth0 ice in=br0", "vnet0 tun in=br0", "br0 bridge", "br0.7 vlan on=br0"], &["br0"]);
    assert_outward(&["eth0 ice", "eth0.7 vlan on=eth0 in=br0", "br0 bridge route"], &["br0"]);
}

#[test]
fn a_nic_stands_for_the_devices_on_top_of_it() {
    assert_outward(&["eth0 ice", "eth0.7 vlan on=eth0 route", "shim macvlan on=eth0 prefix=24"], &["eth0"]);
    assert_outward(&["eth0 ice route", "eth0.7 vlan on=eth0 in=br0", "br0 bridge prefix=24"], &["eth0"]);
    assert_outward(&["eth0 ice in=bond0", "bond0 bond", "bond0.7 vlan on=bond0 route"], &["bond0"]);
}

#[test]
fn vlans_stand_for_a_trunk_that_can_take_no_xdp_program() {
    assert_outward(&["eth0 ice", "eth0.7 vlan on=eth0 xdp", "eth0.8 vlan on=eth0"], &["eth0.7", "eth0.8"]);
    assert_outward(&["eth0 ice xdp", "eth0.7 vlan on=eth0 xdp"], &["eth0"]);
    assert_outward(&["eth0 ice route", "eth0.7 vlan on=eth0 xdp"], &["eth0"]);
}

#[test]
fn open_vswitch_has_the_interface_of_its_default_route() {
    let datapath = "ovs-system openvswitch";
    assert_outward(&[datapath, "br-ex openvswitch route", "eth0 ice route in=br-ex"], &["eth0"]);
    assert_outward(&[datapath, "br-ex openvswitch route", "eth0 ice in=ovs-system"], &["br-ex"]);
}
