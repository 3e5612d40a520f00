//! Command that measures which clients get in at millions of packets per second; see `docs/performance/clients.md`.
//!
//! Needs root.

use std::path::PathBuf;

use clap::Args;
use sluice_bench::clients::{Scenario, tables};
use sluice_bench::report::{conditions, replace_measured};

const MARKS: (&str, &str) =
    ("<!-- measured: from here on written by `make bench-clients` -->\n", "<!-- measured: to here -->\n");

#[derive(Args)]
pub struct Arguments {
    /// Print JSON instead of tables.
    #[arg(long)]
    json: bool,
    /// Measure only the load with this name. It may be repeated.
    #[arg(long, conflicts_with = "write")]
    load: Vec<String>,
    /// Write the results into clients.md in this directory.
    #[arg(long)]
    write: Option<PathBuf>,
}

pub fn run(arguments: Arguments) -> anyhow::Result<()> {
    let is_wanted =
        |scenario: &Scenario| arguments.load.is_empty() || arguments.load.contains(&scenario.name());
    let measure = |scenario: Scenario| {
        eprintln!("clients: {}", scenario.name());
        scenario.measure()
    };
    let figures =
        Scenario::all().into_iter().filter(is_wanted).map(measure).collect::<anyhow::Result<Vec<_>>>()?;
    let conditions = conditions()?;
    if let Some(directory) = &arguments.write {
        let measured = tables(&figures).map(|table| format!("\n{}", table.markdown())).concat();
        replace_measured(&directory.join("clients.md"), MARKS, &format!("{conditions}\n{measured}"))?;
    }
    if arguments.json {
        println!("{:#}", serde_json::json!({"conditions": conditions, "loads": figures}));
    } else {
        println!("{conditions}");
        tables(&figures).iter().for_each(|table| println!("\n{}", table.aligned()));
    }
    Ok(())
}
