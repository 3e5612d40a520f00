//! Command that benchmarks the block list; see `docs/guides/blocking-addresses.md`.
//!
//! Needs root.

use std::path::PathBuf;

use clap::Parser;
use sluice_e2e::bench::bans;
use sluice_e2e::bench::report::{machine, replace_measured};

const MARKS: (&str, &str) =
    ("<!-- measured: from here on written by `make bench-bans` -->\n", "<!-- measured: to here -->\n");

#[derive(Parser)]
struct Arguments {
    /// Print JSON instead of a table.
    #[arg(long)]
    json: bool,
    /// Write the results into this page.
    #[arg(long)]
    write: Option<PathBuf>,
}

fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    let times = bans::measure()?;
    let kernel = nix::sys::utsname::uname()?.release().to_string_lossy().into_owned();
    let build = if cfg!(debug_assertions) { "debug" } else { "release" };
    let conditions = format!("Linux {kernel}, {}, {build} build.", machine());
    if let Some(page) = &arguments.write {
        replace_measured(page, MARKS, &format!("{conditions}\n\n{}", times.table().markdown()))?;
    }
    if arguments.json {
        let report = serde_json::json!({"conditions": conditions, "times": times});
        println!("{report:#}");
    } else {
        println!("{conditions}\n\n{}", times.table().aligned());
    }
    Ok(())
}
