//! Tests filtering of real frames on virtio and e1000 NICs, a bond and a VLAN device.

use std::net::UdpSocket;

use sluice_e2e::harness::cluster::output;
use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_e2e::harness::scenarios::Scenarios;
use sluice_e2e::packets::simple;
use sluice_e2e::packets::{Ipv4, udp};
use sluice_testkit::netns::mac;
use sluice_testkit::process::run;

use super::guest::{self, CLIENT_MAC, FRAMES, configure, received, send, wait_for_drops, wait_for_status};

const BLOCKED: u16 = 9;
const OPEN: u16 = 10;
const GUEST_VLAN: u16 = 100;

/// The filtered interfaces. The one at position N has the address 10.N.0.1.
const INTERFACES: [&str; 6] = ["plain", "bond0", "jumbo", "e1000", "fixed", "trunk.100"];

const PORTS: &str = "
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: ports}
spec:
  interfaces: {names: [plain, bond0, jumbo, e1000, fixed, trunk.100]}
  rules: [{name: discard, action: Drop, match: {protocols: [UDP], destinationPorts: ['9']}}]
";

const TAGS: &str = "
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: tags}
spec:
  interfaces: {names: [e1000]}
  rules: [{name: guests, action: Drop, match: {vlans: {outer: ['100']}, protocols: [UDP]}}]
";

const BALANCERS: &str = "
{apiVersion: sluice.dev/v1alpha1, kind: XdpAddressPool, metadata: {name: public}, spec: {addresses: [203.0.113.0/24], layer2: {enabled: false}}}
---
{apiVersion: sluice.dev/v1alpha1, kind: XdpLoadBalancer, metadata: {name: fixed, namespace: web}, spec: {
    addresses: [203.0.113.1], ports: [{name: http, protocol: TCP, port: 80}], interfaces: {names: [fixed]},
    backends: {static: [{address: 10.4.0.1}]}, healthCheck: {enabled: false}}}
---
{apiVersion: sluice.dev/v1alpha1, kind: XdpLoadBalancer, metadata: {name: plain, namespace: web}, spec: {
    addresses: [203.0.113.2], ports: [{name: http, protocol: TCP, port: 80}], interfaces: {names: [plain]},
    backends: {static: [{address: 10.0.0.1}]}, healthCheck: {enabled: false}}}
";

fn add_interfaces(fleet: &Fleet) {
    run("modprobe", &["-a", "bonding", "8021q"]).unwrap();
    let node = &fleet.edges[0].netns;
    for (nic, name) in [
        (guest::PLAIN, "plain"),
        (guest::BOND_MEMBER, "member"),
        (guest::JUMBO, "jumbo"),
        (guest::E1000, "e1000"),
        (guest::FIXED_OFFLOADS, "fixed"),
        (guest::TRUNK, "trunk"),
    ] {
        guest::move_nic(nic, node, name);
    }
    configure(
        node,
        "link add bond0 type bond mode active-backup; link set member master bond0; link set jumbo mtu 9000; \
         link set trunk up; link add link trunk name trunk.100 type vlan id 100; \
         link add link e1000 name e1000.100 type vlan id 100",
    );
    for (net, name) in INTERFACES.into_iter().chain(["e1000.100"]).enumerate() {
        configure(node, &format!("addr add 10.{net}.0.1/24 dev {name}; link set {name} up"));
    }
}

/// Builds a datagram for the interface in network 10.`net`. It is tagged for a VLAN device, and 8 KB long for `jumbo`.
fn datagram(fleet: &Fleet, interface: &str, net: u8, port: u16) -> Vec<u8> {
    let to = mac(&fleet.edges[0].netns, interface).unwrap();
    let (source, destination) = ([10, net, 0, 2], [10, net, 0, 1]);
    if interface.ends_with(".100") {
        return simple::tagged_udp(CLIENT_MAC, to, GUEST_VLAN, source, destination, port);
    }
    let mut datagram = udp(4000, port);
    datagram.resize(if interface == "jumbo" { 8000 } else { 26 }, 0);
    let length = datagram.len() as u16;
    datagram[4..8].copy_from_slice(&[length.to_be_bytes(), [0, 0]].concat());
    let header = Ipv4 { source: source.into(), destination: destination.into(), ..Ipv4::default() };
    [&to[..], &CLIENT_MAC, &[0x08, 0x00], &header.packet(17, &datagram)].concat()
}

