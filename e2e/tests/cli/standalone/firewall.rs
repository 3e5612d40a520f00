//! Tests one machine as a host firewall, with real connections from several addresses.

mod advice;
mod defaults;
mod feeds;
mod history;
mod hosts;
mod outgoing;
mod recipes;

use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use sluice_testkit::process::Process;
use socket2::{Domain, Socket, Type};

use super::Machine;

const PORTS: [u16; 4] = [22, 443, 993, 5432];
const SERVER: [&str; 2] = ["10.81.0.2", "2001:db8:1::2"];
const STRANGER: &str = "198.19.0.7";
const DUTCH: &str = "198.18.1.7";
const NETWORKS: &str = "198.18.0.0,198.18.2.255,NL\n198.19.0.0,198.19.0.255,GB\n";
const GEO: &str = "files: [networks.csv], countries: [NL]";

/// A dual-stack machine that listens on `PORTS`. Its default routes lead to the clients.
struct Server {
    machine: Machine,
    listeners: [TcpListener; 4],
}

impl Server {
    fn new() -> Server {
        let machine = Machine::new();
        machine.wire.ip(&["addr", "add", "2001:db8:1::1/64", "dev", "eth0", "nodad"]).unwrap();
        let listen = || PORTS.map(|port| TcpListener::bind(("::", port)).unwrap());
        let listeners = machine.machine.spawn(listen).join().unwrap();
        listeners.iter().for_each(|listener| listener.set_nonblocking(true).unwrap());
        let server = Server { machine, listeners };
        server.ip("addr add 2001:db8:1::2/64 dev eth0 nodad; route add default via 10.81.0.1");
        server.ip("route add default via 2001:db8:1::1");
        server
    }

    fn ip(&self, commands: &str) {
        for command in commands.split("; ") {
            self.machine.machine.ip(&Vec::from_iter(command.split(' '))).unwrap();
        }
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.machine.policies().join(name), text).unwrap();
    }

    fn apply(&self, kind: &str, name: &str, spec: &str) {
        let head = format!("apiVersion: sluice.dev/v1alpha1, kind: {kind}, metadata: {{name: {name}}}");
        self.write(&format!("{name}.yaml"), &format!("{{{head}, spec: {{{spec}}}}}"));
    }

    /// Applies an allow-list with port 443 and these further rules.
    fn allow(&self, rules: &str) {
        let web = "{name: web, action: Pass, match: {destinationPorts: [443]}}";
        let settings = "interfaces: {names: [eth0]}, defaultAction: Drop";
        self.apply("XdpFilter", "allow", &format!("{settings}, rules: [{web}, {rules}]"));
    }

    fn open_ports(&self, client: &str) -> Vec<u16> {
        self.machine.wire.ip(&["addr", "replace", client, "dev", "lo"]).unwrap();
        // A full accept queue would look like a closed port.
        for listener in &self.listeners {
            while listener.accept().is_ok() {}
        }
        let client: IpAddr = client.parse().unwrap();
        let connect = move |port| {
            let server = SocketAddr::new(SERVER[usize::from(client.is_ipv6())].parse().unwrap(), port);
            let socket = Socket::new(Domain::for_address(server), Type::STREAM, None).unwrap();
            socket.bind(&SocketAddr::new(client, 0).into()).ok()?;
            socket.connect_timeout(&server.into(), Duration::from_millis(300)).ok().map(|()| port)
        };
        let attempts = PORTS.map(|port| self.machine.wire.spawn(move || connect(port)));
        attempts.into_iter().filter_map(|attempt| attempt.join().unwrap()).collect()
    }

    fn wait_for_ports(&self, client: &str, ports: &[u16]) {
        self.machine.until(&format!("{client} reaches {ports:?}"), |_| self.open_ports(client) == ports);
    }

    /// Returns the command's output once it contains `part`.
    fn wait_for_output(&self, command: &str, part: &str) -> String {
        let mut output = String::new();
        let found = super::eventually(super::PATIENCE, || {
            output = self.machine.run(command).out;
            Ok(output.contains(part).then_some(()))
        });
        assert!(found.is_ok(), "{part:?} is not in {output}\n{}", self.machine.log());
        output
    }
}

