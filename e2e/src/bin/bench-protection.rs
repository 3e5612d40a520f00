//! Command that benchmarks DDoS protection; see `docs/performance/protection.md`.
//!
//! Needs root.

use std::path::PathBuf;

use clap::Parser;
use sluice_e2e::bench::report::{machine, replace_measured};
use sluice_e2e::bench::{detector, floods};

const MARKS: (&str, &str) =
    ("<!-- measured: from here on written by `make bench-protection` -->\n", "<!-- measured: to here -->\n");

#[derive(Parser)]
struct Arguments {
    /// Print JSON instead of tables.
    #[arg(long)]
    json: bool,
    /// Write the results into protection.md in this directory.
    #[arg(long)]
    write: Option<PathBuf>,
}

fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    eprintln!("detector");
    let detector = detector::measure()?;
    let floods = floods::measure()?;
    let tables = [floods::table(&floods), detector.table()];
    let kernel = nix::sys::utsname::uname()?.release().to_string_lossy().into_owned();
    let build = if cfg!(debug_assertions) { "debug" } else { "release" };
    let conditions = format!("Linux {kernel}, {}, {build} build.", machine());
    if let Some(directory) = &arguments.write {
        let measured: String = tables.iter().map(|table| format!("\n{}", table.markdown())).collect();
        replace_measured(&directory.join("protection.md"), MARKS, &format!("{conditions}\n{measured}"))?;
    }
    if arguments.json {
        let report = serde_json::json!({"conditions": conditions, "floods": floods, "detector": detector});
        println!("{report:#}");
    } else {
        println!("{conditions}");
        tables.iter().for_each(|table| println!("\n{}", table.aligned()));
    }
    Ok(())
}
