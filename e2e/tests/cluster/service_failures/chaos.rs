//! Runs random histories of overlapping events on a real cluster, and checks the guarantees from the packets.
//!
//! `docs/development/chaos-tests.md` describes the events, the checks and the limits that the checks allow for.

mod checks;
mod failures;
mod history;
mod journal;
mod manifests;
mod observer;
mod operations;
mod traffic;
mod world;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::thread::{scope, sleep};
use std::time::Duration;

use checks::Fault;
use history::{Event, History, Setup};
use world::World;

use crate::cluster::NODE_NAMES;

/// The runs that one failure may spend on shortening its history, unless `SHRINK` says otherwise.
const SHRINK_RUNS: usize = 8;
const DEFAULT_NODES: usize = 5;
const DEFAULT_DELAY_MS: usize = 80;
/// A lost SYN and three round trips (ARP, the handshake and the request) must fit into [`traffic::CONNECT_TIMEOUT`].
const MAX_DELAY_MS: usize = 200;

#[test]
fn a_short_fixed_history_keeps_the_guarantees() {
    let history = History::generate(history::SHORT_SEED, history::SHORT_LENGTH, Setup::SMALL);
    assert!(run(&history).is_empty(), "replay it with: {}", history.command());
}

#[test]
#[ignore = "`make test-chaos` runs it"]
fn random_histories_keep_the_guarantees() {
    let nodes = number_in("NODES", 2..=NODE_NAMES.len(), "nodes").unwrap_or(DEFAULT_NODES);
    let delay = number_in("DELAY", 0..=MAX_DELAY_MS, "milliseconds").unwrap_or(DEFAULT_DELAY_MS);
    let setup = Setup {
        nodes: &NODE_NAMES[..nodes],
        delay: Duration::from_millis(delay as u64),
        has_cilium: setting("CNI") == "cilium",
    };
    let length = numbers("EVENTS").first().map_or(15, |length| *length as usize);
    let budget = numbers("SHRINK").first().map_or(SHRINK_RUNS, |runs| *runs as usize);
    let (mut seeds, only) = (numbers("SEEDS"), numbers("ONLY"));
    seeds.extend(seeds.is_empty().then(|| u64::from(rand::random::<u32>())));
    let mut failed = Vec::new();
    for seed in seeds {
        let mut history = History::generate(seed, length, setup);
        history.steps.retain(|step| only.is_empty() || only.contains(&(step.number as u64)));
        if let Some(first) = run(&history).first() {
            let shortest = history::shorten(history, budget, |shorter| {
                run(shorter).iter().any(|fault| fault.kind == first.kind)
            });
            failed.push(format!("{:?}: {}", first.kind, shortest.command()));
            println!("the shortest history that fails:\n{shortest}replay it with: {}\n", shortest.command());
        }
    }
    assert!(failed.is_empty(), "histories with faults:\n{}", failed.join("\n"));
}

/// Runs a history on a new cluster, and prints its timeline if it has faults.
fn run(history: &History) -> Vec<Fault> {
    println!("{}: {} events over {:?}", history.command(), history.steps.len(), history.network);
    let world = World::start(history);
    let traffic = traffic::start(&world);
    sleep(Duration::from_secs(4));
    scope(|threads| {
        let mut upgrade = None;
        for step in &history.steps {
            sleep(step.pause);
            // Helm needs the API server and every node. The previous release may also have faults that this one has fixed.
            if let Some(running) = upgrade.take_if(|_| !step.event.may_overlap_upgrade()) {
                std::thread::ScopedJoinHandle::join(running).unwrap();
            }
            let running = threads.spawn(|| world.perform(step));
            upgrade = upgrade.or((step.event == Event::Upgrade).then_some(running));
        }
    });
    let unconverged = world.converge();
    drop(traffic);
    let journal = world.journal.read();
    let mut faults = checks::faults(&journal);
    faults.extend(unconverged);
    println!("seed {}: {} faults; {}", history.seed, faults.len(), journal.summary());
    if !faults.is_empty() {
        println!("{}logs: {}", checks::timeline(&journal, &faults), world.save_logs().display());
    }
    faults
}

fn setting(name: &str) -> String {
    std::env::var(format!("SLUICE_CHAOS_{name}")).unwrap_or_default()
}

/// Parses a setting that is a single number. Returns `None` if it is not set.
fn number_in(name: &str, range: RangeInclusive<usize>, unit: &str) -> Option<usize> {
    let text = setting(name);
    let number = text.parse::<usize>().ok().filter(|number| range.contains(number));
    assert!(
        text.is_empty() || number.is_some(),
        "{name}={text}: write a number of {unit} from {} to {}",
        range.start(),
        range.end()
    );
    number
}

/// Parses a setting such as `3,7-9`.
fn numbers(name: &str) -> Vec<u64> {
    let text = setting(name);
    let parse = |part: &str| {
        part.trim().parse::<u64>().unwrap_or_else(|_| panic!("{name}={text}: write numbers, such as 3,7-9"))
    };
    let ranges = text.split(',').filter(|part| !part.is_empty()).flat_map(|part| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        parse(first)..=parse(last)
    });
    ranges.collect::<BTreeSet<_>>().into_iter().collect()
}
