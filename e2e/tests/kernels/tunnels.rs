//! Tests filters on the kernel's VPN and tunnel devices. Each kind leaves other headers in front of the IP header.

use std::net::UdpSocket;
use std::time::Duration;

use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_proto::v1::PolicyStatus;
use sluice_testkit::netns::Netns;
use sluice_testkit::process::run;

use super::guest::{self, configure, listen, poll, received, wait_for_drops, wait_for_status};

const DATAGRAMS: u64 = 5;
const CLOSED: u16 = 5001;
const OPEN: u16 = 5002;
/// The node sends from this port, which the allow-list does not open.
const CLIENT: u16 = 5003;

/// The addresses of one end of the tunnel `vpn0`.
struct End {
    outer: &'static str,
    inner: &'static str,
}

const NODE: End = End { outer: "10.80.1.2", inner: "10.9.0.1" };
const PEER: End = End { outer: "10.80.1.1", inner: "10.9.0.2" };

/// Returns the shell commands that create `vpn0` at the first end, towards the second.
type Device = fn(&End, &End) -> String;

#[test]
#[ignore = "runs in a guest: make test-kernels"]
fn wireguard_is_filtered_or_refused() {
    assert_filtered_or_refused("twg", &["wireguard"], |own, other| {
        // Each private key is derived from the end's address.
        format!(
            "key() {{ printf '%032s' \"$1\" | base64; }}
            ip link add vpn0 type wireguard
            key {own} | wg set vpn0 private-key /dev/fd/0 listen-port 51820
            wg set vpn0 peer \"$(key {other} | wg pubkey)\" endpoint {other}:51820 allowed-ips 10.9.0.0/24",
            own = own.outer,
            other = other.outer
        )
    });
}

#[test]
#[ignore = "runs in a guest: make test-kernels"]
fn xfrm_is_filtered_or_refused() {
    assert_filtered_or_refused("txf", &["xfrm_interface", "xfrm_user", "esp4"], |own, other| {
        format!("ip link add vpn0 type xfrm if_id 7\n{}", ipsec(own, other, "if_id 7", "if_id 7"))
    });
}

#[test]
#[ignore = "runs in a guest: make test-kernels"]
fn vti_is_filtered_or_refused() {
    assert_filtered_or_refused("tvt", &["ip_vti", "xfrm_user", "esp4"], |own, other| {
        let device = format!("ip link add vpn0 type vti local {} remote {} key 7", own.outer, other.outer);
        format!("{device}\n{}", ipsec(own, other, "", "mark 7"))
    });
}

#[test]
#[ignore = "runs in a guest: make test-kernels"]
fn gre_with_a_remote_is_filtered_or_refused() {
    assert_filtered_or_refused("tgr", &["ip_gre"], |own, other| {
        format!("ip link add vpn0 type gre local {} remote {} key 7", own.outer, other.outer)
    });
}

#[test]
#[ignore = "runs in a guest: make test-kernels"]
fn gre_without_a_remote_is_filtered_or_refused() {
    assert_filtered_or_refused("tgm", &["ip_gre"], |own, other| {
        format!(
            "ip link add vpn0 type gre local {} key 7
            ip link set vpn0 up
            ip neighbour replace {} lladdr {} dev vpn0 nud permanent",
            own.outer, other.inner, other.outer
        )
    });
}

/// Returns the commands for a state and a policy in each direction. The last two arguments tie them to the device.
fn ipsec(own: &End, other: &End, state_tie: &str, policy_tie: &str) -> String {
    let key = "11".repeat(20);
    let mut commands = Vec::new();
    for (direction, from, to) in [("out", own, other), ("in", other, own)] {
        let tunnel = format!("src {} dst {} proto esp", from.outer, to.outer);
        commands.push(format!(
            "ip xfrm state add {tunnel} spi 0x1000 reqid 1 mode tunnel aead 'rfc4106(gcm(aes))' 0x{key} 128 {state_tie}"
        ));
        commands.push(format!(
            "ip xfrm policy add src 0.0.0.0/0 dst 0.0.0.0/0 dir {direction} {policy_tie} tmpl {tunnel} reqid 1 mode tunnel"
        ));
    }
    commands.join("\n")
}

