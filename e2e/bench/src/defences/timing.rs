//! Times the program that a node has attached, and compares the rounds of two measurements.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use aya::maps::{Map, MapData, RingBuf};
use nix::time::{ClockId, clock_gettime};
use serde::Serialize;
use sluice_datapath::bench::{Flows, Foreign, Repeatable};
use sluice_e2e::harness::fleet::Fleet;

use crate::uninterrupted;

/// The median of the rounds' ratios, and half of their interquartile range.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Ratio {
    pub median: f64,
    pub error: f64,
}

impl Ratio {
    /// Both slices have one cost for each round.
    pub fn of(costs: &[f64], references: &[f64]) -> Ratio {
        let mut ratios: Vec<f64> =
            costs.iter().zip(references).map(|(cost, reference)| cost / reference).collect();
        ratios.sort_by(f64::total_cmp);
        let last = ratios.len() - 1;
        let quarter = ratios.len() / 4;
        Ratio {
            median: f64::midpoint(ratios[last / 2], ratios[ratios.len() / 2]),
            error: (ratios[last - quarter] - ratios[quarter]) / 2.0,
        }
    }

    /// Returns the text of a table cell. A difference within the error is a tie.
    pub fn against(self, target: Option<f64>) -> String {
        let figure = format!("{:.2} ±{:.2}", self.median, self.error);
        judged(figure, target.is_some_and(|target| self.median - self.error > target))
    }
}

pub fn judged(figure: String, is_missed: bool) -> String {
    if is_missed { format!("{figure} missed") } else { figure }
}

/// Wraps the root program of the fleet's first node.
pub fn wrap_attached(fleet: &Fleet, frame: &[u8], flows: &Flows) -> anyhow::Result<Repeatable> {
    let is_root =
        |path: &PathBuf| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("root-"));
    let pins = std::fs::read_dir(fleet.bpffs(0).join("programs"))?;
    let root = pins.filter_map(|pin| Some(pin.ok()?.path())).find(is_root).context("no root program")?;
    Ok(Repeatable::wrapped(Foreign::pinned(&root.join("program"))?.program_fd(), frame, flows)?)
}

/// Returns a function that empties the first node's ring of samples, in place of its stopped agent.
///
/// A full ring would lower the sampling rate, and with it the cost.
pub fn sample_reader(fleet: &Fleet) -> anyhow::Result<impl FnMut() + Send + use<>> {
    let pinned = MapData::from_pin(fleet.bpffs(0).join("samples"))?;
    let mut ring = RingBuf::try_from(Map::from_map_data(pinned)?)?;
    Ok(move || while ring.next().is_some() {})
}

/// Returns the thread's CPU time for one of `packets`, in nanoseconds. Half as many warm the caches up. `prepare` runs before each run.
pub fn time(
    program: &Repeatable,
    frame: &[u8],
    ingress: u32,
    packets: u32,
    mut prepare: impl FnMut(),
) -> anyhow::Result<f64> {
    let mut run = |packets| {
        uninterrupted(|| {
            prepare();
            let start = clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID)?;
            program.run(frame, packets, ingress)?;
            Ok(Duration::from(clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID)? - start))
        })
    };
    run(packets / 2)?;
    Ok(run(packets)?.as_nanos() as f64 / f64::from(packets))
}
