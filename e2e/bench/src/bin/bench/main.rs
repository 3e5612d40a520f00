//! Runs one of the benchmarks. `docs/performance/` has their methods and results.

mod agent;
mod bans;
mod bgp;
mod clients;
mod defences;
mod latency;
mod packets;
mod page;
mod protection;
mod rows;
mod scale;

use std::process::ExitCode;

use clap::Parser;
use sluice_crds::printable;
use tikv_jemallocator::Jemalloc;

/// Reduces allocator contention between simulated agents, which real agents on separate machines do not have.
#[global_allocator]
static ALLOCATOR: Jemalloc = Jemalloc;

const EXAMPLES: &str = "\
Examples:
  bench packets --rows UDP --edits 0 --set-prefixes 0
  bench latency --policy edge.yaml
  bench scale --agents 500 --json";

/// Measures Sluice. All benchmarks except `scale` need root.
#[derive(Parser)]
#[command(name = "bench", after_help = EXAMPLES)]
enum Benchmark {
    /// Measures the cost of a packet and the latency of a policy update
    Packets(packets::Arguments),
    /// Measures an idle agent, and how soon it arms a rule while a flood takes every CPU
    Agent(page::Arguments),
    /// Measures blocking 10,000 addresses, and one more on a full list
    Bans(page::Arguments),
    /// Measures announcing 2,000 VIPs to BIRD
    Bgp(page::Arguments),
    /// Measures which clients get in at millions of packets per second
    Clients(clients::Arguments),
    /// Measures the cost of a lasting flood beside the kernel's SYN proxy
    Defences(defences::Arguments),
    Latency(latency::Arguments),
    /// Measures how soon floods are dropped, and the cost of the detector
    Protection(protection::Arguments),
    /// Measures the operator with thousands of agents
    Scale(scale::Arguments),
    #[command(hide = true)]
    Rows,
}

fn main() -> ExitCode {
    let result = match Benchmark::parse() {
        Benchmark::Packets(arguments) => packets::run(arguments),
        Benchmark::Agent(arguments) => agent::run(arguments),
        Benchmark::Bans(arguments) => bans::run(arguments),
        Benchmark::Bgp(arguments) => bgp::run(arguments),
        Benchmark::Clients(arguments) => clients::run(arguments),
        Benchmark::Defences(arguments) => defences::run(&arguments),
        Benchmark::Latency(arguments) => latency::run(arguments),
        Benchmark::Protection(arguments) => protection::run(arguments),
        Benchmark::Scale(arguments) => scale::run(arguments),
        Benchmark::Rows => rows::run(),
    };
    let Err(error) = result else { return ExitCode::SUCCESS };
    format!("error: {error:#}").lines().for_each(|line| eprintln!("{}", printable(line)));
    ExitCode::FAILURE
}
