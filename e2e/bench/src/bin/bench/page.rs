//! The arguments and the output of the benchmarks that write one page.

use std::path::PathBuf;

use clap::Args;
use serde_json::Value;
use sluice_bench::report::{Table, conditions, replace_measured};

#[derive(Args)]
#[group(skip)]
pub struct Arguments {
    /// Print JSON instead of tables.
    #[arg(long)]
    json: bool,
    /// Write the results into this page.
    #[arg(long)]
    write: Option<PathBuf>,
}

impl Arguments {
    /// `target` is the benchmark's name in the Makefile. `report` is a JSON object with the same results as the tables.
    pub fn publish(&self, target: &str, tables: &[Table], mut report: Value) -> anyhow::Result<()> {
        let conditions = conditions()?;
        let text = |render: fn(&Table) -> String| {
            format!("{conditions}\n\n{}", Vec::from_iter(tables.iter().map(render)).join("\n"))
        };
        if let Some(page) = &self.write {
            let start = format!("<!-- measured: from here on written by `make {target}` -->\n");
            replace_measured(page, (&start, "<!-- measured: to here -->\n"), &text(Table::markdown))?;
        }
        if self.json {
            report["conditions"] = conditions.as_str().into();
            println!("{report:#}");
        } else {
            println!("{}", text(|table| table.aligned().to_string()));
        }
        Ok(())
    }
}
