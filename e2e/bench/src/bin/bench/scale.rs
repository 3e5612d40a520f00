//! Command that benchmarks the operator with thousands of agents; see `docs/performance/scaling.md`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use sluice_bench::scale::{Options, measure};
use tokio::runtime::Builder;

#[derive(Args)]
pub struct Arguments {
    /// Sizes of the fleets, the smallest first.
    #[arg(long, value_delimiter = ',', default_value = "500,1500,5000")]
    agents: Vec<usize>,
    /// Number of node classes, each with its own policies.
    #[arg(long, default_value_t = 50)]
    classes: usize,
    /// Final number of policies for the largest fleet.
    #[arg(long, default_value_t = 1000)]
    policies: usize,
    /// Prefixes in the largest fleet's address set.
    #[arg(long, default_value_t = 1_000_000)]
    set_prefixes: usize,
    /// Number of policy edits to time.
    #[arg(long, default_value_t = 5)]
    edits: usize,
    /// Duration of the steady-state measurement in seconds.
    #[arg(long, default_value_t = 30)]
    steady: u64,
    /// Agents for the failover measurement with three replicas; 0 skips it.
    #[arg(long, default_value_t = 500)]
    replicated: usize,
    /// Print JSON instead of a table.
    #[arg(long)]
    json: bool,
    /// Write the results to scaling.md, scale.svg and scale.csv in this directory.
    #[arg(long)]
    write: Option<PathBuf>,
}

pub fn run(arguments: Arguments) -> anyhow::Result<()> {
    let Arguments { agents, classes, policies, set_prefixes, edits, steady, replicated, json, write } =
        arguments;
    let steady = Duration::from_secs(steady);
    let options = Options { agents, classes, policies, set_prefixes, edits, steady, replicated };
    // Fake agents never wait for a disk, so more blocking threads would only take CPU time from the operator.
    let runtime = Builder::new_multi_thread().enable_all().max_blocking_threads(2).build()?;
    let report = runtime.block_on(measure(&options))?;
    if let Some(documentation) = &write {
        report.write(documentation)?;
    }
    if json {
        println!("{}", serde_json::to_string(&report)?);
    } else {
        report.print();
    }
    Ok(())
}
