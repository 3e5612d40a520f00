//! Drives the node's attached program with test runs, on every CPU.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Context;
use aya::maps::{Array, Map, MapData, PerCpuArray};
use etherparse::PacketBuilder;
use sluice_abi::{ArmedRules, Counted, Stat};
use sluice_datapath::bench::{Flow, Flows, Foreign, Repeatable};
use sluice_e2e::harness::fleet::Fleet;
use sluice_e2e::packets::typical::{MAC, syn};
use sluice_e2e::protection::SERVER4;
use sluice_testkit::netns::Netns;
use sluice_testkit::netns::index;
use sluice_testkit::process::run;

use super::echo::{OTHER_PORT, PORT};
use super::join;
use crate::uninterrupted;

/// A load that nobody stops ends after this time.
const LONGEST: Duration = Duration::from_secs(60);
/// The kernel pauses around each run, so a run must be long. The load follows a new program after the current run.
const MAX_RUN: u32 = 1_500_000;
const SERVER: [u8; 4] = SERVER4.octets();
/// The capacity of the smallest counter array.
const SLOTS: u32 = 256;

/// All but the last have a random source address in each packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flood {
    /// UDP that matches no rule.
    Control,
    Udp,
    /// Its flows repeat by chance, which looks like a retry.
    UdpFromOnePort,
    /// Every CPU sends the same packets.
    UdpRepeated,
    Syn,
    Ack,
    UdpElsewhere,
    SynElsewhere,
    /// A million flows that keep sending.
    RetriesElsewhere,
}

/// The load stops on drop.
pub struct Load<'a> {
    node: &'a Netns,
    pins: PathBuf,
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<anyhow::Result<()>>>,
}

/// The node's counts of packets.
pub struct Totals {
    time: Instant,
    all: u64,
    /// The packets that the program has dropped, and the real ones that it has passed.
    accounted: u64,
}

impl Flood {
    pub fn name(self) -> &'static str {
        match self {
            Flood::Control => "control: matches no rule",
            Flood::Udp => "UDP",
            Flood::UdpFromOnePort => "UDP from one port",
            Flood::UdpRepeated => "UDP, the same from each CPU",
            Flood::Syn => "SYN",
            Flood::Ack => "ACK",
            Flood::UdpElsewhere => "UDP at another port",
            Flood::SynElsewhere => "SYN at another port",
            Flood::RetriesElsewhere => "a million UDP flows that retry, at another port",
        }
    }

    fn frame(self) -> anyhow::Result<Vec<u8>> {
        let (header, mut frame) = (PacketBuilder::ethernet2(MAC, MAC).ipv4([0; 4], SERVER, 64), Vec::new());
        let port = match self {
            Flood::Control => 9,
            Flood::UdpElsewhere | Flood::SynElsewhere | Flood::RetriesElsewhere => OTHER_PORT,
            _ => PORT,
        };
        match self {
            Flood::Syn | Flood::SynElsewhere => frame = syn(([0; 4], 0), (SERVER, port), 0),
            Flood::Ack => header.tcp(0, port, 0, 1024).ack(1).write(&mut frame, &[0; 32])?,
            _ => header.udp(40_000, port).write(&mut frame, &[0; 32])?,
        }
        Ok(frame)
    }

    fn flows(self, seed: u64) -> Flows {
        let [source_port, destination_port] = [40_000, OTHER_PORT].map(u16::to_be_bytes);
        let flow = |number: u32| Flow {
            source: (0x4000_0000 + 257 * number).to_be_bytes(),
            source_port,
            destination_port,
        };
        match self {
            Flood::RetriesElsewhere => Flows::Some((0..1_000_000).map(flow).collect()),
            Flood::UdpRepeated => Flows::Random { seed: seed & 0xff, keeps_port: false },
            _ => Flows::Random { seed, keeps_port: self == Flood::UdpFromOnePort },
        }
    }
}

