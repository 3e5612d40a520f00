//! Starts an operator with two nodes, whose first has servers and a client, and sends packets to that node.

use std::fmt::Write;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::ensure;
use serde_json::Value;
use sluice_crds::XdpMitigationStatus;
use sluice_datapath::bench::{Flows, Repeatable};
use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_e2e::packets::typical::MAC;
use sluice_e2e::protection::{PATIENCE, PROTECTION, mitigations, protection_above};
use sluice_testkit::netns::index;
use sluice_testkit::process::{Process, eventually};
use socket2::{Domain, Socket, Type};
use tempfile::TempDir;

use super::firewall;
use super::packets::{FLOODED_PORT, NODE4, NODE6};
use super::timing::{sample_reader, time, wrap_attached};
use crate::uninterrupted;

pub const SSH_PORT: u16 = 22;
/// The protection states a capacity for this TCP port, which the firewall allows.
pub const LIMITED_PORT: u16 = 443;
/// A UDP server answers its clients at these two ports.
pub const UDP_PORTS: [u16; 2] = [5060, 5061];
/// This client has completed a handshake, keeps a connection from this port, and uses the UDP server.
pub const CLIENT: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 7);
pub const CLIENT_PORT: u16 = 40_000;
pub const SETTLED_VIP: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 10);
/// The node has taken all slots of this VIP from another node.
pub const DRAINING_VIP: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 11);
/// The fast path holds fewer rules than the first number, and the bitmaps fewer than the second.
pub const MANY_RULES: u16 = 100;
pub const VERY_MANY_RULES: u16 = 2_000;

