//! Follows the advice of warnings on a running machine.

use std::net::UdpSocket;
use std::time::Duration;

use super::{SERVER, Server};

/// Returns how many of 20 requests from one client port the server answers.
fn answered(server: &Server) -> usize {
    let [service, client] = [&server.machine.machine, &server.machine.wire]
        .map(|netns| netns.inside(|| Ok(UdpSocket::bind("0.0.0.0:5060")?)).unwrap());
    service.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    let is_answered = |_: &u8| {
        client.send_to(b"a guess", (SERVER[0], 5060)).unwrap();
        service.recv_from(&mut [0; 8]).and_then(|(_, from)| service.send_to(b"wrong", from)).is_ok()
    };
    (0..20).filter(is_answered).count()
}

fn wait_until_quiet(server: &Server, policies: usize) {
    server.machine.until("Ready without a warning", |machine| {
        let status = machine.run("status").out;
        status.matches("True").count() == policies && !status.contains("warning")
    });
}

#[test]
fn a_limit_inside_an_allow_list_warns_until_it_has_its_own_filter() {
    let limit = "{name: limit, action: RateLimit, rateLimit: {packetsPerMinute: 1, burst: 5, per: Source, banFor: 1h}, \
                 match: {protocols: [UDP], destinationPorts: [5060]}}";
    let sip = "{name: sip, action: Pass, match: {destinationPorts: [5060]}}";
    let mut server = Server::new();
    server.allow(&format!("{limit}, {sip}"));
    server.machine.start();
    server.wait_for_output("status", "move the rule to a filter of its own");
    server.allow(sip);
    server.apply("XdpFilter", "limit", &format!("interfaces: {{names: [eth0]}}, rules: [{limit}]"));
    wait_until_quiet(&server, 2);
    assert_eq!(answered(&server), 5);
}

#[test]
fn the_warning_about_open_interfaces_also_names_a_vpn() {
    let mut server = Server::new();
    server.ip("tuntap add tun0 mode tun; link set tun0 up; route add 0.0.0.0/1 dev tun0");
    server.ip("link add eth1 up type veth peer name far; link set far up; addr add 10.82.0.2/24 dev eth1");
    server.allow("");
    server.machine.start();
    server.wait_for_output("status", "the outward interfaces tun0, eth1 of node");
    server.apply(
        "XdpFilter",
        "trust",
        "interfaces: {names: [eth1, tun0]}, priority: -200, defaultAction: Pass",
    );
    wait_until_quiet(&server, 2);
}
