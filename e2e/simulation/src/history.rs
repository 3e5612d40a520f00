//! Draws a cluster and its events from a seed, and shrinks a history that fails.
//!
//! Steps with different numbers do not depend on each other, so any subset of the numbers is a history.

mod planned;

use std::fmt;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::network::{HostId, SECOND, Time};

const STEPS: usize = 12;
/// The clients start at this time, and the events a little later.
pub(crate) const START: Time = 10 * SECOND;
/// No event begins or ends for this long before a pause, so that the short timers have expired.
const CALM: Time = 50 * SECOND;
/// The network's time during a pause.
pub(crate) const PAUSE_LENGTH: Time = 10 * SECOND;
/// The end of a step that lasts for good.
pub const NEVER: Time = Time::MAX / 2;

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
    /// One bit for each host that starts with a pod, or as a static backend.
    pub pods: u32,
    /// The pool withdraws a Service without endpoints.
    pub withdraws: bool,
    pub routing: Routing,
    pub round_trip: Time,
    /// The longest time that a packet needs between two nodes.
    pub lan_delay: Time,
    /// Each node has records for only some of its connections.
    pub has_small_tables: bool,
    /// A new node with an empty disk takes the place of one that reboots. It needs the operator, which therefore never stops.
    pub replaces_nodes: bool,
    pub has_affinity: bool,
    pub has_udp_port: bool,
    /// All events are planned work, which must cost nothing.
    pub is_planned: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    Partition(HostId),
    /// Packets from the first host do not reach the second.
    CutLink(HostId, HostId),
    Reboot(HostId),
    /// Stops all hosts and the operator.
    PowerCut,
    StopAgent(HostId),
    CrashAgent(HostId),
    /// The agent has been told to stop, and hands its VIPs over if it should.
    SignalAgent(HostId),
    /// Stops kube-proxy, or makes a static backend's server refuse new connections.
    StopProxy(HostId),
    /// kube-proxy's watch backs off after a partition.
    StaleProxy(HostId),
    Cordon(HostId),
    /// Removes the host's pod or static backend, or adds one.
    Scale(HostId),
    /// Removes the host's pod, which serves while it terminates. A new one replaces it afterwards.
    Evict(HostId),
    /// Leaves a single pod, on this node.
    MoveTo(HostId),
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
    /// The position in the full history, from 1. The steps of one drain share it.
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
        let larger = [random.random_range(4..=8), random.random_range(9..=20)];
        let nodes = pick(random, &[(3, 1), (9, 2), (9, 3), (8, larger[0]), (1, larger[1])]);
        let backends = pick(
            random,
            &[(5, Backends::Cluster), (4, Backends::Local), (1, Backends::Static), (1, Backends::External)],
        );
        let several = random.random_range(1..1 << nodes);
        let pods = match backends {
            Backends::External => 0b1011 << nodes,
            Backends::Cluster | Backends::Local if random.random() => 1 << random.random_range(0..nodes),
            _ => several,
        };
        let setup = Setup {
            nodes,
            backends,
            pods,
            withdraws: random.random_ratio(1, 3),
            routing: pick(random, &[(2, Routing::Arp), (2, Routing::Bgp), (1, Routing::BgpGraceful)]),
            round_trip: random.random_range(1..=300),
            lan_delay: random.random_range(1..=5),
            has_small_tables: random.random_ratio(1, 10),
            replaces_nodes: false,
            has_affinity: false,
            has_udp_port: true,
            is_planned: false,
        };
        // The published seeds draw one more number here.
        pick(random, &[(8, ()), (1, ())]);
        Setup { replaces_nodes: random.random_ratio(1, 8), ..setup }
    }

    pub fn is_service(&self) -> bool {
        matches!(self.backends, Backends::Cluster | Backends::Local)
    }

    /// Whether the two rules are promised for this cluster.
    pub fn has_contract(&self) -> bool {
        self.is_service() && !self.has_small_tables
    }

    /// External backends follow the nodes.
    pub(crate) fn hosts(&self) -> usize {
        self.nodes + if self.backends == Backends::External { 4 } else { 0 }
    }
}

