//! Tests that a firewall does what it says without any option.

use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, Type};

use super::{DUTCH, PORTS, SERVER, STRANGER, Server};

const ETH0: &str = "interfaces: {names: [eth0]}";
const WEB: &str = "{name: web, action: Pass, match: {destinationPorts: [443]}}";
const WAIT: Duration = Duration::from_millis(500);

impl Server {
    fn with_firewall(rules: &str) -> Server {
        let server = Server::new();
        server.apply(
            "XdpFilter",
            "firewall",
            &format!("{ETH0}, defaultAction: Drop, rules: [{WEB}, {rules}]"),
        );
        server
    }

    fn try_connect(&self, client: &str, port: u16) -> Option<TcpStream> {
        self.machine.wire.ip(&["addr", "replace", client, "dev", "lo"]).unwrap();
        let client: IpAddr = client.parse().unwrap();
        let connect = move || {
            let server = SocketAddr::new(SERVER[usize::from(client.is_ipv6())].parse().unwrap(), port);
            let socket = Socket::new(Domain::for_address(server), Type::STREAM, None).unwrap();
            socket.bind(&SocketAddr::new(client, 0).into()).unwrap();
            socket.connect_timeout(&server.into(), WAIT).ok().map(|()| TcpStream::from(socket))
        };
        self.machine.wire.spawn(connect).join().unwrap()
    }

    /// Returns the client's and the server's end of an SSH connection.
    fn log_in(&self, client: &str) -> [TcpStream; 2] {
        let ssh = &self.listeners[0];
        while ssh.accept().is_ok() {}
        let client = self.try_connect(client, 22).unwrap();
        ssh.set_nonblocking(false).unwrap();
        let (server, _) = ssh.accept().unwrap();
        ssh.set_nonblocking(true).unwrap();
        [client, server]
    }
}

fn delivers(mut sender: &TcpStream, mut receiver: &TcpStream, bytes: usize) -> bool {
    receiver.set_read_timeout(Some(4 * WAIT)).unwrap();
    sender.write_all(&vec![7; bytes]).unwrap();
    receiver.read_exact(&mut vec![0; bytes]).is_ok()
}

#[test]
fn a_rule_closes_ssh_for_its_sources_and_only_a_block_ends_a_session() {
    let mut server = Server::with_firewall("");
    server.machine.start();
    server.wait_for_ports(STRANGER, &[22, 443]);
    let [client, sshd] = server.log_in(STRANGER);

    // Its name sorts after the firewall's, and it has no priority.
    let rule = format!("{{name: listed, action: Drop, match: {{sources: {{cidrs: [{STRANGER}/32]}}}}}}");
    server.apply("XdpFilter", "spamhaus", &format!("{ETH0}, rules: [{rule}]"));
    server.wait_for_ports(STRANGER, &[]);
    assert_eq!(server.open_ports(DUTCH), [22, 443]);
    assert!(delivers(&client, &sshd, 100) && delivers(&sshd, &client, 100));

    server.machine.run(&format!("block {STRANGER} {DUTCH}")).succeeds();
    server.wait_for_ports(DUTCH, &[]);
    assert!(!delivers(&client, &sshd, 100));
}

#[test]
fn a_limit_on_ssh_logins_holds_except_for_administrators() {
    let limit = "{name: logins, action: RateLimit, rateLimit: {packetsPerHour: 3, burst: 3, per: Source}, \
                 match: {protocols: [TCP], destinationPorts: [22], tcpFlags: {set: [SYN], unset: [ACK]}}}";
    let mut server = Server::with_firewall(limit);
    server.write("fleet.yaml", &format!("clusterNetworks: [{DUTCH}]"));
    server.machine.start();
    server.machine.ready("");
    let logins = |client| (0..6).filter_map(|_| server.try_connect(client, 22)).count();
    assert_eq!([STRANGER, "2001:db8:1::1", DUTCH].map(logins), [3, 3, 6]);
    let lint =
        server.machine.run(&format!("lint --no-kubernetes -f {}", server.machine.policies().display()));
    assert_eq!([lint.out, lint.err], ["no warnings\n", ""]);
}

