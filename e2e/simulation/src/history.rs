//! Draws a cluster and its events from a seed, and shrinks a history that fails.
//!
//! Every event undoes itself, so any subset of a history is a history.

use std::fmt;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use crate::network::{HostId, SECOND, Time};

/// The clients start at this time, and the events a little later.
pub(crate) const START: Time = 10 * SECOND;
/// No event begins or ends for this long before a pause, so that the short timers have expired.
const CALM: Time = 50 * SECOND;
/// The network's time during a pause.
pub(crate) const PAUSE_LENGTH: Time = 10 * SECOND;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backends {
    /// A Service with the policy Cluster.
    Cluster,
    /// A Service with the policy Local.
    Local,
    /// Static backends on the nodes.
    Static,
    /// Static backends on further hosts, which do not run Sluice.
    External,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Routing {
    Arp,
    /// BFD removes the route of a node whose agent exits.
    Bgp,
    /// Graceful restart keeps that route.
    BgpGraceful,
}

#[derive(Clone, Copy, Debug)]
pub struct Setup {
    pub nodes: usize,
    pub backends: Backends,
    pub routing: Routing,
    pub round_trip: Time,
    /// The longest time that a packet needs between two nodes.
    pub lan_delay: Time,
    /// Each node has records for only some of its connections.
    pub has_small_tables: bool,
    /// The CPU time of a scan of conntrack.
    pub scan_time: Time,
    /// The nodes below this number run the eBPF program of release 0.5.0.
    pub old_nodes: usize,
    /// A new node with an empty disk takes the place of one that reboots.
    pub replaces_nodes: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    Partition(HostId),
    /// Packets from the first host do not reach the second.
    CutLink(HostId, HostId),
    Reboot(HostId),
    StopAgent(HostId),
    CrashAgent(HostId),
    /// Stops kube-proxy, or makes a static backend's server refuse new connections.
    StopProxy(HostId),
    Cordon(HostId),
    /// Removes the host from the backends, or adds it.
    Scale(HostId),
    Reweight(HostId),
    /// Replaces the pods. A kube-proxy that has missed this loses new connections.
    Roll,
    StopOperator,
    LoseOperator(HostId),
    /// The router hashes the flows differently.
    Reroute,
    SynFlood,
    AckFlood,
    /// The LAN loses 1% of the packets.
    Loss,
    Pause {
        minutes: u64,
    },
}

#[derive(Clone, Copy, Debug)]
pub struct Step {
    /// The position in the full history, from 1.
    pub number: usize,
    pub from: Time,
    pub until: Time,
    pub event: Event,
}

#[derive(Clone, Debug)]
pub struct History {
    pub seed: u64,
    pub setup: Setup,
    pub steps: Vec<Step>,
    /// The clients close their connections at this time.
    pub end: Time,
}

impl Setup {
    fn random(random: &mut StdRng) -> Setup {
        let nodes =
            if random.random_ratio(1, 6) { random.random_range(9..=20) } else { random.random_range(2..=8) };
        Setup {
            nodes,
            backends: pick(
                random,
                &[
                    (4, Backends::Cluster),
                    (3, Backends::Local),
                    (2, Backends::Static),
                    (1, Backends::External),
                ],
            ),
            routing: pick(random, &[(2, Routing::Arp), (2, Routing::Bgp), (1, Routing::BgpGraceful)]),
            round_trip: random.random_range(1..=300),
            lan_delay: random.random_range(1..=5),
            has_small_tables: random.random_ratio(1, 10),
            scan_time: pick(random, &[(8, 1), (1, 300)]),
            old_nodes: if random.random_ratio(1, 10) { random.random_range(1..nodes) } else { 0 },
            replaces_nodes: random.random_ratio(1, 4),
        }
    }

    pub(crate) fn is_service(&self) -> bool {
        matches!(self.backends, Backends::Cluster | Backends::Local)
    }

    /// External backends follow the nodes.
    pub(crate) fn hosts(&self) -> usize {
        self.nodes + if self.backends == Backends::External { 4 } else { 0 }
    }
}

impl Event {
    fn random(random: &mut StdRng, setup: &Setup) -> Event {
        let (host, node) = (random.random_range(0..setup.hosts()), random.random_range(0..setup.nodes));
        let other = (host + random.random_range(1..setup.hosts())) % setup.hosts();
        let events = [
            (4, Event::Partition(host)),
            (1, Event::CutLink(host, other)),
            (2, Event::Reboot(host)),
            (2, Event::StopAgent(node)),
            (1, Event::CrashAgent(node)),
            (2, Event::StopProxy(host)),
            (
                3,
                if setup.backends == Backends::Cluster { Event::Cordon(node) } else { Event::Reweight(host) },
            ),
            (3, Event::Scale(host)),
            (setup.is_service().into(), Event::Roll),
            (2, Event::StopOperator),
            (1, Event::LoseOperator(node)),
            (2, Event::Reroute),
            (1, Event::SynFlood),
            (1, Event::AckFlood),
            (1, Event::Loss),
        ];
        pick(random, &events)
    }
}

fn pick<T: Copy>(random: &mut StdRng, choices: &[(u32, T)]) -> T {
    choices.choose_weighted(random, |(weight, _)| *weight).expect("a weight is positive").1
}

impl History {
    pub fn generate(seed: u64) -> History {
        let random = &mut StdRng::seed_from_u64(seed);
        let (setup, mut from) = (Setup::random(random), START + 5 * SECOND);
        let step = |number| {
            from += random.random_range(100..10 * SECOND);
            let longest = pick(random, &[(2, 5), (6, 30), (1, 70)]) * SECOND;
            Step {
                number,
                from,
                until: from + random.random_range(SECOND..longest),
                event: Event::random(random, &setup),
            }
        };
        let mut steps: Vec<Step> = (1..=15).map(step).collect();
        if random.random_ratio(1, 4) {
            insert_pause(&mut steps, random.random_range(START..from), random.random_range(5..=180));
        }
        History::of(seed, setup, steps)
    }

    pub fn of(seed: u64, setup: Setup, steps: Vec<Step>) -> History {
        let end = steps.iter().map(|step| step.until).fold(START, Time::max) + 15 * SECOND;
        History { seed, setup, steps, end }
    }

    /// Removes steps until the history no longer `fails` without any of the remaining ones.
    #[must_use]
    pub fn shrink(mut self, fails: impl Fn(&History) -> bool) -> History {
        loop {
            let length = self.steps.len();
            for position in (0..length).rev() {
                let mut shorter = self.clone();
                shorter.steps.remove(position);
                self = if fails(&shorter) { shorter } else { self };
            }
            if self.steps.len() == length {
                return self;
            }
        }
    }
}

/// The events that are running at that time last through the pause.
fn insert_pause(steps: &mut Vec<Step>, at: Time, minutes: u64) {
    for time in steps.iter_mut().flat_map(|step| [&mut step.from, &mut step.until]).filter(|time| **time > at)
    {
        *time += CALM + PAUSE_LENGTH + SECOND;
    }
    let from = at + CALM;
    steps.push(Step {
        number: steps.len() + 1,
        from,
        until: from + PAUSE_LENGTH,
        event: Event::Pause { minutes },
    });
    steps.sort_by_key(|step| step.from);
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "  {:?}", self.setup)?;
        for Step { from, until, event, .. } in &self.steps {
            writeln!(f, "  {from:>7} to {until:>7} ms: {event:?}")?;
        }
        let numbers: Vec<_> = self.steps.iter().map(|step| step.number.to_string()).collect();
        let only = if numbers.is_empty() { "0".to_owned() } else { numbers.join(",") };
        write!(f, "  make test-simulation SIMULATION='--seed {} --only {only} --trace'", self.seed)
    }
}
