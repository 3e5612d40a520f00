//! Command that benchmarks the BGP speaker; see `docs/design/bgp.md`.
//!
//! Needs root.

use std::path::PathBuf;

use clap::Args;
use sluice_bench::bgp;
use sluice_bench::report::{conditions, replace_measured};

const MARKS: (&str, &str) =
    ("<!-- measured: from here on written by `make bench-bgp` -->\n", "<!-- measured: to here -->\n");

#[derive(Args)]
pub struct Arguments {
    /// Print JSON instead of a table.
    #[arg(long)]
    json: bool,
    /// Write the results into this page.
    #[arg(long)]
    write: Option<PathBuf>,
}

pub fn run(arguments: Arguments) -> anyhow::Result<()> {
    let times = bgp::measure()?;
    let conditions = conditions()?;
    if let Some(page) = &arguments.write {
        replace_measured(page, MARKS, &format!("{conditions}\n\n{}", times.table().markdown()))?;
    }
    if arguments.json {
        let report = serde_json::json!({"conditions": conditions, "times": times});
        println!("{report:#}");
    } else {
        let outcome = if times.sluice_ms.median < bgp::TARGET_MS { "met" } else { "missed" };
        println!("{conditions}\n\n{}\n", times.table().aligned());
        println!("The target of {} ms is {outcome}.", bgp::TARGET_MS);
    }
    Ok(())
}