const SERVICES: &str = include_str!("services.yaml");
const POOLS: &str = "addressPools:\n- {name: public, prefixes: [203.0.113.0/24], namespaces: [default]}\n";
/// The rules outlast the other floods of a round.
const HOLD_DOWN: &str = "holdDown: 10m";
const RULES_PER_FILTER: u16 = 1_000;
const BURST: u32 = 300_000;
/// The agent must sample several of them.
const CONNECTIONS: usize = 30;
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leader {
    Mines,
    /// The leader gets too few samples to mine a pattern.
    Starved,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Variant {
    /// The number of filter rules.
    pub rules: u16,
    pub has_firewall: bool,
    pub leader: Leader,
    /// `kubectl sluice top` runs.
    pub is_watched: bool,
}

pub struct Site {
    pub variant: Variant,
    pub is_other_build: bool,
    top: Option<Process>,
    /// The UDP client stops when this is dropped.
    _is_running: Arc<()>,
    _connections: Vec<TcpStream>,
    _listeners: Vec<TcpListener>,
    fleet: Fleet,
    _directory: TempDir,
}

impl Site {
    /// `other_build` is a directory with programs to run instead of this build's.
    pub fn start(variant: Variant, other_build: Option<&Path>) -> anyhow::Result<Site> {
        let directory = tempfile::tempdir()?;
        let is_other_build = other_build.is_some();
        let letter = if is_other_build { 'o' } else { 'w' };
        let prefix = format!("b{letter}{}{}-", variant.rules, u8::from(variant.is_watched));
        let mut fleet = Fleet::build(Options::unique(&prefix, 2, directory.path()))?;
        fleet.programs = other_build.map(Path::to_owned);
        // The node challenges only the frames for its own MAC address.
        let mac = MAC.map(|byte| format!("{byte:02x}")).join(":");
        fleet.edges[0].netns.ip(&["link", "set", "eth0", "address", &mac])?;
        fleet.route_between_edges()?;
        enforce_policies(&mut fleet, variant)?;

        let listen = |port| Ok(TcpListener::bind((Ipv6Addr::UNSPECIFIED, port))?);
        let ports = [FLOODED_PORT, SSH_PORT, LIMITED_PORT];
        let listeners = fleet.edges[0].netns.inside(|| ports.into_iter().map(listen).collect())?;
        let connections = connect_client(&fleet)?;
        let is_running = Arc::new(());
        start_udp_service(&fleet, Arc::downgrade(&is_running))?;

        let mut top = None;
        if variant.is_watched {
            let mut command = fleet.cli()?;
            command.args(["top", "--watch", "-o", "json"]);
            top = Some(Process::start("top", directory.path(), command)?);
        }
        Ok(Site {
            variant,
            is_other_build,
            top,
            _is_running: is_running,
            _connections: connections,
            _listeners: listeners,
            fleet,
            _directory: directory,
        })
    }

    pub fn send_burst(&self, frame: &[u8], flows: &Flows) -> anyhow::Result<()> {
        self.with_program(frame, flows, |program, ingress| {
            uninterrupted(|| Ok(program.run(frame, BURST, ingress)?))?;
            Ok(())
        })
    }

    pub fn mitigations(&self) -> anyhow::Result<Vec<XdpMitigationStatus>> {
        Ok(mitigations(&self.fleet)?.into_iter().map(|(_, status)| status).collect())
    }

    /// Stops the operator and the first node's agent, so that the node's rules no longer change.
    pub fn freeze(&mut self) {
        self.fleet.edges[0].agent = None;
        self.fleet.operator = None;
    }

    /// Returns the nanoseconds for one packet in the fastest of these runs, after [`Site::freeze`]. Each has its number of packets.
    pub fn frozen_cost(&self, frame: &[u8], flows: &Flows, runs: &[u32]) -> anyhow::Result<f64> {
        let mut read_samples = sample_reader(&self.fleet)?;
        self.with_program(frame, flows, |program, ingress| {
            let mut fastest = f64::INFINITY;
            for &packets in runs {
                fastest = fastest.min(time(program, frame, ingress, packets, &mut read_samples)?);
            }
            Ok(fastest)
        })
    }

    /// A cheap drop stream is worthless if it has no samples.
    pub fn check_that_top_shows_sources(&self) -> anyhow::Result<()> {
        let Some(top) = &self.top else { return Ok(()) };
        let has_sources = |line: &str| {
            let view: Value = serde_json::from_str(line).unwrap_or_default();
            view["sources"]["addresses"].as_array().is_some_and(|sources| !sources.is_empty())
        };
        ensure!(top.log().lines().any(has_sources), "`top` has shown no sources");
        Ok(())
    }

    /// Runs `work` with the first node's wrapped program, and with the index of its interface.
    pub fn with_program<T: Send>(
        &self,
        frame: &[u8],
        flows: &Flows,
        work: impl FnOnce(&Repeatable, u32) -> anyhow::Result<T> + Send,
    ) -> anyhow::Result<T> {
        let program = wrap_attached(&self.fleet, frame, flows)?;
        self.inside(|ingress| work(&program, ingress))
    }

    /// Runs `work` in the first node's network namespace, with the index of its interface.
    pub fn inside<T: Send>(&self, work: impl FnOnce(u32) -> anyhow::Result<T> + Send) -> anyhow::Result<T> {
        self.fleet.edges[0].netns.inside(|| work(index("eth0")?))
    }
}

/// Starts the fleet, and then moves the slots of [`DRAINING_VIP`] to the first node.
fn enforce_policies(fleet: &mut Fleet, variant: Variant) -> anyhow::Result<()> {
    let rules = variant.rules;
    let services =
        |own: &str, other: &str| SERVICES.replace("OWN_WEIGHT", own).replace("OTHER_WEIGHT", other);
    let capacity = format!(
        "services: [{{protocol: TCP, port: {LIMITED_PORT}, capacity: {{newFlowsPerSecond: 2000, requestsPerSecond: 2000}}}}]"
    );
    let sampling = match variant.leader {
        Leader::Mines => "",
        Leader::Starved => "sampling: {maxFleetSamplesPerSecond: 2}\n",
    };
    fleet.write_policy("fleet.yaml", &format!("{POOLS}{sampling}"))?;
    fleet.write_policy("protection.yaml", &protection_above("{}", &[&capacity, HOLD_DOWN]))?;
    fleet.write_policy("services.yaml", &services("0", "1"))?;
    let mut names = Vec::from([PROTECTION, "settled", "draining"].map(str::to_owned));
    if variant.has_firewall {
        names.extend(firewall::write_policies(fleet)?.map(str::to_owned));
    }
    for first in (0..rules).step_by(RULES_PER_FILTER.into()) {
        let name = format!("rules-{first}");
        fleet.write_policy(
            &format!("{name}.yaml"),
            &filter(&name, first..rules.min(first + RULES_PER_FILTER))?,
        )?;
        names.push(name);
    }
    fleet.start()?;
    for name in &names {
        fleet.wait_ready(name, 2, "", PATIENCE)?;
    }
    let before = fleet.wait_ready("draining", 2, "", PATIENCE)?;
    fleet.write_policy("services.yaml", &services("1", "0"))?;
    fleet.wait_ready("draining", 2, &before.hash, PATIENCE)?;
    Ok(())
}

/// Each rule drops TCP from its own /24 to its own port, so none matches a flood.
fn filter(name: &str, numbers: std::ops::Range<u16>) -> anyhow::Result<String> {
    let mut text = format!(
        "apiVersion: sluice.dev/v1alpha1\nkind: XdpFilter\nmetadata: {{name: {name}}}\nspec:\n  interfaces: {{defaultRoute: true}}\n  rules:\n"
    );
    for number in numbers {
        let [high, low] = number.to_be_bytes();
        let port = 10_000 + number;
        let matched = format!(
            "protocols: [TCP], sources: {{cidrs: [100.{high}.{low}.0/24]}}, destinationPorts: [\"{port}\"]"
        );
        writeln!(text, "  - {{name: rule-{number}, action: Drop, match: {{{matched}}}}}")?;
    }
    Ok(text)
}

/// Connects to each address, because a node defends TCP only at an address from which it has sent. Returns the open connections.
fn connect_client(fleet: &Fleet) -> anyhow::Result<Vec<TcpStream>> {
    let client = CLIENT.to_string();
    fleet.hub.ip(&["address", "add", &client, "dev", "lo"])?;
    for destination in [NODE4, SETTLED_VIP, DRAINING_VIP] {
        fleet.hub.ip(&[
            "route",
            "add",
            &destination.to_string(),
            "via",
            &NODE4.to_string(),
            "src",
            &client,
        ])?;
    }
    fleet.hub.inside(|| {
        // The other connections must not take this port.
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.bind(&SocketAddr::from((CLIENT, CLIENT_PORT)).into())?;
        let mut connections = Vec::new();
        let addresses: [IpAddr; 4] = [NODE4.into(), NODE6.into(), SETTLED_VIP.into(), DRAINING_VIP.into()];
        for address in addresses.repeat(CONNECTIONS) {
            // The slots move a moment after the policy is Ready.
            let connect = || Ok(TcpStream::connect_timeout(&(address, FLOODED_PORT).into(), PATIENCE).ok());
            connections.push(eventually(PATIENCE, connect)?);
            std::thread::sleep(REQUEST_INTERVAL / 10);
        }
        socket.connect_timeout(&SocketAddr::from((NODE4, LIMITED_PORT)).into(), PATIENCE)?;
        connections.push(socket.into());
        Ok(connections)
    })
}

/// Lets the client use the UDP server at both ports, for as long as `is_running` has its value.
fn start_udp_service(fleet: &Fleet, is_running: Weak<()>) -> anyhow::Result<()> {
    let bind = |port| -> anyhow::Result<UdpSocket> {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port))?;
        socket.set_read_timeout(Some(REQUEST_INTERVAL))?;
        Ok(socket)
    };
    let client = fleet.hub.inside(|| bind(0))?;
    let servers: Vec<UdpSocket> =
        fleet.edges[0].netns.inside(|| UDP_PORTS.into_iter().map(bind).collect())?;
    std::thread::spawn(move || {
        while is_running.strong_count() > 0 {
            for (server, port) in servers.iter().zip(UDP_PORTS) {
                // A lost request is repeated in the next turn.
                let _ = exchange(&client, server, port);
            }
            std::thread::sleep(REQUEST_INTERVAL);
        }
    });
    Ok(())
}

fn exchange(client: &UdpSocket, server: &UdpSocket, port: u16) -> std::io::Result<()> {
    let mut message = [0; 200];
    client.send_to(&message, (NODE4, port))?;
    let (_, sender) = server.recv_from(&mut message)?;
    server.send_to(&message, sender)?;
    client.recv(&mut message)?;
    Ok(())
}