#[test]
fn the_port_of_the_ssh_server_stays_open() {
    let mut server = Server::with_firewall("");
    server.machine.start();
    server.wait_for_ports(STRANGER, &[22, 443]);
    server
        .machine
        .shell("mount -t tmpfs tmpfs /etc && mkdir /etc/ssh && echo 'Port 5432' > /etc/ssh/sshd_config");
    server.wait_for_ports(STRANGER, &[22, 443, 5432]);
    server.wait_for_output("nodes alone", "22,443,5432");

    server.write(
        "fleet.yaml",
        &format!("adminNetworks: [{DUTCH}]\nfailsafe: {{extraPorts: [{{port: 993, protocol: TCP}}]}}"),
    );
    server.wait_for_ports(STRANGER, &[443, 993]);
    assert_eq!(server.open_ports(DUTCH), PORTS);
}

#[test]
fn an_allow_list_passes_the_machines_own_connections() {
    let mut server = Server::with_firewall("");
    server.machine.start();
    server.machine.ready("");
    let listener = server.machine.wire.spawn(|| TcpListener::bind("10.81.0.1:0").unwrap()).join().unwrap();
    let address = listener.local_addr().unwrap();
    let connects = || {
        server
            .machine
            .machine
            .spawn(move || TcpStream::connect_timeout(&address, WAIT))
            .join()
            .unwrap()
            .is_ok()
    };
    assert!(connects());

    server.apply("XdpFilter", "firewall", &format!("{ETH0}, defaultAction: Drop, allowEstablished: false"));
    server.machine.until("the replies are dropped", |_| !connects());
}

#[test]
fn a_malformed_datagram_gets_the_default_action() {
    let mut server = Server::new();
    server.machine.start();
    // Some kernels discard the datagram before its UDP socket, but a raw socket sees it on all.
    let raw = || Socket::new(Domain::IPV6, Type::RAW, Some(Protocol::UDP)).unwrap();
    let sender = server.machine.wire.spawn(raw).join().unwrap();
    let receiver = UdpSocket::from(server.machine.machine.spawn(raw).join().unwrap());
    receiver.set_read_timeout(Some(WAIT)).unwrap();
    let arrives = || {
        let without_length = [0x9c, 0x40, 0x13, 0x88, 0, 0, 0x12, 0x34, b'x'];
        sender.send_to(&without_length, &SocketAddr::new(SERVER[1].parse().unwrap(), 0).into()).unwrap();
        receiver.recv(&mut [0; 16]).is_ok()
    };
    server.machine.until("the datagram arrives without a filter", |_| arrives());

    server.apply("XdpFilter", "firewall", &format!("{ETH0}, defaultAction: Drop, rules: [{WEB}]"));
    server.machine.ready("");
    while receiver.recv(&mut [0; 16]).is_ok() {}
    assert!(!arrives());
}

#[test]
fn path_mtu_discovery_works_although_a_rule_drops_icmp() {
    use sluice_testkit::netns::{End, connect};

    let mut server = Server::new();
    let client = crate::cli::fleet::unique_netns("slsc");
    let router = &server.machine.wire;
    let far = End { netns: &client, interface: "eth0", addresses: &["10.82.0.2/24"] };
    connect(End { netns: router, interface: "eth1", addresses: &["10.82.0.1/24"] }, far).unwrap();
    client.ip(&["route", "add", "default", "via", "10.82.0.1"]).unwrap();
    router.sysctl("net.ipv4.ip_forward", "1").unwrap();
    router.ip(&["route", "replace", "10.82.0.0/24", "dev", "eth1", "mtu", "lock", "1200"]).unwrap();
    server.apply(
        "XdpFilter",
        "quiet",
        &format!("{ETH0}, rules: [{{name: icmp, action: Drop, match: {{protocols: [ICMP]}}}}]"),
    );
    server.machine.start();
    server.machine.ready("");

    let download = client.spawn(|| TcpStream::connect((SERVER[0], 443)).unwrap()).join().unwrap();
    server.listeners[1].set_nonblocking(false).unwrap();
    let (upload, _) = server.listeners[1].accept().unwrap();
    assert!(delivers(&upload, &download, 8_000));
    let route = server.machine.machine.ip(&["route", "get", "10.82.0.2"]).unwrap();
    assert!(route.contains("mtu 1200"), "{route}");
}
