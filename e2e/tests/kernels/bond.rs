//! Tests a native program on a bond, which sees the member as each packet's interface.

use std::net::UdpSocket;

use nix::sys::socket::{setsockopt, sockopt::RcvBufForce};
use sluice_e2e::harness::cluster::output;
use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_e2e::packets::{Ipv4, udp};
use sluice_testkit::frame_sender::Sender;
use sluice_testkit::netns::mac;
use sluice_testkit::process::run;

use super::guest::{self, CLIENT_MAC, FRAMES, configure, received, wait_for_status};

const PORT: u16 = 5001;

const POLICIES: &str = "
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: mirror}
spec:
  interfaces: {names: [bond0]}
  attach: {mode: Native}
  rules:
  - {name: out, action: Redirect, redirect: {interface: out}, match: {protocols: [UDP], destinationPorts: ['5001']}}
---
apiVersion: sluice.dev/v1alpha1
kind: XdpProtection
metadata: {name: watch}
spec:
  interfaces: {names: [bond0]}
  mode: Observe
";

/// Connects `bond0` with one of its two members, and the redirect target `out`, to the hub.
fn add_interfaces(fleet: &Fleet) {
    run("modprobe", &["bonding"]).unwrap();
    let (hub, node) = (&fleet.hub, &fleet.edges[0].netns);
    for (own, peer) in [("first", "to-first"), ("second", "to-second"), ("out", "sink")] {
        configure(node, &format!("link add {own} type veth peer name {peer} netns {}", hub.name()));
        configure(hub, &format!("link set {peer} up"));
    }
    configure(
        node,
        "link add bond0 type bond mode balance-xor; link set first master bond0; link set bond0 up; link set out up",
    );
    configure(hub, "addr add 10.7.0.1/24 dev sink");
    output(hub.command("ethtool").args(["-K", "sink", "gro", "on"])).unwrap();
}

/// Sends datagrams for the hub's `sink` into a member of the bond.
fn send(fleet: &Fleet, cable: &str, frames: u64) {
    let header = Ipv4 { source: [10, 7, 0, 2].into(), destination: [10, 7, 0, 1].into(), ..Ipv4::default() };
    let to = mac(&fleet.hub, "sink").unwrap();
    let frame = [&to[..], &CLIENT_MAC, &[0x08, 0x00], &header.packet(17, &udp(4000, PORT))].concat();
    let sender = Sender::start(&fleet.hub, cable, 200, frames, move |_, buffer| {
        buffer[..frame.len()].copy_from_slice(&frame);
        frame.len()
    });
    assert_eq!(sender.finish().unwrap(), frames);
}

#[test]
#[ignore = "runs in a guest: make test-kernels"]
fn every_member_redirects_and_samples_name_the_bond() {
    guest::assert_in_guest();
    let directory = tempfile::tempdir().unwrap();
    let mut fleet = Fleet::build(Options::unique("bnd", 1, directory.path())).unwrap();
    add_interfaces(&fleet);
    fleet.write_policy("fleet.yaml", "sflow: {collectors: ['10.80.1.1:6343']}").unwrap();
    fleet.write_policy("policies.yaml", POLICIES).unwrap();
    let bind = |address| fleet.hub.spawn(move || UdpSocket::bind(address)).join().unwrap().unwrap();
    let (sink, collector) = (bind(("10.7.0.1", PORT)), bind(("10.80.1.1", 6343)));
    // Each redirected frame takes a page.
    setsockopt(&sink, RcvBufForce, &(4 << 20)).unwrap();
    fleet.start().unwrap();
    for policy in ["mirror", "watch"] {
        wait_for_status(&fleet, policy, |status| status.ready == "True");
    }

    send(&fleet, "to-first", FRAMES);
    assert_eq!(received(&sink, FRAMES), FRAMES);

    let node = &fleet.edges[0].netns;
    configure(node, "link set second master bond0");
    sink.set_nonblocking(true).unwrap();
    let redirects = || {
        send(&fleet, "to-second", 1);
        sink.recv(&mut [0; 1]).ok()
    };
    assert!(guest::poll(redirects).is_some(), "a member that joins later does not redirect");

    collector.set_nonblocking(true).unwrap();
    let sampled_interface = || {
        send(&fleet, "to-first", FRAMES);
        let mut buffer = [0; 1500];
        std::iter::from_fn(|| {
            let length = collector.recv(&mut buffer).ok()?;
            Some(
                sluice_sflow::decode(&buffer[..length])
                    .unwrap()
                    .samples
                    .first()
                    .map(|sample| sample.interface),
            )
        })
        .flatten()
        .next()
    };
    let bond = node.spawn(|| nix::net::if_::if_nametoindex("bond0")).join().unwrap().unwrap();
    assert_eq!(guest::poll(sampled_interface), Some(bond));
    let log = fleet.edges[0].agent.as_ref().unwrap().log();
    let warnings = wait_for_status(&fleet, "watch", |status| status.ready == "True").warnings;
    assert!(!format!("{warnings:?}").contains("NoFlowEvidence"), "{warnings:?}{log}");
}
