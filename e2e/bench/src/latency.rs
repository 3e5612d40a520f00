//! Measures the latency of legitimate packets against the rate of a flood, with Sluice, with nftables and without a filter.
//!
//! One CPU generates the traffic and another receives it. `docs/performance/latency.md` has the method and the results.

mod chart;
mod counters;
mod cpus;
mod curve;
mod generator;
mod receiver;
mod report;
mod sampling;
mod testbed;
mod traffic;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;

pub use curve::{Cliff, Curve, Point};
pub use report::Report;
pub use traffic::{FloodKind, Traffic};

use crate::policy;
use crate::report::machine;
use cpus::Cpus;
use curve::{Sample, is_complete};
use receiver::Filter;
use testbed::Testbed;

/// Loads grow with this power of the step, so that low cliffs are resolved about as well as high ones.
const STEP_EXPONENT: f64 = 1.5;
/// Unpaced samples that estimate the generator's limit.
const LIMIT_SAMPLES: usize = 15;

#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// YAML file with XdpFilter and XdpAddressSet objects [default: docs/examples/xdpfilter.yaml]
    #[arg(long, value_name = "FILE")]
    pub policy: Option<PathBuf>,
    /// Ruleset for `nft -f`, on interface eth0 [default: one rule that drops exactly the flood]
    #[arg(long, value_name = "FILE")]
    pub nftables: Option<PathBuf>,
    /// Loads between no flood and the generator's limit
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub steps: u32,
    /// Most attempts to get the undisturbed samples of a point
    #[arg(long, default_value_t = 40, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub rounds: u32,
    /// Length of one sample in milliseconds
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(10..=500))]
    pub sample_ms: u64,
    /// CPU that sends [default: the first available]
    #[arg(long, value_name = "CPU")]
    pub generator_cpu: Option<usize>,
    /// CPU that receives [default: the last available]
    #[arg(long, value_name = "CPU")]
    pub receiver_cpu: Option<usize>,
    #[command(flatten, next_help_heading = "Traffic")]
    pub traffic: Traffic,
}

/// Measures the three curves. Needs root and two CPUs.
///
/// # Errors
/// An input is invalid, or a filter passes the flood or drops the probes.
pub fn measure(options: &Options, progress: impl Fn(&str)) -> anyhow::Result<Report> {
    let traffic = &options.traffic;
    traffic.validate()?;
    let cpus = Cpus::choose(options.generator_cpu, options.receiver_cpu)?;
    let policy = policy::read(options.policy.as_deref())?;
    let ruleset = match &options.nftables {
        Some(file) => std::fs::read_to_string(file).with_context(|| format!("read {}", file.display()))?,
        None => traffic.nftables_ruleset(),
    };
    progress("checking that the filters drop the flood and pass the probes");
    let filters = [Filter::Sluice(&policy.node), Filter::Nftables(&ruleset), Filter::None];
    let testbeds = filters.into_iter().map(|filter| Testbed::new(filter, traffic, cpus));
    let testbeds = testbeds.collect::<anyhow::Result<Vec<_>>>()?;
    let curves = sweep(&testbeds, options, progress)?;
    Ok(Report {
        kernel: crate::report::kernel()?,
        machine: machine(),
        policy: policy.description,
        nftables: match &options.nftables {
            Some(file) => file.display().to_string(),
            None => traffic::DEFAULT_RULESET.to_owned(),
        },
        nftables_ruleset: ruleset,
        flood: traffic.describe_flood(),
        sample_ms: options.sample_ms,
        curves,
    })
}

/// Alternates between the testbeds after every sample, so that a change in the machine's speed affects all curves alike.
fn sweep(testbeds: &[Testbed], options: &Options, progress: impl Fn(&str)) -> anyhow::Result<Vec<Curve>> {
    let length = Duration::from_millis(options.sample_ms);
    let limit = generator_limit(testbeds, length)?;
    let mut samples = vec![vec![Vec::<Sample>::new(); options.steps as usize + 1]; testbeds.len()];
    for round in 1..=options.rounds {
        let open = samples.iter().flatten().filter(|point| !is_complete(point)).count();
        if open == 0 {
            break;
        }
        progress(&format!("round {round} of at most {}: {open} points need samples", options.rounds));
        for step in 0..=options.steps {
            let rate = limit * (f64::from(step) / f64::from(options.steps)).powf(STEP_EXPONENT);
            for (testbed, samples) in testbeds.iter().zip(&mut samples) {
                let point = &mut samples[step as usize];
                if !is_complete(point) {
                    point.push(testbed.sample(rate, length)?);
                }
            }
        }
    }
    let curve = |(testbed, samples): (&Testbed, Vec<Vec<Sample>>)| {
        Ok(Curve::new(testbed.name, samples, testbed.check_verdicts()?))
    };
    testbeds.iter().zip(samples).map(curve).collect()
}

/// Returns the highest rate of an unpaced flood, in packets per second.
fn generator_limit(testbeds: &[Testbed], length: Duration) -> anyhow::Result<f64> {
    let samples =
        testbeds.iter().cycle().take(LIMIT_SAMPLES).map(|testbed| testbed.sample(f64::INFINITY, length));
    let samples = samples.collect::<anyhow::Result<Vec<_>>>()?;
    let rates = samples.iter().map(|sample| sample.flood_offered as f64 / sample.length.as_secs_f64());
    Ok(rates.fold(0.0, f64::max))
}