#[test]
fn an_allow_list_closes_ports_before_its_set_has_loaded() {
    let mut server = Server::new();
    server.allow("{name: home, action: Pass, match: {sources: {sets: [geo]}, destinationPorts: [993]}}");
    server.apply("XdpAddressSet", "geo", GEO);
    server.wait_for_ports(DUTCH, &PORTS);
    server.machine.start();
    server.wait_for_ports(DUTCH, &[22, 443]);
    assert!(server.wait_for_output("status", "UnknownSet").contains("SetNotLoaded: home uses the set geo"));

    server.write("networks.csv", NETWORKS);
    server.wait_for_ports(DUTCH, &[22, 443, 993]);
    server.wait_for_ports(STRANGER, &[22, 443]);
    assert!(!server.machine.run("status").succeeds().contains("SetNotLoaded"));
}

#[test]
fn a_block_covers_a_vpn_and_a_later_one() {
    let mut server = Server::new();
    server.ip("tuntap add tun0 mode tun; link set tun0 up; route add 0.0.0.0/1 dev tun0");
    server.machine.start();
    server.wait_for_output("nodes", "tun0");
    let blocked = server.machine.run(&format!("block {STRANGER}"));
    assert!(!blocked.err.contains("does not cover"), "{blocked:?}");
    assert!(blocked.succeeds().contains("is blocked on 1 of 1 nodes"));
    server.wait_for_ports(STRANGER, &[]);
    server.wait_for_output("why alone XdpFilter/sluice-blocked", "tun0 (");

    // Its address has no subnet, like Tailscale's.
    server.ip("tuntap add tun1 mode tun; link set tun1 up; addr add 100.64.0.1/32 dev tun1");
    let _carrier = hold_tun(&server, "tun1");
    server.wait_for_output("why alone XdpFilter/sluice-blocked", "tun1 (");
    let why = server.machine.run(&format!("why {STRANGER}")).out;
    assert!(!why.contains("does not cover"), "{why}");
    server.machine.run(&format!("unblock {STRANGER}")).succeeds();
    server.wait_for_ports(STRANGER, &PORTS);
}

#[test]
fn a_key_in_a_feeds_url_appears_in_no_status_or_log() {
    let mut server = Server::new();
    let feed = |edition| format!("{{url: 'http://127.0.0.1:8000/geo?edition={edition}&token=EXAMPLEKEY'}}");
    server.write("fleet.yaml", "feedTargets: [{prefix: 127.0.0.1, ports: [8000]}]");
    server.apply("XdpAddressSet", "geo", &format!("feeds: [{}, {}]", feed(1), feed(2)));
    server.apply("XdpAddressSet", "twice", &format!("feeds: [{0}, {0}]", feed(1)));
    server.apply("XdpAddressSet", "typo", "feeds: [{url: 'htp://me:EXAMPLEKEY@127.0.0.1/?EXAMPLEKEY'}]");
    server.machine.start();
    let status = server.wait_for_output("status", "cannot connect");
    let files = || server.machine.shell("find /var/lib -name 'xdpaddressset-*.yaml' -exec cat {} +");
    server.machine.until("distinct URLs in the status", |_| files().contains("token=***#1"));
    for text in [status, files(), server.machine.log()] {
        assert!(text.contains("token=***") && !text.contains("EXAMPLEKEY"), "{text}");
    }
}

