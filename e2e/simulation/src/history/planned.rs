//! Draws a history of planned work: drains with a clean shutdown, upgrades of agents, and added pods.
//!
//! As with `kubectl drain` and a DaemonSet, the work reaches one node at a time. A pod may be added at any moment.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{Backends, Event, History, NEVER, Routing, START, Setup, Step, pick};
use crate::network::{HostId, SECOND, Time};

const TASKS: usize = 6;
const MAX_ABSENCE: Time = 60 * SECOND;
/// An agent needs this long from its signal to its exit.
const EXIT_TIME: Time = SECOND;

/// An event with its start and its end.
type Span = (Time, Time, Event);

impl History {
    pub fn planned(seed: u64) -> History {
        let random = &mut StdRng::seed_from_u64(seed);
        let setup = setup(random);
        let mut tasks = Vec::new();
        let mut from = START + 5 * SECOND;
        for _ in 0..TASKS {
            let node = random.random_range(0..setup.nodes);
            let task = if random.random() { drain(random, node, from) } else { upgrade(random, node, from) };
            let end = task.iter().map(|(_, until, _)| *until).fold(from, Time::max);
            from = end + random.random_range(2 * SECOND..20 * SECOND);
            tasks.push(task);
        }
        for node in (0..setup.nodes).filter(|node| setup.pods >> node & 1 == 0) {
            tasks.push(vec![(random.random_range(START + 5 * SECOND..from), NEVER, Event::Scale(node))]);
        }

        let mut steps = Vec::new();
        for (number, task) in (1..).zip(tasks) {
            steps.extend(task.into_iter().map(|(from, until, event)| Step { number, from, until, event }));
        }
        History::of(seed, setup, steps)
    }
}

/// At least two nodes have a pod, because no load balancer could survive the drain of the only one.
fn setup(random: &mut StdRng) -> Setup {
    let larger = random.random_range(4..=10);
    let nodes = pick(random, &[(2, 2), (5, 3), (3, larger)]);
    let first = random.random_range(0..nodes);
    let second = (first + random.random_range(1..nodes)) % nodes;
    let others = random.random_range(0..1 << nodes) & random.random_range(0..1 << nodes);
    Setup {
        nodes,
        backends: pick(random, &[(1, Backends::Cluster), (1, Backends::Local)]),
        pods: 1 << first | 1 << second | others,
        withdraws: random.random_ratio(1, 3),
        routing: pick(random, &[(2, Routing::Arp), (1, Routing::Bgp), (1, Routing::BgpGraceful)]),
        round_trip: random.random_range(1..=300),
        lan_delay: random.random_range(1..=5),
        has_small_tables: false,
        replaces_nodes: false,
        has_affinity: random.random(),
        has_udp_port: random.random(),
        is_planned: true,
    }
}

fn upgrade(random: &mut StdRng, node: HostId, from: Time) -> Vec<Span> {
    let stopped = from + EXIT_TIME;
    let restarted = stopped + random.random_range(SECOND..=MAX_ABSENCE);
    vec![(from, stopped, Event::SignalAgent(node)), (stopped, restarted, Event::StopAgent(node))]
}

fn drain(random: &mut StdRng, node: HostId, from: Time) -> Vec<Span> {
    let evicted = from + random.random_range(100..SECOND);
    let signalled = evicted + random.random_range(6 * SECOND..30 * SECOND);
    let stopped = signalled + EXIT_TIME;
    let dark = stopped + random.random_range(SECOND..5 * SECOND);
    let booted = dark + random.random_range(5 * SECOND..60 * SECOND);
    let uncordoned = booted + random.random_range(10 * SECOND..30 * SECOND);
    let replaced = uncordoned + random.random_range(SECOND..5 * SECOND);
    vec![
        (from, uncordoned, Event::Cordon(node)),
        (evicted, replaced, Event::Evict(node)),
        (signalled, stopped, Event::SignalAgent(node)),
        (stopped, dark, Event::StopAgent(node)),
        (dark, booted, Event::Reboot(node)),
    ]
}
