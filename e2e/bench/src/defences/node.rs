//! Starts the nodes that `bench defences` measures, and floods them until their agents have armed the defences.

use std::fmt::Write;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{anyhow, ensure};
use aya::maps::{Map, MapData, RingBuf};
use sluice_datapath::bench::{Flows, Repeatable};
use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_e2e::packets::typical::MAC;
use sluice_e2e::protection::{PATIENCE, PROTECTION, protection_above};
use sluice_testkit::netns::index;
use tempfile::TempDir;

use super::packets::{FLOODED_PORT, Kind, NODE4, NODE6, OTHER_PORT, Packet};
use super::timing::{time, wrap_attached};
use crate::uninterrupted;

/// The policies of the guides on firewalls, blocking addresses and countries, and a load balancer.
const FIREWALL: &str = include_str!("firewall.yaml");
const FLEET: &str = "addressPools:\n- {name: public, prefixes: [203.0.113.0/24], namespaces: [default]}\n";
const BLOCKED: u32 = 10_000;
/// The country has this many /21 networks, which are 3 % of the flood's sources, and a quarter as many IPv6 networks.
const COUNTRY: u32 = 8_000;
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
            std::fs::create_dir(fleet.policies().join("lists"))?;
            let (blocked, networks) = lists()?;
            std::fs::write(fleet.policies().join("lists/blocked.txt"), blocked)?;
            std::fs::write(fleet.policies().join("lists/networks.csv"), networks)?;
            fleet.write_policy("fleet.yaml", FLEET)?;
            fleet.write_policy("firewall.yaml", FIREWALL)?;
            policies.extend(["block-list", "mail", "countries", "firewall", "web"]);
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
        let (program, samples) = (self.wrapped(packet)?, self.fleet.bpffs(0).join("samples"));
        let setup = self.setup;
        self.inside(|ingress| {
            // A full ring would lower the sampling rate, and with it the cost.
            let mut ring = RingBuf::try_from(Map::from_map_data(MapData::from_pin(samples)?)?)?;
            let drain_ring = || while ring.next().is_some() {};
            let cost = time(&program, &packet.frame(), ingress, super::TIMED, drain_ring)?;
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

/// Returns a block list and a country database. Their networks are spread over the sources of the floods.
fn lists() -> anyhow::Result<(String, String)> {
    let (mut blocked, mut networks) = (String::new(), "start_ip,end_ip,country\n".to_owned());
    let spread = |number: u32| 0x4000_0000 | number.wrapping_mul(0x9e37_79b1) >> 3;
    let v6 = |number| Ipv6Addr::from_bits(0x2a00 << 112 | u128::from(spread(number)) << 80);
    for number in 0..BLOCKED {
        let address = if number % 10 == 0 {
            IpAddr::from(v6(!number))
        } else {
            Ipv4Addr::from_bits(spread(!number)).into()
        };
        writeln!(blocked, "{address}")?;
    }
    for number in 0..COUNTRY {
        let [first, last] = [spread(number) & !0x7ff, spread(number) | 0x7ff].map(Ipv4Addr::from_bits);
        writeln!(networks, "{first},{last},NL")?;
    }
    for first in (0..COUNTRY / 4).map(|number| v6(number).to_bits() >> 92 << 92) {
        writeln!(
            networks,
            "{},{},NL",
            Ipv6Addr::from_bits(first),
            Ipv6Addr::from_bits(first | ((1 << 92) - 1))
        )?;
    }
    Ok((blocked, networks))
}
