//! Command that measures the defences beside the kernel's SYN proxy, and their worst case; see `docs/performance/benchmarks.md`.
//!
//! Needs root.

use std::path::PathBuf;

use clap::Args;
use serde_json::json;
use sluice_bench::defences::{self, search, worst_case};

use crate::page;

#[derive(Args)]
pub struct Arguments {
    /// Passes of a few rounds, each with new nodes. By default, passes are added until a node and its copy agree within 5 %.
    /// 0 skips the usual packets.
    #[arg(long, conflicts_with = "write")]
    passes: Option<usize>,
    /// Rounds of the worst case. 0 skips it.
    #[arg(long, conflicts_with = "write", default_value_t = worst_case::ROUNDS)]
    rounds: usize,
    /// Measure only the rows of the worst case whose name has this word.
    #[arg(long, conflicts_with = "write", default_value = "")]
    rows: String,
    /// States of a node in which to search for the costliest packet. 0 skips the search.
    #[arg(long, conflicts_with = "write", default_value_t = search::STATES)]
    states: usize,
    /// The seed of the search's states and packets.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Also run the programs in this directory, and compare each row with them in the same rounds. They take the place of the
    /// node's copy, and the search runs only on them. `e2e/scripts/former.sh COMMIT` builds such a directory. Its debug programs are slow, so choose some `--rows`.
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "write", requires = "passes")]
    compare: Option<PathBuf>,
    #[command(flatten)]
    page: page::Arguments,
}

pub fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let other_build = arguments.compare.as_deref();
    let mut tables = Vec::new();
    let mut report = json!({});
    if arguments.passes != Some(0) {
        let results = defences::measure(arguments.passes, other_build)?;
        tables.extend(results.tables());
        report = serde_json::to_value(&results)?;
    }
    if arguments.rounds != 0 {
        let rows = worst_case::measure(arguments.rounds, &arguments.rows, other_build)?;
        tables.push(worst_case::table(&rows));
        if other_build.is_some() {
            tables.push(worst_case::comparison_table(&rows));
        }
        report["worst_case"] = serde_json::to_value(&rows)?;
    }
    if arguments.states != 0 {
        let results = search::run(arguments.states, arguments.seed, other_build)?;
        eprintln!("search: {} packets tried", results.tried);
        tables.extend(results.tables());
        report["search"] = serde_json::to_value(&results)?;
    }
    arguments.page.publish("bench-defences", &tables, report)
}
