//! Measures which real clients get in while millions of packets per second meet the node's defences.
//!
//! ```text
//! clients ─► delay line ─► hub ─► XDP program ─► echo servers
//!                                      ▲
//!                              test runs (the load)
//! ```
//!
//! Test runs share the attached program's maps. They leave out the NIC and the driver, and a packet that passes goes nowhere.

mod echo;
mod host;
mod kinds;
mod load;
mod tables;

use std::time::Duration;

use anyhow::{Context, anyhow};
use serde::Serialize;
use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_e2e::protection::{PATIENCE, PROTECTION, SERVER, protection_above};

use echo::{OTHER_PORT, PORT};
use kinds::Population;
pub use kinds::{Kind, Served};
pub use load::Flood;
use load::Load;
pub use tables::tables;

/// The load runs for this long before the first client comes. It fills every table, and lets a protection react.
const LEAD: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    pub flood: Flood,
    /// `None` stands for as many as the machine gives.
    pub packets_per_second: Option<u32>,
    /// The node has only a default XdpProtection. Otherwise a filter has the defences from the start.
    pub is_automatic: bool,
}

#[derive(Debug, Serialize)]
pub struct Figures {
    pub load: String,
    pub packets_per_second: f64,
    pub share_dropped: f64,
    pub clients: Vec<Served>,
}

impl Scenario {
    pub fn all() -> Vec<Scenario> {
        use Flood::*;
        let filtered =
            |(flood, packets_per_second)| Scenario { flood, packets_per_second, is_automatic: false };
        let by_rate = [Udp, Syn]
            .into_iter()
            .flat_map(|flood| [Some(100_000), Some(1_000_000), None].map(|rate| (flood, rate)));
        let others = [UdpFromOnePort, UdpRepeated, Ack, UdpElsewhere, SynElsewhere, RetriesElsewhere]
            .map(|flood| (flood, None));
        let automatic =
            [Udp, Syn].map(|flood| Scenario { flood, packets_per_second: None, is_automatic: true });
        [(Control, None)].into_iter().chain(by_rate).chain(others).map(filtered).chain(automatic).collect()
    }

    pub fn name(&self) -> String {
        format!("{}{}", self.flood.name(), if self.is_automatic { ", default protection" } else { "" })
    }

    /// Starts a node of its own, so that no table has the entries of another scenario.
    pub fn measure(&self) -> anyhow::Result<Figures> {
        let directory = tempfile::tempdir()?;
        let fleet = self.start_node(Options::unique("bc", 1, directory.path()))?;
        let host = host::connect(&fleet)?;
        let _servers = echo::serve(&fleet.edges[0].netns)?;
        let population = join(host.netns.spawn(Population::before_the_load))?;
        // The clients, the servers and the agent come first, as they would on CPUs of their own.
        let load = Load::start(&fleet, self.flood, self.packets_per_second, 19)?;
        std::thread::sleep(LEAD);
        let before = load.totals()?;
        let clients = join(host.netns.spawn(|| population.during_the_load()))?;
        let (packets_per_second, share_dropped) = load.totals()?.since(&before);
        load.stop()?;
        Ok(Figures { load: self.name(), packets_per_second, share_dropped, clients })
    }

    /// Returns the time until a quiet node arms a rule, while the load competes with its agent for every CPU.
    pub fn time_to_arm(&self) -> anyhow::Result<Duration> {
        let directory = tempfile::tempdir()?;
        let fleet = self.start_node(Options::unique("ba", 1, directory.path()))?;
        // Test runs get no answer, and a node defends TCP only at an address from which it has sent.
        let (host, _servers) = (host::connect(&fleet)?, echo::serve(&fleet.edges[0].netns)?);
        let _clients = join(host.netns.spawn(Population::before_the_load))?;
        std::thread::sleep(crate::idle::SETTLE);
        let load = Load::start(&fleet, self.flood, self.packets_per_second, 0)?;
        let time = load.time_to_arm();
        load.stop().and(time)
    }

    fn start_node(&self, options: Options) -> anyhow::Result<Fleet> {
        let mut fleet = Fleet::build(options)?;
        let mode = if self.is_automatic { "mode: Auto" } else { "mode: Observe" };
        fleet.write_policy("protection.yaml", &protection_above("{}", &[mode]))?;
        if !self.is_automatic {
            fleet.write_policy("defences.yaml", &defences())?;
        }
        // The node challenges only the frames for its own MAC address.
        let mac = sluice_e2e::packets::typical::MAC.map(|byte| format!("{byte:02x}")).join(":");
        fleet.edges[0].netns.ip(&["link", "set", "eth0", "address", &mac])?;
        fleet.route_between_edges()?;
        fleet.edges[0].netns.ip(&["address", "add", &format!("{SERVER}/32"), "dev", "lo"])?;
        fleet.start()?;
        fleet.wait_ready(PROTECTION, 1, "", PATIENCE).context("the node does not start")?;
        Ok(fleet)
    }
}

fn defences() -> String {
    let ports = format!("destinationPorts: [{PORT}, {OTHER_PORT}]");
    format!(
        "apiVersion: sluice.dev/v1alpha1\nkind: XdpFilter\nmetadata: {{name: defences}}\nspec:\n  interfaces: {{defaultRoute: true}}\n  \
         rules:\n  - {{name: udp, action: Drop, match: {{protocols: [UDP], {ports}, connection: Unknown}}}}\n  \
         - {{name: tcp, action: Drop, match: {{protocols: [TCP], {ports}, tcpFlags: {{unset: [SYN]}}, connection: Unknown}}}}\n  \
         - {{name: syn, action: Challenge, match: {{protocols: [TCP], {ports}, tcpFlags: {{set: [SYN], unset: [ACK, RST]}}}}}}\n"
    )
}

fn join<T>(thread: std::thread::JoinHandle<anyhow::Result<T>>) -> anyhow::Result<T> {
    thread.join().map_err(|_| anyhow!("a thread of the benchmark panicked"))?
}