impl<'a> Load<'a> {
    pub fn start(
        fleet: &'a Fleet,
        flood: Flood,
        packets_per_second: Option<u32>,
        nice: u8,
    ) -> anyhow::Result<Load<'a>> {
        let (node, pins, stop) = (&fleet.edges[0].netns, fleet.bpffs(0), Arc::<AtomicBool>::default());
        let threads =
            if packets_per_second.is_some() { 1 } else { std::thread::available_parallelism()?.get() };
        let start = |number| {
            let (pins, stop) = (pins.clone(), stop.clone());
            node.spawn(move || {
                run("renice", &["-n", &nice.to_string(), "-p", &nix::unistd::gettid().to_string()])?;
                drive(&pins, flood, packets_per_second, number, &stop)
            })
        };
        Ok(Load { threads: (0..threads as u64).map(start).collect(), node, pins, stop })
    }

    pub fn totals(&self) -> anyhow::Result<Totals> {
        let snmp = join(self.node.spawn(|| Ok(std::fs::read_to_string("/proc/thread-self/net/snmp")?)))?;
        let received: u64 =
            snmp.lines().nth(1).and_then(|line| line.split(' ').nth(3)).context("no InReceives")?.parse()?;
        let open = |pin: &str| anyhow::Ok(Map::from_map_data(MapData::from_pin(self.pins.join(pin))?)?);
        let counters = PerCpuArray::<_, [u64; 2]>::try_from(open(&format!("counters_{SLOTS}"))?)?;
        let statistics = PerCpuArray::<_, u64>::try_from(open("stats")?)?;
        let dropped = |slot| {
            anyhow::Ok(
                counters
                    .get(&(Counted::Drop as u32 * SLOTS + slot), 0)?
                    .iter()
                    .map(|[packets, _]| packets)
                    .sum::<u64>(),
            )
        };
        let accounted = received + (0..SLOTS).rev().map(dropped).sum::<anyhow::Result<u64>>()?;
        Ok(Totals {
            all: statistics.get(&(Stat::SamplePool as u32), 0)?.iter().sum(),
            time: Instant::now(),
            accounted,
        })
    }

    /// Returns the time from the load's first packets until a rule is armed.
    pub fn time_to_arm(&self) -> anyhow::Result<Duration> {
        let open = |pin: &str| anyhow::Ok(Map::from_map_data(MapData::from_pin(self.pins.join(pin))?)?);
        let rules = Array::<_, [u8; size_of::<ArmedRules>()]>::try_from(open("armed")?)?;
        let (statistics, mut began) = (PerCpuArray::<_, u64>::try_from(open("stats")?)?, Instant::now());
        let packets = || anyhow::Ok(statistics.get(&(Stat::SamplePool as u32), 0)?.iter().sum::<u64>());
        let (before, deadline) = (packets()?, began + LONGEST);
        while rules.get(&0, 0)?[..8] == [0; 8] {
            let now = Instant::now();
            anyhow::ensure!(now < deadline, "the node arms no rule");
            if packets()? < before + 1_000 {
                began = now;
            }
            std::thread::sleep(Duration::from_millis(2));
        }
        Ok(began.elapsed())
    }

    pub fn stop(mut self) -> anyhow::Result<()> {
        self.stop.store(true, Ordering::Relaxed);
        self.threads.drain(..).try_for_each(join)
    }
}

impl Drop for Load<'_> {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

impl Totals {
    /// Returns the packets per second, and the share of the load that the program has dropped.
    pub fn since(&self, before: &Totals) -> (f64, f64) {
        let all = (self.all - before.all) as f64;
        (
            all / (self.time - before.time).as_secs_f64(),
            ((self.accounted - before.accounted) as f64 / all).min(1.0),
        )
    }
}

fn drive(
    pins: &Path,
    flood: Flood,
    packets_per_second: Option<u32>,
    thread: u64,
    stop: &AtomicBool,
) -> anyhow::Result<()> {
    let (frame, ingress, started) = (flood.frame()?, index("eth0")?, Instant::now());
    let (mut wrapped, mut sent, mut seeds) = (None, 0, thread << 8..);
    while !stop.load(Ordering::Relaxed) && started.elapsed() < LONGEST {
        let is_new = |(number, _): &(u64, Foreign)| wrapped.as_ref().is_none_or(|(known, _)| known != number);
        if let Some((number, program)) = newest_program(pins).filter(is_new) {
            let flows = flood.flows(seeds.next().unwrap_or_default());
            wrapped = Some((number, Repeatable::wrapped(program.program_fd(), &frame, &flows)?));
        }
        let (_, program) = wrapped.as_ref().context("the node has no program")?;
        let due = packets_per_second
            .map_or(u64::MAX, |rate| (started.elapsed().as_secs_f64() * f64::from(rate)) as u64 - sent);
        let packets = due.min(MAX_RUN.into()) as u32;
        if packets < 1_000 {
            std::thread::sleep(Duration::from_millis(1));
            continue;
        }
        uninterrupted(|| Ok(program.run(&frame, packets, ingress)?))?;
        sent += u64::from(packets);
    }
    Ok(())
}

fn newest_program(pins: &Path) -> Option<(u64, Foreign)> {
    let directory = pins.join("programs");
    let number = std::fs::read_dir(&directory)
        .ok()?
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
        .max()?;
    Some((number, Foreign::pinned(&directory.join(format!("{number}/program"))).ok()?))
}
