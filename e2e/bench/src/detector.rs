//! Measures the detector's throughput and memory, and the miner's time, on one core and in simulated time.

use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde::Serialize;
use sluice_e2e::protection::{FLOODS, SERVER};
use sluice_flood::detect::{Capacity, Detector, Reaction, Sample, Sender, Settings};
use sluice_frames::clients;

use super::report::Table;

const TARGETS: u32 = 10_000;
const TICK_MS: i64 = 100;
/// The fleet's default budget of 100,000 samples per second.
const SAMPLES_PER_TICK: usize = 10_000;
/// One simulated minute.
const TICKS: usize = 600;
const DISTINCT_FRAMES: u64 = 100_000;
const HEADER: usize = 128;
/// The fewest samples in the batch of a busy node.
const BATCH: usize = 32;

#[derive(Debug, Serialize)]
pub struct DetectorFigures {
    pub samples_per_second: f64,
    /// Growth of the process's resident memory.
    pub mebibytes: f64,
    /// The longest analysis of any flood of the benchmark.
    pub mining_ms: f64,
}

/// The start of a frame, and its whole length.
type Header = (Vec<u8>, u32);

pub fn measure() -> anyhow::Result<DetectorFigures> {
    let target = |number: u64| IpAddr::V4(Ipv4Addr::from_bits(0x6440_0000 + number as u32 % TARGETS));
    let spread: Vec<Header> = (0..DISTINCT_FRAMES).map(|number| client(number, target(number))).collect();
    let before = resident_mebibytes()?;
    let mut detector = Detector::new(Settings::default(), Capacity::FLEET, 0);
    let started = Instant::now();
    for (tick, samples) in (0..).zip(spread.chunks(SAMPLES_PER_TICK).cycle().take(TICKS)) {
        observe(&mut detector, samples, Reaction::Answered, tick * TICK_MS);
        ensure!(detector.tick((tick + 1) * TICK_MS).is_empty(), "steady traffic counts as a flood");
    }
    let samples_per_second = (TICKS * SAMPLES_PER_TICK) as f64 / started.elapsed().as_secs_f64();
    let mebibytes = resident_mebibytes()? - before;
    Ok(DetectorFigures { samples_per_second, mebibytes, mining_ms: longest_analysis()?.as_secs_f64() * 1e3 })
}

/// Gives a detector 30 seconds of clients at 4,000 samples per second, and then a flood of ten times that.
fn longest_analysis() -> anyhow::Result<Duration> {
    const QUIET_TICKS: i64 = 300;
    let mut longest = Duration::ZERO;
    for (name, flood, target) in FLOODS.into_iter().filter(|(_, _, target)| *target == SERVER) {
        let mut detector = Detector::new(Settings::default(), Capacity::FLEET, 0);
        let mut numbers = 0..;
        let suspect = (0..QUIET_TICKS + 20).find_map(|tick| {
            let samples: Vec<_> = numbers.by_ref().take(400).map(|number| client(number, target)).collect();
            observe(&mut detector, &samples, Reaction::Answered, tick * TICK_MS);
            let flooded = numbers.by_ref().take(if tick < QUIET_TICKS { 0 } else { 4_000 });
            let samples: Vec<_> = flooded.map(|number| header(flood.frame(number, target))).collect();
            observe(&mut detector, &samples, Reaction::Unanswered, tick * TICK_MS);
            detector.tick((tick + 1) * TICK_MS).pop()
        });
        let suspect = suspect.with_context(|| format!("{name} is not detected"))?;
        let started = Instant::now();
        let finding = suspect.analyse();
        longest = longest.max(started.elapsed());
        ensure!(finding.is_some_and(|finding| !finding.patterns.is_empty()), "{name} gets no pattern");
    }
    Ok(longest)
}

/// The callers give no wanted samples, which are less work for the detector.
fn observe(detector: &mut Detector, headers: &[Header], reaction: Reaction, now: i64) {
    let sender = Sender { name: "edge".into(), is_switch: false };
    for batch in headers.chunks(BATCH) {
        let samples = batch.iter().map(|(header, length)| Sample {
            header,
            length: *length,
            rate: 2,
            reaction,
            ..Sample::default()
        });
        detector.observe(&sender, &samples.collect::<Vec<_>>(), now);
    }
}

/// Consecutive numbers give packets of unrelated flows, as a sampler sees them.
fn client(number: u64, server: IpAddr) -> Header {
    header(clients::frame(number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 20, 100_000, server))
}

fn header(frame: Vec<u8>) -> Header {
    (frame[..frame.len().min(HEADER)].to_vec(), frame.len() as u32)
}

fn resident_mebibytes() -> anyhow::Result<f64> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let kibibytes = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.trim().strip_suffix(" kB"));
    Ok(kibibytes.context("/proc/self/status has no VmRSS")?.parse::<f64>()? / 1024.0)
}

impl DetectorFigures {
    pub fn table(&self) -> Table {
        let row = |name: &str, figure: String, target: &str| vec![name.to_owned(), figure, target.to_owned()];
        let rows = vec![
            row("million samples per second", format!("{:.1}", self.samples_per_second / 1e6), "at least 1"),
            row("MiB at 10,000 targets", format!("{:.0}", self.mebibytes), "at most 256"),
            row("longest mining, ms", format!("{:.0}", self.mining_ms), "under 100"),
        ];
        Table { heads: vec!["detector, one core", "measured", "target"], rows }
    }
}
