//! Command that measures the defences beside the kernel's SYN proxy; see `docs/performance/benchmarks.md`.
//!
//! Needs root.

use clap::Args;

use crate::page;

#[derive(Args)]
pub struct Arguments {
    /// Passes of a few rounds, each with new nodes. By default, passes are added until a node and its copy agree within 5 %.
    #[arg(long, conflicts_with = "write")]
    passes: Option<usize>,
    #[command(flatten)]
    page: page::Arguments,
}

pub fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let results = sluice_bench::defences::measure(arguments.passes)?;
    arguments.page.publish("bench-defences", &results.tables(), serde_json::to_value(&results)?)
}
