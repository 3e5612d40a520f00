//! Command that benchmarks per-packet cost and policy update latency; see `docs/performance/benchmarks.md`.
//!
//! Needs root.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use clap::{Args, ValueEnum};
use serde::Serialize;
use serde::de::DeserializeOwned;
use sluice_bench::{edits, end_to_end, one_process, report, sets};

#[derive(Args)]
pub struct Arguments {
    /// Format of the results on standard output.
    #[arg(long, short, value_enum, default_value_t = Output::Table)]
    output: Output,
    /// Rounds of each process.
    #[arg(long, default_value_t = 25)]
    rounds: usize,
    /// Number of processes that repeat the measurement.
    #[arg(long, default_value_t = 5)]
    processes: usize,
    /// Percent by which the empty program may differ from itself before a process is left out.
    #[arg(long, default_value_t = 3.0)]
    uneven: f64,
    /// Number of policy edits to time; 0 skips them.
    #[arg(long, default_value_t = 50)]
    edits: usize,
    /// Write the results to benchmarks.md, its chart and its data files in this directory.
    #[arg(long)]
    write: Option<PathBuf>,
    /// Prefixes of a large address set; 0 leaves it out.
    #[arg(long, default_value_t = 1_000_000)]
    set_prefixes: usize,
    /// Measure only the programs' rows whose names contain this text. It may be repeated.
    #[arg(long, conflicts_with = "write")]
    rows: Vec<String>,
    /// Run as a child process that measures one part and prints JSON.
    #[arg(long, hide = true)]
    part: Option<Part>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Output {
    Table,
    Json,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Part {
    /// Test runs of the programs.
    Packets,
    /// End to end over a veth pair.
    Wire,
}

/// The kernel's BPF statistics cost more than most of the programs, and would hide the differences between them.
fn run_statistics_are_off() -> anyhow::Result<()> {
    let switch =
        std::fs::read_to_string("/proc/sys/kernel/bpf_stats_enabled").context("bpf_stats_enabled")?;
    ensure!(
        switch.trim() == "0",
        "the kernel times each run of a program: `sysctl kernel.bpf_stats_enabled=0`"
    );
    Ok(())
}

pub fn run(arguments: Arguments) -> anyhow::Result<()> {
    match arguments.part {
        Some(Part::Packets) => return print(&one_process(arguments.rounds, &arguments.rows)?),
        Some(Part::Wire) => return print(&end_to_end::one_process(arguments.rounds)?),
        None => {}
    }
    run_statistics_are_off()?;
    let load = load()?;
    let packets = measure(&arguments, Part::Packets)?;
    let wire = measure(&arguments, Part::Wire)?;
    let mut report = report::gather(packets, wire, arguments.rounds, load, arguments.uneven)?;
    if arguments.edits > 0 {
        eprintln!("{} edits", arguments.edits);
        report.edits = Some(edits::measure(arguments.edits)?);
    }
    if arguments.set_prefixes > 0 {
        eprintln!("an address set of {} prefixes", arguments.set_prefixes);
        report.sets = Some(sets::measure(arguments.set_prefixes)?);
    }
    if let Some(documentation) = &arguments.write {
        report.write(documentation)?;
    }
    match arguments.output {
        Output::Table => report.print(),
        Output::Json => println!("{}", serde_json::to_string_pretty(&report)?),
    }
    Ok(())
}

/// Measures a part in several child processes, one after another.
fn measure<T: DeserializeOwned>(arguments: &Arguments, part: Part) -> anyhow::Result<Vec<T>> {
    let part = format!("{part:?}").to_lowercase();
    let one = |number: usize| {
        eprintln!("{part}: process {number} of {}", arguments.processes);
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["packets", "--part", &part, "--rounds", &arguments.rounds.to_string()]);
        command.args(arguments.rows.iter().flat_map(|part| ["--rows", part]));
        let output = command.stderr(Stdio::inherit()).output()?;
        ensure!(output.status.success(), "a measuring process ended with {}", output.status);
        Ok(serde_json::from_slice(&output.stdout)?)
    };
    (1..=arguments.processes).map(one).collect()
}

fn print(found: &impl Serialize) -> anyhow::Result<()> {
    println!("{}", serde_json::to_string(found)?);
    Ok(())
}

fn load() -> anyhow::Result<f64> {
    let text = std::fs::read_to_string("/proc/loadavg")?;
    Ok(text.split(' ').next().context("/proc/loadavg is empty")?.parse()?)
}