impl Event {
    fn random(random: &mut StdRng, setup: &Setup) -> Event {
        let (host, node) = (random.random_range(0..setup.hosts()), random.random_range(0..setup.nodes));
        let other = (host + random.random_range(1..setup.hosts().max(2))) % setup.hosts();
        let (service, operator) = (u32::from(setup.is_service()), u32::from(!setup.replaces_nodes));
        let events = [
            (4, Event::Partition(host)),
            ((host != other).into(), Event::CutLink(host, other)),
            (2, Event::Reboot(host)),
            (2, Event::StopAgent(node)),
            (1, Event::CrashAgent(node)),
            (2, Event::StopProxy(host)),
            (
                3,
                if setup.backends == Backends::Cluster { Event::Cordon(node) } else { Event::Reweight(host) },
            ),
            (3, Event::Scale(host)),
            (2 * service, Event::MoveTo(node)),
            (service, Event::Roll),
            (operator, Event::PowerCut),
            (2 * operator, Event::StopOperator),
            (operator, Event::LoseOperator(node)),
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
        let mut steps: Vec<Step> = Vec::new();
        let mut add = |from, until, event| steps.push(Step { number: steps.len() + 1, from, until, event });
        let last_operator_step =
            (!setup.replaces_nodes && random.random_ratio(1, 3)).then(|| random.random_range(0..STEPS));
        for step in 0..STEPS {
            // A long gap lets the first rule apply.
            from += random.random_range(100..10 * SECOND) + pick(random, &[(3, 0), (1, 25 * SECOND)]);
            let (event, longest) =
                (Event::random(random, &setup), pick(random, &[(2, 5), (6, 30), (1, 70)]) * SECOND);
            let length = random.random_range(SECOND..longest);
            let lasts = matches!(event, Event::Reboot(_) | Event::Scale(_) | Event::MoveTo(_))
                && random.random_ratio(1, 4);
            add(from, if lasts { NEVER } else { from + length }, event);
            if let Event::Partition(host) = event {
                add(
                    from + length,
                    from + length + random.random_range(1..=length.min(30 * SECOND)),
                    Event::StaleProxy(host),
                );
            }
            if last_operator_step == Some(step) {
                add(from + random.random_range(0..length), NEVER, Event::StopOperator);
            }
        }
        if random.random_ratio(1, 4) {
            insert_pause(&mut steps, random.random_range(START..from), random.random_range(5..=180));
        }
        History::of(seed, setup, steps)
    }

    pub fn of(seed: u64, setup: Setup, steps: Vec<Step>) -> History {
        let end = steps
            .iter()
            .flat_map(|step| [step.from, step.until])
            .filter(|at| *at < NEVER)
            .fold(START, Time::max)
            + 25 * SECOND;
        History { seed, setup, steps, end }
    }

    fn numbers(&self) -> Vec<usize> {
        let mut numbers = Vec::from_iter(self.steps.iter().map(|step| step.number));
        numbers.dedup();
        numbers
    }

    /// Removes steps until the history no longer `fails` without any of the remaining ones.
    #[must_use]
    pub fn shrink(mut self, fails: impl Fn(&History) -> bool) -> History {
        loop {
            let length = self.steps.len();
            for number in self.numbers().into_iter().rev() {
                let mut shorter = self.clone();
                shorter.steps.retain(|step| step.number != number);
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
    for time in steps
        .iter_mut()
        .flat_map(|step| [&mut step.from, &mut step.until])
        .filter(|time| **time > at && **time < NEVER)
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
            let until = if *until == NEVER { "the end".to_owned() } else { until.to_string() };
            writeln!(f, "  {from:>7} to {until:>7} ms: {event:?}")?;
        }
        let numbers: Vec<_> = self.numbers().iter().map(ToString::to_string).collect();
        let only = if numbers.is_empty() { "0".to_owned() } else { numbers.join(",") };
        let kind = if self.setup.is_planned { "--planned " } else { "" };
        write!(f, "  make test-simulation SIMULATION='{kind}--seed {} --only {only} --trace'", self.seed)
    }
}