#[test]
fn every_command_shows_what_a_machine_leaves_open() {
    let mut server = Server::new();
    let edge = "interfaces: {defaultRoute: true}, rules: [{name: geo, action: Drop, match: {sources: {sets: [geo]}}}]";
    server.allow("");
    server.write("networks.csv", NETWORKS);
    server.apply("XdpAddressSet", "geo", GEO);
    server.apply("XdpFilter", "edge", &format!("priority: -1, {edge}"));
    server.machine.start();
    server.wait_for_ports(DUTCH, &[443]);
    let lint = format!("lint --no-kubernetes -o wide -f {}", server.machine.policies().display());
    let why = format!("why {DUTCH}");
    for command in ["status", &lint, &why] {
        server.wait_for_output(command, "has no effect on eth0, because rule web of allow passes");
    }
    server.wait_for_output(&why, "ports open to it on eth0 of alone: TCP and UDP 443\n");

    server.apply("XdpFilter", "edge", edge);
    server.wait_for_ports(DUTCH, &[]);
    server.wait_for_output("nodes alone", "IPv4    anywhere except set geo");
    let status = server.wait_for_output("status", "warning: XdpFilter/edge: FamilyOpen: geo drops only IPv4");
    assert!(!status.contains("ShadowedByFilter") && !status.contains("InterfaceOpen"), "{status}");
    let dual_stack = format!("{lint} --node-address {}", SERVER[1]);
    assert_eq!([&lint, &dual_stack].map(|command| server.machine.run(command).code), [0, 1]);

    server.ip("link add eth1 up type veth peer name far; link set far up; addr add 10.82.0.2/24 dev eth1");
    server.wait_for_output(
        "status",
        "warning: XdpFilter/allow: InterfaceOpen: no allow-list covers the outward interfaces eth1",
    );
    server.wait_for_output(&format!("why {STRANGER}"), "does not cover the outward interfaces eth1");
    server.wait_for_output("nodes alone", "1-65535  TCP,UDP   IPv4,IPv6  anywhere");
}

#[test]
fn a_filter_without_interfaces_covers_a_later_nic_and_no_bridge_of_containers() {
    let mut server = Server::new();
    server.ip("link add docker0 up type bridge; addr add 172.17.0.1/16 dev docker0");
    server.apply(
        "XdpFilter",
        "mail",
        "rules: [{name: mail, action: Drop, match: {destinationPorts: [993]}}]",
    );
    server.machine.start();
    server.wait_for_ports(STRANGER, &[22, 443, 5432]);

    server.ip("link add eth1 up type veth peer name far; link set far up; addr add 10.82.0.2/24 dev eth1");
    let why = server.wait_for_output("why alone XdpFilter/mail", "eth1 (");
    assert!(!why.contains("docker0") && !why.contains("far ("), "{why}");
}

/// Opens a tun device, which has no carrier until a program does.
fn hold_tun(server: &Server, name: &str) -> Process {
    const SCRIPT: &str = "import fcntl, os, struct, sys, time
fcntl.ioctl(os.open('/dev/net/tun', os.O_RDWR), 0x400454ca, struct.pack('16sH', sys.argv[1].encode(), 0x1001))
time.sleep(120)";
    let mut command = server.machine.machine.command("python3");
    command.args(["-c", SCRIPT, name]);
    Process::start(name, server.machine.directory.path(), command).unwrap()
}

#[test]
fn an_upload_over_ssh_delays_no_login() {
    /// A lost SYN or ACK is repeated only after a second.
    const FIRST_ATTEMPT: Duration = Duration::from_millis(900);
    let mut server = Server::new();
    server.allow("");
    server.machine.start();
    server.wait_for_ports(STRANGER, &[22, 443]);
    let listener = &server.listeners[0];
    while listener.accept().is_ok() {}
    let log_in = || {
        let address = SocketAddr::new(SERVER[0].parse().unwrap(), 22);
        let client =
            server.machine.wire.inside(move || Ok(TcpStream::connect_timeout(&address, FIRST_ATTEMPT)?));
        let accepted = super::eventually(FIRST_ATTEMPT, || Ok(listener.accept().ok()));
        (client.expect("the first SYN passes"), accepted.expect("the first ACK passes").0)
    };
    let (mut upload, mut received) = log_in();
    upload.set_write_timeout(Some(super::PATIENCE)).unwrap();
    for _ in 0..20 {
        // These segments are more than the failsafe's rate allows.
        let reader = std::thread::spawn(move || {
            received.read_exact(&mut vec![0; 4 << 20]).unwrap();
            received
        });
        upload.write_all(&vec![0; 4 << 20]).unwrap();
        log_in();
        received = reader.join().unwrap();
    }
}
