//! Follows the firewall guide from Audit mode to enforced allow-lists in both directions.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use serde_json::{Value, json};
use sluice_testkit::process::Process;
use socket2::{Domain, Socket, Type};

use super::{PORTS, STRANGER, Server};
use crate::cli::standalone::{Machine, PATIENCE};
use crate::doc_steps::recipe;

const GATEWAY: [u8; 4] = [10, 81, 0, 1];

impl Server {
    fn connects_to(&self, port: u16) -> bool {
        let address = SocketAddr::from((GATEWAY, port));
        self.machine
            .machine
            .inside(move || Ok(TcpStream::connect_timeout(&address, Duration::from_millis(300))?))
            .is_ok()
    }

    /// Runs a command that ends by itself, and repeats the traffic until it has. Returns its output.
    fn watch(&self, line: &str, traffic: impl Fn()) -> String {
        let mut command = self.machine.inside("kubectl-sluice");
        command.args(line.split(' '));
        let mut process = Process::start("watch", self.machine.directory.path(), command).unwrap();
        let ended = super::super::eventually(PATIENCE, || {
            traffic();
            Ok((!process.is_running()).then_some(()))
        });
        ended.unwrap_or_else(|error| panic!("{line}: {error}: {}", process.log()));
        process.log()
    }
}

#[test]
fn audit_mode_shows_what_both_allow_lists_lack() {
    let mut server = Server::new();
    let _remote_servers = server
        .machine
        .wire
        .inside(|| Ok([25, 443].map(|port| TcpListener::bind(SocketAddr::from((GATEWAY, port))).unwrap())))
        .unwrap();
    let guides_filters = recipe("firewall", "firewall.yaml").text;
    server.write("firewall.yaml", &guides_filters);
    server.machine.start();
    let lint = format!("lint --no-kubernetes -f {}", server.machine.policies().display());
    server.machine.run(&lint).succeeds();
    server
        .machine
        .until("both filters are ready", |machine| machine.run("status").out.matches("True").count() == 2);
    server.wait_for_ports(STRANGER, &PORTS);

    let traffic = || {
        server.open_ports(STRANGER);
        assert!(server.connects_to(25) && server.connects_to(443));
    };
    let summary = server.watch("drops --summary --mode audit -f -c 30 -o json", traffic);
    let rows = summary.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    // The repeated logins also exceed the guide's limit.
    let of_tcp = rows.filter(|row| row["protocol"] == 6 && row["rule"] != "ssh-logins");
    let mut lacking =
        Vec::from_iter(of_tcp.map(|row| json!([row["direction"], row["port"], row["network"]]).to_string()));
    lacking.sort();
    assert_eq!(
        lacking,
        [r#"["In",5432,"198.19.0.0/24"]"#, r#"["In",993,"198.19.0.0/24"]"#, r#"["Out",25,"10.81.0.0/24"]"#]
    );
    let lines = server.watch("drops --policy outgoing -f -c 1", traffic);
    assert!(
        lines.contains("eth0:egress") && lines.contains("_default (Default, Audit: would drop)"),
        "{lines}"
    );
    let captured = server.watch("capture --policy firewall --rule _default -c 1", traffic);
    assert!(captured.contains("firewall would drop it by its default"), "{captured}");

    let audited = server.machine.ready("");
    server.write("firewall.yaml", &guides_filters.replace("mode: Audit", "mode: Enforce"));
    server.machine.ready(&audited);
    server.machine.until("only HTTPS goes out", |_| server.connects_to(443) && !server.connects_to(25));
    server.wait_for_ports(super::DUTCH, &[22, 443]);
    assert!(server.machine.run(&lint).succeeds().contains("no warnings"));
    server.wait_for_output("nodes alone", "Outgoing connections on eth0:\n");
}

#[test]
fn the_port_of_ssh_opens_no_outgoing_connection() {
    let mut machine = Machine::new();
    let remote = SocketAddr::from((GATEWAY, 25));
    let _listener = machine.wire.inside(move || Ok(TcpListener::bind(remote)?)).unwrap();
    let spec = "{interfaces: {names: [eth0]}, attach: {hook: TcEgress}, defaultAction: Drop}";
    let filter = format!(
        "{{apiVersion: sluice.dev/v1alpha1, kind: XdpFilter, metadata: {{name: out}}, spec: {spec}}}"
    );
    std::fs::write(machine.policies().join("out.yaml"), filter).unwrap();
    machine.start();
    machine.ready("");
    let connected = machine.machine.inside(move || {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.bind(&SocketAddr::from(([0, 0, 0, 0], 22)).into())?;
        Ok(socket.connect_timeout(&remote.into(), Duration::from_millis(300)).is_ok())
    });
    assert!(!connected.unwrap());
}

#[test]
fn an_outgoing_allow_list_without_state_is_reported() {
    let mut server = Server::new();
    server.allow("");
    let rules = "[{name: needed, action: Pass, match: {destinationPorts: [53, 123]}}]";
    let spec = format!(
        "interfaces: {{names: [eth0]}}, attach: {{hook: TcEgress}}, defaultAction: Drop, allowEstablished: false, rules: {rules}"
    );
    server.apply("XdpFilter", "outgoing", &spec);
    server.machine.start();
    server.wait_for_output(
        "status",
        "no rule passes the answers to rule web of allow: set allowEstablished: true",
    );
    server.wait_for_ports(STRANGER, &[22]);
    server.wait_for_output(&format!("why {STRANGER}"), "on eth0 of alone: TCP 22\n");
}

#[test]
fn a_rule_that_masquerading_defeats_names_the_containers_bridge() {
    let mut server = Server::new();
    server.ip("link add br-app up type bridge; addr add 10.99.0.1/24 dev br-app");
    let rules = "[{name: app, action: Drop, match: {sources: {cidrs: [10.99.0.2]}}}]";
    server.apply(
        "XdpFilter",
        "app",
        &format!("interfaces: {{names: [eth0]}}, attach: {{hook: TcEgress}}, rules: {rules}"),
    );
    server.machine.start();
    let status =
        server.wait_for_output("status", "SourceMasqueraded: app misses the packets from 10.99.0.2/32");
    assert!(status.contains("interfaces: {names: [br-app]} and attach: {hook: TcIngress}"), "{status}");
}
