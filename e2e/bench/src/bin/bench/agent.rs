//! Command that benchmarks an idle agent and its reaction to a flood; see `docs/performance/agent.md`.
//!
//! Needs root.

use std::path::PathBuf;

use clap::Args;
use sluice_bench::clients::{Flood, Scenario};
use sluice_bench::idle::{self, Usage};
use sluice_bench::report::{Table, conditions, replace_measured};

const MARKS: (&str, &str) =
    ("<!-- measured: from here on written by `make bench-agent` -->\n", "<!-- measured: to here -->\n");
const FLOODS: [(&str, Flood); 3] =
    [("UDP at a closed port", Flood::Control), ("SYN", Flood::Syn), ("ACK", Flood::Ack)];

#[derive(Args)]
pub struct Arguments {
    /// Print JSON instead of tables.
    #[arg(long)]
    json: bool,
    /// Write the results into this page.
    #[arg(long)]
    write: Option<PathBuf>,
}

pub fn run(arguments: Arguments) -> anyhow::Result<()> {
    eprintln!("an idle agent, for two minutes");
    let (usage, mut times) = (idle::measure()?, Vec::new());
    for (name, flood) in FLOODS {
        eprintln!("a flood: {name}");
        times.push((
            name,
            Scenario { flood, packets_per_second: None, is_automatic: true }.time_to_arm()?.as_secs_f64(),
        ));
    }
    let (conditions, tables) = (conditions()?, tables(&usage, &times));
    let text = |render: fn(&Table) -> String| {
        format!("{conditions}\n\n{}", tables.each_ref().map(render).join("\n"))
    };
    if let Some(page) = &arguments.write {
        replace_measured(page, MARKS, &text(Table::markdown))?;
    }
    if arguments.json {
        println!(
            "{:#}",
            serde_json::json!({"conditions": conditions, "idle": usage, "seconds_to_arm": times})
        );
    } else {
        println!("{}", text(|table| table.aligned().to_string()));
    }
    Ok(())
}

fn tables(usage: &[Usage], times: &[(&str, f64)]) -> [Table; 2] {
    let row = |Usage { situation, millicores, wake_ups_per_second, heap_mib }: &Usage| {
        vec![
            situation.to_string(),
            format!("{millicores:.1}"),
            format!("{wake_ups_per_second:.0}"),
            format!("{heap_mib:.0}"),
        ]
    };
    let times = times.iter().map(|(name, seconds)| vec![name.to_string(), format!("{seconds:.2}")]);
    [
        Table {
            heads: vec!["agent", "millicores", "wake-ups per second", "heap, MiB"],
            rows: usage.iter().map(row).collect(),
        },
        Table { heads: vec!["flood on every CPU", "seconds until a rule is armed"], rows: times.collect() },
    ]
}