#[test]
#[ignore = "runs in a guest: make test-kernels"]
fn every_driver_filters_real_frames_or_reports_why_not() {
    let (mut fleet, _directory) = guest::fleet("drv", guest::DRIVERS_CLIENT);
    add_interfaces(&fleet);
    fleet.write_policy("ports.yaml", PORTS).unwrap();
    fleet.write_policy("tags.yaml", TAGS).unwrap();
    fleet.start().unwrap();

    let ports = wait_for_status(&fleet, "ports", |status| status.ready == "True");
    println!("{:#?}", ports.warnings);
    let modes = fleet.edges[0].netns.ip(&["-o", "link"]).unwrap();
    for line in modes.lines().filter(|line| line.contains("xdp")) {
        println!(
            "{}: {}",
            line.split(':').nth(1).unwrap(),
            if line.contains("xdpgeneric") { "generic" } else { "native" }
        );
    }
    let (blocked, open) = (guest::listen(&fleet, BLOCKED), guest::listen(&fleet, OPEN));
    for (net, interface) in (0..).zip(INTERFACES) {
        send(&fleet, datagram(&fleet, interface, net, BLOCKED));
        send(&fleet, datagram(&fleet, interface, net, OPEN));
        assert_eq!((received(&open, FRAMES), received(&blocked, 0)), (FRAMES, 0), "{interface}");
    }
    wait_for_drops(&fleet, "discard", FRAMES * INTERFACES.len() as u64);
    let warnings = ports.warnings.join("\n");
    assert!(warnings.contains("GRO_HW"), "virtio's own reason for generic mode is missing: {warnings}");

    let mut scenarios = Scenarios::from_env();
    scenarios.run("vlan", || vlan_rules_work_on_a_nic_that_strips_tags(&fleet));
    scenarios.run("merged-segments", || a_balancer_warns_if_the_hypervisor_merges_segments(&fleet));
}

fn a_balancer_warns_if_the_hypervisor_merges_segments(fleet: &Fleet) {
    fleet.write_policy("balancers.yaml", BALANCERS).unwrap();
    let fixed = wait_for_status(fleet, "fixed", |status| status.ready == "True");
    assert!(fixed.message.contains("interface fixed: the hypervisor or the NIC merges"), "{fixed:?}");
    let plain = wait_for_status(fleet, "plain", |status| status.ready == "True");
    assert!(!plain.message.contains("PacketsMerged"), "{plain:?}");
}

fn vlan_rules_work_on_a_nic_that_strips_tags(fleet: &Fleet) {
    if sluice_datapath::tcx() {
        wait_for_status(fleet, "tags", |status| status.ready == "True");
    } else {
        turn_the_offload_off_as_advised(fleet);
    }
    send(fleet, datagram(fleet, "e1000.100", INTERFACES.len() as u8, OPEN));
    wait_for_drops(fleet, "guests", FRAMES);
}

fn turn_the_offload_off_as_advised(fleet: &Fleet) {
    let tags = wait_for_status(fleet, "tags", |status| status.rejected == 1);
    let failing = &tags.failing[0];
    assert_eq!(failing.reason, "VlanTagsStripped");
    assert!(failing.message.contains("`ethtool -K e1000 rxvlan off`"), "{}", failing.message);

    output(fleet.edges[0].netns.command("ethtool").args(["-K", "e1000", "rxvlan", "off"])).unwrap();
    wait_for_status(fleet, "tags", |status| status.ready == "True");
}

/// A veth passes a VLAN device's tag beside the frame, as a stripping NIC does, and offers it as metadata from Linux 6.8 on.
#[test]
#[ignore = "runs in a guest: make test-kernels"]
fn a_stripped_tag_is_read_from_metadata_where_the_driver_offers_it() {
    run("modprobe", &["8021q"]).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let mut fleet = Fleet::build(Options::unique("tag", 1, directory.path())).unwrap();
    for vlan in [GUEST_VLAN, 200] {
        for (netns, parent, host) in [(&fleet.hub, "to-edge-1", 2), (&fleet.edges[0].netns, "eth0", 1)] {
            let device = format!("link add link {parent} name v{vlan} type vlan id {vlan}");
            configure(
                netns,
                &format!("{device}; addr add 10.{vlan}.0.{host}/24 dev v{vlan}; link set v{vlan} up"),
            );
        }
    }
    fleet.write_policy("tags.yaml", &TAGS.replace("e1000", "eth0")).unwrap();
    fleet.start().unwrap();
    let status = wait_for_status(&fleet, "tags", |status| status.ready == "True" || status.rejected == 1);
    if run("uname", &["-r"]).unwrap().starts_with("6.1.") {
        assert_eq!(status.failing[0].reason, "VlanTagsStripped");
        return;
    }
    assert_eq!(status.ready, "True", "{status:?}");
    let socket = guest::listen(&fleet, OPEN);
    let client = fleet.hub.spawn(|| UdpSocket::bind("0.0.0.0:0")).join().unwrap().unwrap();
    for address in ["10.100.0.1", "10.200.0.1"] {
        (0..FRAMES).for_each(|_| _ = client.send_to(b"x", (address, OPEN)).unwrap());
    }
    assert_eq!(received(&socket, FRAMES), FRAMES, "only VLAN 200 arrives");
    wait_for_drops(&fleet, "guests", FRAMES);
}
