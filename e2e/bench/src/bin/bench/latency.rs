//! Command that draws latency against offered load; see `docs/performance/latency.md`.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::{Args, ValueEnum};
use sluice_bench::latency::{Options, measure};
use sluice_crds::printable;

const EXAMPLES: &str = "\
Examples:
  # The example policy under a UDP flood
  bench latency

  # Your policy under an NTP reflection flood
  bench latency --policy edge.yaml --flood-source-port 123 --flood-size 482 --svg ntp.svg

  # Your policy beside your nftables ruleset under a SYN flood, as JSON
  bench latency --policy edge.yaml --nftables edge.nft --flood syn --flood-port 23 -o json";

/// Draws latency against offered load for a policy under a flood, beside nftables and no filter, and marks each cliff.
///
/// Needs root and two idle CPUs, and takes up to three minutes. All traffic stays in private network namespaces.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    /// Format of the results on standard output
    #[arg(long, short, value_enum, default_value_t = Output::Table)]
    output: Output,
    /// File for the chart
    #[arg(long, value_name = "FILE", default_value = "latency.svg")]
    svg: PathBuf,
    /// Update latency.md and latency.svg in this directory instead
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "svg")]
    write: Option<PathBuf>,
    #[command(flatten)]
    options: Options,
}

#[derive(Clone, Copy, ValueEnum)]
enum Output {
    Table,
    Json,
}

pub fn run(Arguments { output, svg, write, options }: Arguments) -> anyhow::Result<()> {
    let directory = write.as_deref().or(svg.parent()).unwrap_or(Path::new(""));
    ensure!(Path::new(".").join(directory).is_dir(), "{} is not a directory: create it", directory.display());
    let report = measure(&options, |step| eprintln!("{step}"))?;
    match output {
        Output::Table => println!("{report}"),
        Output::Json => println!("{}", serde_json::to_string_pretty(&report)?),
    }
    match &write {
        Some(documentation) => report.write(documentation)?,
        None => std::fs::write(&svg, report.svg()).with_context(|| format!("write {}", svg.display()))?,
    }
    eprintln!("wrote {}", printable(&write.unwrap_or(svg).to_string_lossy()));
    Ok(())
}
