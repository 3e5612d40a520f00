//! Starts the nodes that `bench defences` measures, and floods them until their agents have armed the defences.

use std::net::{IpAddr, Ipv6Addr, TcpListener, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{anyhow, ensure};
use sluice_datapath::bench::{Flows, Repeatable};
use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_e2e::packets::typical::MAC;
use sluice_e2e::protection::{PATIENCE, PROTECTION, protection_above};
use sluice_testkit::netns::index;
use tempfile::TempDir;

use super::firewall;
use super::packets::{FLOODED_PORT, Kind, NODE4, NODE6, OTHER_PORT, Packet};
use super::timing::{sample_reader, time, wrap_attached};
use crate::uninterrupted;

const FLEET: &str = "addressPools:\n- {name: public, prefixes: [203.0.113.0/24], namespaces: [default]}\n";
/// The agents have adapted their sampling rates after this time.
const LEAD: Duration = Duration::from_secs(6);
const BURST: u32 = 200_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Setup {
    Alone,
    Firewall,
    /// The same as `Firewall`.
    Copy,
}

impl Setup {
    pub const ALL: [Setup; 3] = [Setup::Alone, Setup::Firewall, Setup::Copy];
}

pub struct Node {
    pub setup: Setup,
    fleet: Fleet,
    _listeners: Vec<TcpListener>,
    _directory: TempDir,
}

impl Node {
    /// `other_build` is a directory with programs to run instead of this build's.
    pub fn start(setup: Setup, other_build: Option<&Path>) -> anyhow::Result<Node> {
        let directory = tempfile::tempdir()?;
        let mut fleet = Fleet::build(Options::unique(&format!("bd{}", setup as u8), 1, directory.path()))?;
        fleet.programs = other_build.map(Path::to_owned);
        fleet.write_policy("protection.yaml", &protection_above("{}", &[]))?;
        let mut policies = vec![PROTECTION];
        if setup != Setup::Alone {
            fleet.write_policy("fleet.yaml", FLEET)?;
            policies.extend(firewall::write_policies(&fleet)?);
        }
        // The node challenges only the frames for its own MAC address.
        let mac = MAC.map(|byte| format!("{byte:02x}")).join(":");
        fleet.edges[0].netns.ip(&["link", "set", "eth0", "address", &mac])?;
        fleet.start()?;
        policies.into_iter().try_for_each(|policy| fleet.wait_ready(policy, 1, "", PATIENCE).map(drop))?;
        let listen = |port| Ok(TcpListener::bind((Ipv6Addr::UNSPECIFIED, port))?);
        let listeners =
            fleet.edges[0].netns.inside(|| [FLOODED_PORT, OTHER_PORT].into_iter().map(listen).collect())?;
        // A node defends TCP only at an address from which it has sent.
        for address in [IpAddr::from(NODE4), NODE6.into()] {
            fleet
                .hub
                .inside(|| Ok(TcpStream::connect_timeout(&(address, FLOODED_PORT).into(), PATIENCE)?))?;
        }
        Ok(Node { setup, fleet, _listeners: listeners, _directory: directory })
    }

    /// Runs `work` in the node's network namespace, with the index of its interface.
    pub fn inside<T: Send>(&self, work: impl FnOnce(u32) -> anyhow::Result<T> + Send) -> anyhow::Result<T> {
        self.fleet.edges[0].netns.inside(|| work(index("eth0")?))
    }

    /// Returns the nanoseconds for one packet. The agent must have been stopped.
    pub fn cost(&self, packet: Packet) -> anyhow::Result<f64> {
        let program = self.wrapped(packet)?;
        let read_samples = sample_reader(&self.fleet)?;
        let setup = self.setup;
        self.inside(|ingress| {
            let cost = time(&program, &packet.frame(), ingress, super::TIMED, read_samples)?;
            ensure!(packet.has_verdict(&program, ingress)?, "{setup:?} does not handle {packet:?}");
            Ok(cost)
        })
    }

    fn wrapped(&self, packet: Packet) -> anyhow::Result<Repeatable> {
        wrap_attached(&self.fleet, &packet.frame(), &Flows::Valid)
    }

    /// Sends a burst of each flood. Returns those that the node does not defend against yet.
    fn flood(&self) -> anyhow::Result<Vec<Packet>> {
        let mut missing = Vec::new();
        for packet in Packet::all().filter(|packet| packet.kind != Kind::Innocent) {
            let program = self.wrapped(packet)?;
            let is_defended = self.inside(|ingress| {
                uninterrupted(|| Ok(program.run(&packet.frame(), BURST, ingress)?))?;
                packet.has_verdict(&program, ingress)
            })?;
            missing.extend((!is_defended).then_some(packet));
        }
        Ok(missing)
    }
}

/// Floods the nodes until each defends itself, and then stops their agents and operators.
pub fn arm(nodes: &mut [Node]) -> anyhow::Result<()> {
    let began = Instant::now();
    let arm_one = |node: &Node| loop {
        let missing = node.flood()?;
        if missing.is_empty() && began.elapsed() > LEAD {
            return Ok(());
        }
        ensure!(began.elapsed() < PATIENCE / 2, "{:?} arms no rule for {missing:?}", node.setup);
    };
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(nodes.iter().map(|node| scope.spawn(|| arm_one(node))));
        threads.into_iter().try_for_each(|thread| thread.join().map_err(|_| anyhow!("a flood panicked"))?)
    })?;
    nodes.iter_mut().for_each(|node| (node.fleet.edges[0].agent, node.fleet.operator) = (None, None));
    Ok(())
}
