use sluice_datapath::selects;
use sluice_netdev::{BusDevice, NodeAddr};
use sluice_plan::{BalancerPart, Interfaces};

use super::device::GRACE_PERIOD;
use super::*;
use crate::host::interfaces::interfaces;

const NONE: [&str; 0] = [];

/// Builds facts from descriptions such as `eth0 ice slot=1 route`: a name, a driver and properties. Indexes follow the order.
fn facts(descriptions: &[&str]) -> Facts {
    let mut facts = Facts::default();
    for (index, description) in (2..).zip(descriptions) {
        let words: Vec<&str> = description.split(' ').collect();
        let mut nic =
            Nic { index, name: words[0].into(), driver: Some(words[1].into()), mtu: 1500, ..Nic::default() };
        nic.details.admin_up = true;
        for word in &words[2..] {
            match word.split_once('=').unwrap_or((word, "")) {
                ("route", _) => nic.default_route = true,
                ("down", _) => nic.details.admin_up = false,
                ("mtu", mtu) => nic.mtu = mtu.parse().unwrap(),
                ("mac", byte) => nic.mac = Some([byte.parse().unwrap(); 6]),
                ("in", controller) => nic.controller = Some(controller.parse().unwrap()),
                ("slot", slot) => {
                    nic.details.device = Some(BusDevice { bus: "pci".into(), address: slot.into() })
                }
                ("address", text) => {
                    let address = text.parse().unwrap();
                    facts.addresses.insert(NodeAddr {
                        index,
                        address,
                        global: true,
                        prefix_length: 24,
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

/// A node with one policy.
struct Node {
    devices: KnownDevices,
    selector: Interfaces,
    now: Instant,
}

impl Node {
    fn new(selector: Interfaces, descriptions: &[&str]) -> Node {
        let mut node = Node { devices: KnownDevices::default(), selector, now: Instant::now() };
        node.selected(descriptions);
        node
    }

    fn restart(&mut self) {
        self.devices = postcard::from_bytes(&postcard::to_vec(&self.devices).unwrap()).unwrap();
    }

    fn boot(&mut self) {
        self.restart();
        self.devices.note_boot();
    }

    /// Shows the node these interfaces, and returns the names of those that the policy selects.
    fn selected(&mut self, descriptions: &[&str]) -> Vec<String> {
        let mut plan = NodePlan::default();
        plan.balancers
            .parts
            .push(BalancerPart { interfaces: self.selector.clone(), ..BalancerPart::default() });
        let mut facts = facts(descriptions);
        self.devices.follow(&mut facts, &plan, self.now);
        let all = interfaces(&facts, &plan).into_iter();
        all.filter(|interface| selects(&self.selector, interface)).map(|interface| interface.name).collect()
    }

    fn selected_after_grace(&mut self, descriptions: &[&str]) -> Vec<String> {
        self.selected(descriptions);
        self.now += GRACE_PERIOD;
        self.selected(descriptions)
    }
}

fn default_route() -> Interfaces {
    Interfaces { default_route: true, ..Interfaces::default() }
}

fn outward() -> Interfaces {
    Interfaces { outward: true, ..Interfaces::default() }
}

fn named(name: &str) -> Interfaces {
    Interfaces { names: vec![name.into()], ..Interfaces::default() }
}

#[test]
fn an_uplink_without_its_route_stays_one_across_a_restart() {
    let mut node = Node::new(default_route(), &["eth0 ice slot=1 route", "eth1 ice slot=2"]);
    node.restart();
    assert_eq!(node.selected_after_grace(&["eth0 ice slot=1", "eth1 ice slot=2 route"]), ["eth0", "eth1"]);
}

#[test]
fn after_a_boot_an_uplink_is_found_under_another_index_name_and_slot() {
    let mut node = Node::new(default_route(), &["ens3 ice slot=1 mac=1 route", "ens4 ice slot=2 mac=2"]);
    node.boot();
    assert_eq!(node.selected_after_grace(&[]), NONE);
    assert_eq!(node.selected(&["eth0 ice slot=1 mac=2 down", "eth1 ice slot=2 mac=1 down"]), ["eth1"]);
}

#[test]
fn a_software_device_that_is_renamed_while_down_stays_an_uplink() {
    let mut node = Node::new(default_route(), &["eth0 veth route"]);
    node.boot();
    assert_eq!(node.selected(&["eth0 veth down"]), ["eth0"]);
    assert_eq!(node.selected(&["wan veth down"]), ["wan"]);
}

#[test]
fn a_cloned_disk_finds_the_uplink_by_its_slot() {
    let mut node = Node::new(default_route(), &["ens3 ice slot=1 mac=1 route"]);
    node.boot();
    assert_eq!(node.selected(&["eth0 ice slot=2 mac=8 down", "eth1 ice slot=1 mac=9 down"]), ["eth1"]);
}

#[test]
fn an_outward_nic_is_selected_while_it_is_still_down() {
    let mut node = Node::new(outward(), &["eth0 ice slot=1", "eth1 ice slot=2 down"]);
    let down = ["eth0 ice slot=1 down", "eth1 ice slot=2 down"];
    assert_eq!(node.selected(&down), NONE, "the shutdown");
    node.boot();
    assert_eq!(node.selected(&down), ["eth0"]);
    assert_eq!(node.selected_after_grace(&down), NONE);
}

#[test]
fn a_former_uplink_is_released_only_with_private_addresses_and_a_successor() {
    for (former, successor, expected) in [
        ("eth0 ice slot=1 address=10.0.0.2", "eth1 ice slot=2 route", vec!["eth1"]),
        ("eth0 ice slot=1 address=192.0.2.2", "eth1 ice slot=2 route", vec!["eth0", "eth1"]),
        ("eth0 ice slot=1 address=10.0.0.2", "tun0 tun route", vec!["eth0", "tun0"]),
        ("eth0 ice slot=1 address=10.0.0.2", "eth1 ice slot=2", vec!["eth0"]),
    ] {
        let mut node = Node::new(default_route(), &["eth0 ice slot=1 route"]);
        node.boot();
        assert_eq!(node.selected(&[former, successor])[0], "eth0");
        assert_eq!(node.selected_after_grace(&[former, successor]), expected, "{former}, {successor}");
    }
}

#[test]
fn a_bond_waits_for_its_members() {
    let mut node =
        Node::new(default_route(), &["bond0 bond route", "a ice slot=1 in=2", "b ice slot=2 in=2"]);
    node.boot();
    assert_eq!(node.selected(&["bond0 bond", "a ice slot=1 in=2", "b ice slot=2 down"]), NONE);
    assert_eq!(node.selected(&["bond0 bond", "a ice slot=1 in=2", "b ice slot=2 in=2"]), ["bond0"]);
}

#[test]
fn a_former_uplink_can_join_a_new_bond() {
    let mut node = Node::new(default_route(), &["eth0 ice slot=1 route"]);
    node.boot();
    assert_eq!(node.selected(&["eth0 ice slot=1 down", "bond0 bond down"]), NONE);
    assert_eq!(node.selected(&["eth0 ice slot=1 in=3", "bond0 bond route"]), ["bond0"]);
}

#[test]
fn an_uplink_gives_way_to_its_bond_without_a_boot() {
    let mut node = Node::new(default_route(), &["eth0 ice slot=1 route"]);
    assert_eq!(node.selected(&["eth0 ice slot=1 in=3", "bond0 bond route"]), ["bond0"]);
}

#[test]
fn an_uplink_waits_for_its_jumbo_mtu_or_an_address() {
    let mut node = Node::new(default_route(), &["eth0 ice slot=1 mtu=9000 route"]);
    node.boot();
    assert_eq!(node.selected(&["eth0 ice slot=1 down"]), NONE);
    assert_eq!(node.selected(&["eth0 ice slot=1 mtu=9000 down"]), ["eth0"]);
    assert_eq!(node.selected(&["eth0 ice slot=1 address=10.0.0.2"]), ["eth0"]);
}

#[test]
fn a_renamed_device_keeps_its_pattern_across_a_boot() {
    let pattern = Interfaces { patterns: vec!["eth*".into()], ..Interfaces::default() };
    let mut node = Node::new(pattern, &["eth0 ice slot=1"]);
    assert_eq!(node.selected(&["wan ice slot=1"]), ["wan"]);
    node.boot();
    assert_eq!(node.selected_after_grace(&["eth0 ice slot=2", "wan ice slot=1"]), ["eth0", "wan"]);
}

#[test]
fn a_name_moves_to_the_device_that_takes_it() {
    let mut node = Node::new(named("eth0"), &["eth0 ice slot=1", "eth1 ice slot=2"]);
    assert_eq!(node.selected(&["old ice slot=1", "eth1 ice slot=2"]), ["old"]);
    assert_eq!(node.selected(&["old ice slot=1", "eth0 ice slot=2"]), ["eth0"]);
}

#[test]
fn a_former_name_ends_with_the_last_policy_that_selects_it() {
    let mut node = Node::new(named("eth0"), &["eth0 ice slot=1"]);
    node.selector = named("other");
    node.selected(&["wan ice slot=1"]);
    node.selector = named("eth0");
    assert_eq!(node.selected(&["wan ice slot=1"]), NONE);
}

#[test]
fn a_nic_is_selected_before_udev_renames_it() {
    let mut node = Node::new(named("ens3"), &["ens3 ice slot=1"]);
    node.boot();
    assert_eq!(node.selected(&["eth0 ice slot=1 down"]), ["eth0"]);
}

#[test]
fn the_name_that_a_nic_had_before_its_first_use_does_not_stick() {
    let mut node = Node::new(named("eth0"), &["eth0 ice slot=1 down"]);
    assert_eq!(node.selected(&["ens3 ice slot=1"]), NONE);
}
