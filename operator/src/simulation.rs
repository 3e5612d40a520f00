//! A seeded fault-injection simulation of three complete operators and their agents in one thread.
//!
//! The disk ([`sluice_raft::simulated::Disk`]), the network (turmoil) and time are simulated. Consensus, the store, the relays,
//! the streams, the reconciler and the planner are the production code.
//!
//! # Invariants
//! * An epoch always identifies the same content, and no replica returns to an earlier epoch.
//! * An agent receives exactly the content committed under the update's epoch, and never returns to an earlier epoch.
//! * Two replicas never act as leader at the same time, and no rollout wave starts twice.
//! * After all faults are repaired, all replicas and agents converge on the newest policies.
//!
//! `SLUICE_SEEDS=1000` runs 1000 seeds, and `SLUICE_SEED=7` runs only seed 7. A seed determines faults, latencies and elections.
//! The runtime chooses the order of tasks that are ready at the same time, so a failing seed may need a few runs to fail again.

mod agent;
mod faults;
mod invariants;
mod names;
mod replica;
mod transport;
mod world;

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use faults::FaultInjector;
use turmoil::Builder;
use world::World;

const REPLICAS: usize = 3;
const AGENTS: usize = 4;
const DEFAULT_SEED_COUNT: u64 = 50;
/// The period during which faults are injected.
const FAULT_PERIOD: Duration = Duration::from_secs(45);
/// The time limit for convergence after all faults are repaired.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(40);
const TICK: Duration = Duration::from_millis(5);

/// Returns the simulated wall clock in Unix milliseconds, or `None` outside a simulation.
pub fn clock() -> Option<i64> {
    Some(steady()? + world::clock_offset_ms())
}

/// Returns the simulated monotonic clock, which ignores clock jumps.
pub fn steady() -> Option<i64> {
    let elapsed = turmoil::sim_elapsed()?;
    Some(world::BEGINNING + i64::try_from(elapsed.as_millis()).expect("a simulation is short"))
}

fn run(seed: u64) {
    sluice_raft::simulated::seed(seed);
    let mut sim = Builder::new()
        .rng_seed(seed)
        .tick_duration(TICK)
        .simulation_duration(FAULT_PERIOD + CONVERGENCE_TIMEOUT + Duration::from_secs(10))
        .min_message_latency(Duration::from_millis(1))
        .max_message_latency(Duration::from_millis(20))
        .tcp_capacity(4096)
        .build();
    let world = World::new(seed);
    for index in 0..REPLICAS {
        let world = world.clone();
        sim.host(names::replica(index), move || replica::run(world.clone(), index));
    }
    for index in 0..AGENTS {
        let world = world.clone();
        sim.host(names::agent(index), move || agent::run(world.clone(), index));
    }
    let mut injector = FaultInjector::new(seed, world.clone());
    while sim.elapsed() < FAULT_PERIOD {
        injector.step(&mut sim);
        sim.step().unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        world.invariants.check(&world.leaders(), seed);
    }
    injector.heal_all(&mut sim);
    let mut divergence = String::new();
    while sim.elapsed() < FAULT_PERIOD + CONVERGENCE_TIMEOUT {
        sim.step().unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        world.invariants.check(&world.leaders(), seed);
        divergence = match world.divergence() {
            None => return,
            Some(divergence) => divergence,
        };
    }
    panic!(
        "seed {seed}: after {CONVERGENCE_TIMEOUT:?} without faults, {divergence}\nfault history: {}",
        injector.history()
    );
}

fn seeds() -> Vec<u64> {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    match number("SLUICE_SEED") {
        Some(seed) => vec![seed],
        None => (0..number("SLUICE_SEEDS").unwrap_or(DEFAULT_SEED_COUNT)).collect(),
    }
}

mod slow {
    use super::*;

    #[test]
    fn replicas_and_agents_stay_consistent_and_converge_after_faults() {
        let seeds = Mutex::new(seeds().into_iter());
        let next = || seeds.lock().unwrap_or_else(PoisonError::into_inner).next();
        let run_remaining_seeds = || std::iter::from_fn(next).for_each(run);
        // Runs are independent, because their clocks and random number generators are thread-local.
        std::thread::scope(|threads| {
            for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
                threads.spawn(run_remaining_seeds);
            }
        });
    }
}
