//! Command that benchmarks DDoS protection; see `docs/performance/protection.md`.
//!
//! Needs root.

use std::path::PathBuf;

use clap::Args;
use sluice_bench::report::{Table, conditions, replace_measured};
use sluice_bench::{detector, floods, overload, scale};
use sluice_e2e::protection::FLOOD_RATE;

const MARKS: (&str, &str) =
    ("<!-- measured: from here on written by `make bench-protection` -->\n", "<!-- measured: to here -->\n");
const OVERLOAD_MARKS: (&str, &str) =
    ("<!-- overload: from here on written by `make bench-protection` -->\n", "<!-- overload: to here -->\n");

#[derive(Args)]
pub struct Arguments {
    /// Print JSON instead of tables.
    #[arg(long)]
    json: bool,
    /// Simulated agents that send samples. Each needs an open file in this process and in the operator.
    #[arg(long, default_value_t = 5_000)]
    agents: usize,
    /// SYNs per second of the floods that overload a node, in ascending order.
    #[arg(long, value_delimiter = ',', default_value = "40000,70000,100000,130000,160000,190000")]
    syn_rate: Vec<u64>,
    /// Measure only those floods.
    #[arg(long, conflicts_with = "json")]
    only_overload: bool,
    /// Measure only the floods without an operator.
    #[arg(long, conflicts_with_all = ["write", "json", "only_overload"])]
    only_standby: bool,
    /// Measure only the sample traffic of the simulated agents.
    #[arg(long, conflicts_with_all = ["write", "json", "only_overload", "only_standby"])]
    only_samples: bool,
    /// Measure only the floods at ten times the threshold.
    #[arg(long, conflicts_with_all = ["write", "json", "only_overload", "only_standby", "only_samples"])]
    only_large: bool,
    /// Write the results into protection.md in this directory.
    #[arg(long)]
    write: Option<PathBuf>,
}

const LARGE: &str = "flood at ten times the threshold";
const STANDBY: &str = "flood without an operator";

/// Removes a last column of targets. They are for developers, who see them in the terminal.
fn without_targets(table: &Table) -> Table {
    let columns = table.heads.len() - usize::from(matches!(table.heads.last(), Some(&("target" | "budget"))));
    let rows = table.rows.iter().map(|row| row[..columns].to_vec());
    Table { heads: table.heads[..columns].to_vec(), rows: rows.collect() }
}

fn sample_traffic(agents: usize) -> anyhow::Result<scale::samples::SampleTraffic> {
    eprintln!("sample traffic of {agents} agents");
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().max_blocking_threads(2).build()?;
    runtime.block_on(scale::samples::measure(agents))
}

pub fn run(arguments: Arguments) -> anyhow::Result<()> {
    if arguments.only_standby {
        println!("{}", floods::table(STANDBY, &floods::measure_without_operator()?).aligned());
        return Ok(());
    }
    if arguments.only_large {
        println!("{}", floods::table(LARGE, &floods::measure(floods::LARGE_RATE)?).aligned());
        return Ok(());
    }
    if arguments.only_samples {
        println!("{}", sample_traffic(arguments.agents)?.table().aligned());
        return Ok(());
    }
    let conditions = conditions()?;
    let write = |marks, tables: &[Table]| {
        let measured: String =
            tables.iter().map(|table| format!("\n{}", without_targets(table).markdown())).collect();
        arguments.write.iter().try_for_each(|directory| {
            replace_measured(&directory.join("protection.md"), marks, &format!("{conditions}\n{measured}"))
        })
    };
    let overload =
        arguments.syn_rate.iter().map(|rate| overload::measure(*rate)).collect::<anyhow::Result<Vec<_>>>()?;
    let curves = overload::tables(&overload);
    write(OVERLOAD_MARKS, &curves)?;
    arguments.write.iter().try_for_each(|directory| {
        std::fs::write(directory.join("overload.svg"), overload::chart(&overload))
    })?;
    if arguments.only_overload {
        curves.iter().for_each(|table| println!("{}\n", table.aligned()));
        return Ok(());
    }
    eprintln!("detector");
    let detector = detector::measure()?;
    let large = floods::measure(floods::LARGE_RATE)?;
    let floods = floods::measure(FLOOD_RATE)?;
    let surges = floods::measure_surges()?;
    let standby = floods::measure_without_operator()?;
    let traffic = sample_traffic(arguments.agents)?;
    let tables = [
        floods::table(LARGE, &large),
        floods::table("flood at twice the threshold", &floods),
        floods::table(STANDBY, &standby),
        floods::surge_table(&surges),
        detector.table(),
        traffic.table(),
    ];
    write(MARKS, &tables)?;
    if arguments.json {
        let report = serde_json::json!({"conditions": conditions, "overload": overload, "large": large, "floods": floods, "standby": standby, "surges": surges, "detector": detector, "traffic": traffic});
        println!("{report:#}");
    } else {
        println!("{conditions}");
        curves.iter().chain(&tables).for_each(|table| println!("\n{}", table.aligned()));
    }
    Ok(())
}