fn assert_filtered_or_refused(prefix: &str, modules: &[&str], device: Device) {
    guest::assert_in_guest();
    for module in modules {
        run("modprobe", &[module]).unwrap();
    }
    let directory = tempfile::tempdir().unwrap();
    let mut fleet = Fleet::build(Options::unique(prefix, 1, directory.path())).unwrap();
    add_device(&fleet.edges[0].netns, device, &NODE, &PEER);
    add_device(&fleet.hub, device, &PEER, &NODE);
    let peer = fleet.hub.inside(|| Ok(UdpSocket::bind((PEER.inner, 4000))?)).unwrap();
    wait_until_connected(&fleet, &peer);
    fleet.start().unwrap();

    // A device without Ethernet needs the tcx of Linux 6.6.
    if run("uname", &["-r"]).unwrap().starts_with("6.1.") {
        assert_refused(&fleet);
        return;
    }
    assert_drop_rule_works(&fleet, &peer);
    assert_allow_list_works(&fleet, &peer);
}

fn add_device(netns: &Netns, device: Device, own: &End, other: &End) {
    netns.run("bash", &["-ec", &device(own, other)]).unwrap();
    configure(netns, &format!("link set vpn0 up; address add {}/24 dev vpn0", own.inner));
    // As is usual for vti, only the tunnel checks the IPsec policy of a packet.
    netns.run("sh", &["-ec", "echo 1 >/proc/sys/net/ipv4/conf/vpn0/disable_policy"]).unwrap();
}

/// Shows that the closed port is reachable without a filter.
fn wait_until_connected(fleet: &Fleet, peer: &UdpSocket) {
    let socket = listen(fleet, CLOSED);
    socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    let arrives = || {
        peer.send_to(b"x", (NODE.inner, CLOSED)).unwrap();
        socket.recv(&mut [0; 1]).ok()
    };
    assert!(poll(arrives).is_some(), "the tunnel carries no packets");
}

fn assert_refused(fleet: &Fleet) {
    write_filter(fleet, "named", "interfaces: {names: [vpn0]}, defaultAction: Drop");
    let status = wait_for_status(fleet, "named", |status| status.rejected == 1);
    assert_ne!(status.ready, "True");
    assert_eq!(status.failing[0].reason, "NoEthernet");

    let status = apply(fleet, "outward", "rules: [{name: all, action: Count}]", 1);
    assert!(status.warnings.concat().contains("devices vpn0 are not filtered"), "{:?}", status.warnings);
}

fn assert_drop_rule_works(fleet: &Fleet, peer: &UdpSocket) {
    let rule = format!("{{name: peer, action: Drop, match: {{sources: {{cidrs: [{}]}}}}}}", PEER.inner);
    apply(fleet, "vpn", &format!("interfaces: {{names: [vpn0]}}, rules: [{rule}]"), 1);
    let closed = listen(fleet, CLOSED);
    send(peer, CLOSED);
    wait_for_drops(fleet, "peer", DATAGRAMS);
    assert_eq!(received(&closed, 0), 0, "the Drop rule lets datagrams in");
}

fn assert_allow_list_works(fleet: &Fleet, peer: &UdpSocket) {
    let rule = format!("{{name: open, action: Pass, match: {{destinationPorts: [{OPEN}]}}}}");
    // Without `interfaces`, the filter also runs on `eth0`, where the tunnel's own packets arrive.
    let outer = format!("{{name: outer, action: Pass, match: {{sources: {{cidrs: [{}]}}}}}}", PEER.outer);
    apply(fleet, "vpn", &format!("defaultAction: Drop, allowEstablished: true, rules: [{outer}, {rule}]"), 2);
    let closed = listen(fleet, CLOSED);
    let open = listen(fleet, OPEN);
    send(peer, CLOSED);
    send(peer, OPEN);
    assert_eq!(received(&open, DATAGRAMS), DATAGRAMS, "the open port");
    assert_eq!(received(&closed, 0), 0, "the closed port");

    // The socket is not connected, so only the flow recorder at egress can let the replies in.
    let client = listen(fleet, CLIENT);
    client.send_to(b"x", peer.local_addr().unwrap()).unwrap();
    assert_eq!(received(peer, 1), 1, "the node's request");
    send(peer, CLIENT);
    assert_eq!(received(&client, DATAGRAMS), DATAGRAMS, "the replies");
}

fn send(peer: &UdpSocket, port: u16) {
    for _ in 0..DATAGRAMS {
        peer.send_to(b"x", (NODE.inner, port)).unwrap();
    }
}

fn write_filter(fleet: &Fleet, name: &str, spec: &str) {
    let head = format!("apiVersion: sluice.dev/v1alpha1, kind: XdpFilter, metadata: {{name: {name}}}");
    fleet.write_policy(&format!("{name}.yaml"), &format!("{{{head}, spec: {{{spec}}}}}")).unwrap();
}

/// Saves the filter, and waits until the node enforces that generation.
fn apply(fleet: &Fleet, name: &str, spec: &str, generation: i64) -> PolicyStatus {
    write_filter(fleet, name, spec);
    wait_for_status(fleet, name, |status| status.generation == generation && status.ready == "True")
}
