//! Runs the release suite or other histories of the load balancer, and prints the shortest form of those that fail.

use std::collections::BTreeMap;
use std::process::ExitCode;

use clap::Parser;
use sluice_simulation::ceilings::{PLANNED, RELEASE};
use sluice_simulation::history::{Backends, History, Setup};
use sluice_simulation::suite::Suite;
use sluice_simulation::{Failure, Symptom, Totals, run};

/// The histories that the contract covers.
const SERVICES: &str = "Services";
const MAX_NODES: u8 = 20;

#[derive(Parser)]
#[command(
    about = "Runs random histories of the load balancer. Without arguments, runs the release suites and checks their ceilings",
    after_help = "Examples:\n  sluice-simulation --count 10000\n  sluice-simulation --seed 7 --only 2,9 --trace"
)]
struct Arguments {
    /// The first seed [default: random]
    #[arg(long)]
    seed: Option<u32>,
    /// The number of histories [default: 1 with --seed, otherwise 1000]
    #[arg(long)]
    count: Option<usize>,
    /// Skip the seeds that draw more nodes. Small clusters run faster, and lose their redundancy more often
    #[arg(long, default_value_t = MAX_NODES, value_parser = clap::value_parser!(u8).range(1..))]
    max_nodes: u8,
    /// Skip the seeds that draw static backends or small tables
    #[arg(long)]
    services: bool,
    /// Draw planned work instead of failures
    #[arg(long)]
    planned: bool,
    /// Keep only the events with these numbers
    #[arg(long, value_delimiter = ',')]
    only: Vec<usize>,
    /// Print the timeline
    #[arg(long)]
    trace: bool,
    /// Shrink this many histories for each kind of failure
    #[arg(long, default_value_t = 1)]
    shrink: u64,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let has_arguments = std::env::args_os().len() > 1;
    let has_passed = if has_arguments {
        explore(&arguments)
    } else {
        !([PLANNED, RELEASE].map(|suite| run_suite(&suite, &arguments)).contains(&false))
    };
    if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns whether all ceilings hold and every history settles.
fn run_suite(suite: &Suite, arguments: &Arguments) -> bool {
    let count = suite.first_seeds.len() * suite.histories_per_seed;
    let groups = run_all(suite.histories(), count, arguments);
    let verdict = suite.ceilings.judge(&groups[SERVICES]);
    for improvement in &verdict.improvements {
        println!("improved: {improvement}");
    }
    for regression in &verdict.regressions {
        println!("failed: {regression}");
    }
    verdict.regressions.is_empty()
}

/// Returns whether every Service meets the first rule and settles. The ceilings apply only to their own seeds.
fn explore(arguments: &Arguments) -> bool {
    let first_seed = u64::from(arguments.seed.unwrap_or_else(rand::random));
    let default_count = if arguments.seed.is_some() { 1 } else { 1_000 };
    let count = arguments.count.unwrap_or(default_count);
    let is_wanted = |setup: &Setup| {
        setup.nodes <= arguments.max_nodes.into() && (!arguments.services || setup.has_contract())
    };
    println!("first seed: {first_seed}");
    let draw = if arguments.planned { History::planned } else { History::generate };
    let histories = (first_seed..).map(draw).filter(|history| is_wanted(&history.setup));
    let groups = run_all(histories, count, arguments);
    groups.get(SERVICES).is_none_or(|totals| {
        totals.histories_with(Symptom::Unanswered) == 0 && totals.histories_with(Symptom::Unsettled) == 0
    })
}

/// Prints the failures, and the totals of each group of histories.
fn run_all(
    histories: impl Iterator<Item = History>,
    count: usize,
    arguments: &Arguments,
) -> BTreeMap<&'static str, Totals> {
    let Arguments { only, trace, shrink, .. } = arguments;
    let mut groups = BTreeMap::<_, Totals>::new();
    for (done, mut history) in (1..=count).zip(histories) {
        history.steps.retain(|step| only.is_empty() || only.contains(&step.number));
        let outcome = run(&history, *trace);
        print!("{}", outcome.trace);
        let totals = groups.entry(group(&history.setup)).or_default();
        totals.add(&outcome);
        for failure in &outcome.failures {
            if totals.histories_with(failure.symptom) <= *shrink && !trace {
                report_shortest(history.clone(), failure);
            } else if *trace || !matches!(failure.symptom, Symptom::BrokenTcp | Symptom::BrokenUdp) {
                println!("seed {}: {:?} at {}", history.seed, failure.symptom, failure.description);
            }
        }
        if done % 500 == 0 {
            eprintln!("{done} of {count} histories");
        }
    }
    for (name, totals) in &groups {
        println!("{name}: {totals}");
    }
    groups
}

fn group(setup: &Setup) -> &'static str {
    match setup.backends {
        _ if setup.has_small_tables => "Small tables",
        Backends::Cluster | Backends::Local => SERVICES,
        Backends::Static => "Static backends with an agent",
        Backends::External => "Static backends without an agent",
    }
}

fn report_shortest(history: History, failure: &Failure) {
    let history = history.shrink(|shorter| run(shorter, false).failure(failure.symptom).is_some());
    let outcome = run(&history, false);
    let Failure { symptom, description } = outcome.failure(failure.symptom).unwrap_or(failure);
    println!("seed {}: {symptom:?} at {description}\n{history}", history.seed);
}
