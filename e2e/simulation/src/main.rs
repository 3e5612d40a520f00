//! Runs random histories of the load balancer, and prints the shortest form of those that fail.

use std::process::ExitCode;
use std::time::Instant;

use clap::Parser;
use sluice_simulation::history::History;
use sluice_simulation::{Failure, Outcome, run};

#[derive(Parser)]
#[command(
    about = "Runs random histories of the load balancer",
    after_help = "Examples:\n  sluice-simulation --count 10000\n  sluice-simulation --seed 7 --only 2,9 --trace"
)]
struct Arguments {
    /// The first seed [default: random]
    #[arg(long)]
    seed: Option<u32>,
    /// The number of histories [default: 1 with --seed, otherwise 1000]
    #[arg(long)]
    count: Option<u32>,
    /// Skip the seeds that draw more nodes. Small clusters run faster, and lose their redundancy more often
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u8).range(2..))]
    max_nodes: u8,
    /// Keep only the events with these numbers
    #[arg(long, value_delimiter = ',')]
    only: Vec<usize>,
    /// Print the timeline
    #[arg(long)]
    trace: bool,
    /// Shrink this many of the failed histories
    #[arg(long, default_value_t = 3)]
    shrink: usize,
}

fn main() -> ExitCode {
    let Arguments { seed, count, max_nodes, only, trace, shrink } = Arguments::parse();
    let (first, count) =
        (u64::from(seed.unwrap_or_else(rand::random)), count.unwrap_or(seed.map_or(1_000, |_| 1)));
    let (mut total, mut failed, started) = (Outcome::default(), 0, Instant::now());
    let histories =
        (first..).map(History::generate).filter(|history| history.setup.nodes <= max_nodes.into());
    for (done, mut history) in (1..=count).zip(histories) {
        history.steps.retain(|step| only.is_empty() || only.contains(&step.number));
        let outcome = run(&history, trace);
        print!("{}", outcome.trace);
        total.add(&outcome);
        if let Some(failure) = outcome.failure {
            failed += 1;
            report(history, failure, failed <= shrink && !trace);
        }
        if done % 500 == 0 {
            eprintln!("{done} of {count} histories, {failed} failed");
        }
    }
    let rate = f64::from(count) * 60.0 / started.elapsed().as_secs_f64();
    println!("{failed} of {count} histories from seed {first} failed ({rate:.0} per minute)");
    println!(
        "{} connections, {:.2} tunnel trips per packet",
        total.connections,
        total.trips as f64 / total.packets.max(1) as f64
    );
    for ((symptom, limit), connections) in total.excused {
        println!("{connections:>9} {symptom:?} within the limit \"{limit}\"");
    }
    u8::from(failed > 0).into()
}

fn report(mut history: History, mut failure: Failure, shrinks: bool) {
    if shrinks {
        history = history.shrink(|shorter| {
            run(shorter, false).failure.is_some_and(|other| other.symptom == failure.symptom)
        });
        failure = run(&history, false).failure.unwrap_or(failure);
    }
    println!("seed {}: {:?} at {}", history.seed, failure.symptom, failure.description);
    if shrinks {
        println!("{history}");
    }
}
