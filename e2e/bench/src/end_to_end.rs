//! Measures end-to-end CPU time per frame by sending real frames over a veth pair to a receiver on the same CPU.

mod clock;
mod counters;
mod observer;
mod receiver;
mod row;
mod rows;
mod sender;
mod syn_rows;

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};
use sluice_datapath::bench::{FrameAction, Generator};
use sluice_testkit::netns;

use super::cases::Label;
use super::{CONTROL_SAMPLES, median, uninterrupted};
use clock::Clock;
use row::{Family, Row};
use rows::Rows;
use sender::LOOPBACK;
pub use sender::Source;
pub use syn_rows::synproxy_rules;

/// Attempts per sample. Other processes can delay the draining of a queue, and a sample that lost frames is repeated.
const ATTEMPTS: usize = 5;

/// The results of one process, as medians over its rounds.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Wire {
    pub source: Source,
    /// The ratio between two samples of the empty native XDP program. It is 1 on a machine without noise.
    pub same: f64,
    /// Nanoseconds per frame that the empty program drops. For information only.
    pub drop_ns: f64,
    pub rows: Vec<Ratio>,
    /// The number of samples that lost frames and were repeated.
    pub lossy: usize,
    pub missing: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Ratio {
    pub label: Label,
    /// The cost relative to an empty native XDP program that drops. The cost of generating a frame is subtracted from both.
    pub drops: f64,
    /// For rows that pass frames: like `drops`, but relative to an empty program that passes them to a socket.
    pub passes: Option<f64>,
}

/// Measures every row and checks its verdicts. Moves the thread into a new network namespace and pins it to its CPU.
pub fn one_process(rounds: usize) -> anyhow::Result<Wire> {
    netns::enter_new_without_ipv6()?;
    let source = Source::best(&rows::frame(rows::DROPPED))?;
    let Rows { drop, pass, rows, missing } = rows::all(source)?;
    let bench = Bench::new(source)?;
    let (mut same, mut alone, mut lossy) = (Vec::new(), Vec::new(), 0);
    let mut found = vec![(Vec::new(), Vec::new()); rows.len()];
    for _ in 0..rounds {
        let mut units = Vec::new();
        for _ in 0..CONTROL_SAMPLES {
            let generator_cost = bench.generator_cost(Family::Drops)?;
            let (one, other) = (
                bench.sample(&drop, &mut lossy)? - generator_cost,
                bench.sample(&drop, &mut lossy)? - generator_cost,
            );
            same.push(other / one);
            units.extend([one, other]);
        }
        let unit = median(units);
        alone.push(unit);
        for (row, (drops, passes)) in rows.iter().zip(&mut found) {
            let base = if row.family == Family::Passes { &pass } else { &drop };
            let (generator_cost, base) =
                (bench.generator_cost(base.family)?, bench.sample(base, &mut lossy)?);
            let (base, cost) = (base - generator_cost, bench.sample(row, &mut lossy)? - generator_cost);
            drops.push(cost / if row.family == Family::Passes { unit } else { base });
            passes.push(cost / base);
        }
    }
    for row in rows.iter().chain([&drop, &pass]) {
        row.receiver.check_driver()?;
        if row.family == Family::Answers {
            row.receiver.check_answers().with_context(|| row.label.name.clone())?;
        }
        if let Some(observer) = &row.observer {
            observer.check(row.receiver.counts()?.received).with_context(|| row.label.name.clone())?;
        }
    }
    let ratio = |(row, (drops, passes)): (Row, (Vec<f64>, Vec<f64>))| Ratio {
        label: row.label,
        drops: median(drops),
        passes: (row.family == Family::Passes).then(|| median(passes)),
    };
    let rows = rows.into_iter().zip(found).map(ratio).collect();
    Ok(Wire { source, same: median(same), drop_ns: median(alone), rows, lossy, missing })
}

struct Bench {
    clock: Clock,
    source: Source,
    /// Generates frames and discards them.
    idle: Generator,
}

impl Bench {
    fn new(source: Source) -> anyhow::Result<Bench> {
        Ok(Bench {
            clock: Clock::pinned()?,
            source,
            idle: Generator::new(&rows::frame(rows::DROPPED), FrameAction::Dropped)?,
        })
    }

    /// Returns the CPU nanoseconds to generate a frame. A packet socket's share cannot be measured separately, so it counts as 0.
    fn generator_cost(&self, family: Family) -> anyhow::Result<f64> {
        if self.source == Source::PacketSocket {
            return Ok(0.0);
        }
        let (runs, frames) = family.shape(self.source);
        let run = |_| Ok(self.idle.run(frames, LOOPBACK)?);
        uninterrupted(|| run(0))?;
        uninterrupted(|| self.clock.per_frame(runs * frames, || (0..runs).try_for_each(run)))
    }

    /// Returns the CPU nanoseconds to generate, send and process one frame.
    fn sample(&self, row: &Row, lossy: &mut usize) -> anyhow::Result<f64> {
        for _ in 0..ATTEMPTS {
            match uninterrupted(|| self.attempt(row))? {
                Some(cost) => return Ok(cost),
                None => *lossy += 1,
            }
        }
        anyhow::bail!("{}: frames were lost {ATTEMPTS} times: the CPU is too busy", row.label.name)
    }

    /// `None` if frames were lost.
    fn attempt(&self, row: &Row) -> anyhow::Result<Option<f64>> {
        let (runs, frames) = row.family.shape(self.source);
        let total = u64::from(runs * frames);
        row.receiver.drain()?;
        // Warm up, because the previous row has left its data in the caches, along with thousands of pages.
        let before = row.receiver.counts()?.device;
        (0..runs).try_for_each(|_| row.run(frames).map(drop))?;
        row.receiver.settle(before + total)?;
        let (before, mut read) = (row.receiver.counts()?, 0);
        let other_cpu_time = || row.observer.as_ref().map_or(Ok(0), |observer| observer.other_cpu_time());
        let other_before = other_cpu_time()?;
        let cost = self.clock.per_frame(runs * frames, || {
            for _ in 0..runs {
                read += row.run(frames)?;
            }
            row.receiver.settle(before.device + total)
        })?;
        let cost = cost + (other_cpu_time()? - other_before) as f64 / total as f64;
        let counts = row.receiver.counts()? - before;
        if counts.device != total {
            return Ok(None);
        }
        let (name, expected) = (&row.label.name, row.verdict.counts(total));
        let datagrams = if row.family == Family::Passes { total } else { 0 };
        ensure!(counts == expected && read == datagrams, "{name}: {counts:?}, {read} read");
        Ok(Some(cost))
    }
}
