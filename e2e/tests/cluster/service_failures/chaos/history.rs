//! Generates a history from a seed, and shortens one that fails.
//!
//! Every event undoes itself or leaves a valid state, so any subset of a history is a history.

use std::fmt;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::cluster::NODES;

pub const SHORT_SEED: u64 = 2;
pub const SHORT_LENGTH: usize = 3;

pub type Node = &'static str;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Network {
    Arp,
    Bgp,
}

/// An object that an event changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Object {
    /// A filter with a rollout.
    StagedFilter,
    /// A filter that uses the set.
    Filter,
    Set,
    Protection,
    Balancer,
    Service,
    Pool,
    Peer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// Creates the Service with this name, or deletes it if it exists.
    ToggleService(&'static str),
    Edit(Object),
    Mistype(Object),
    Rename(Object),
    /// Creates a newer object that wants what the existing one has.
    Conflict(Object),
    /// Deletes most objects at once, in this order or the reverse, and restores them.
    Prune {
        is_reversed: bool,
    },
    /// Opens a blocked port with a Pass filter, and deletes that filter.
    Visit,
    /// Applies a filter, its set and the set's ConfigMap in one commit.
    Commit,
    Scale(u8),
    Roll,
    Cordon(Node),
    /// Drains the node and reboots it.
    Maintain(Node),
    Reboot(Node),
    /// Replaces the node with a new one whose Service proxy starts late.
    Join(Node),
    Partition(Node),
    BreakPodNetwork(Node),
    StopAgent(Node),
    StopProxy(Node),
    StopOperator,
    StopApiServer,
    Upgrade,
    Flood,
}

#[derive(Clone, Debug)]
pub struct Step {
    /// The position in the full history, from 1.
    pub number: usize,
    /// The time after the start of the previous step.
    pub pause: Duration,
    pub event: Event,
    /// The time until the event is undone.
    pub lasts: Duration,
}

/// The properties of the cluster that the seed does not choose.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    pub nodes: &'static [Node],
    /// The client's added round-trip time.
    pub delay: Duration,
    pub has_cilium: bool,
}

impl Setup {
    pub const SMALL: Setup = Setup { nodes: &NODES, delay: Duration::ZERO, has_cilium: false };
}

#[derive(Clone, Debug)]
pub struct History {
    pub seed: u64,
    length: usize,
    pub network: Network,
    pub setup: Setup,
    pub steps: Vec<Step>,
}

impl Event {
    fn random(random: &mut StdRng, nodes: &[Node]) -> Event {
        use Object::*;
        let node = *nodes.choose(random).unwrap();
        let mut any = |objects: &[Object]| *objects.choose(random).unwrap();
        let of_objects = [
            (3, Event::Edit(any(&[Filter, Set, Protection, Service, Service, Pool, Peer]))),
            (3, Event::Mistype(any(&[Filter, Filter, Set, Protection, Balancer, Service, Pool, Peer]))),
            (
                3,
                Event::Rename(any(&[
                    StagedFilter,
                    StagedFilter,
                    Filter,
                    Set,
                    Protection,
                    Balancer,
                    Pool,
                    Peer,
                ])),
            ),
            (2, Event::Conflict(any(&[Filter, Balancer, Service, Pool, Peer, Peer]))),
        ];
        let others = [
            (3, Event::ToggleService(["app", "zoo"].choose(random).unwrap())),
            (1, Event::Prune { is_reversed: random.random() }),
            (1, Event::Visit),
            (1, Event::Commit),
            (2, Event::Scale(random.random_range(1..=4))),
            (2, Event::Roll),
            (1, Event::Cordon(node)),
            (1, Event::Maintain(node)),
            (1, Event::Reboot(node)),
            (1, Event::Join(node)),
            (2, Event::Partition(node)),
            (1, Event::BreakPodNetwork(node)),
            (2, Event::StopAgent(node)),
            (1, Event::StopProxy(node)),
            (1, Event::StopOperator),
            (1, Event::StopApiServer),
            (1, Event::Flood),
        ];
        [&of_objects[..], &others].concat().choose_weighted(random, |(weight, _)| *weight).unwrap().1
    }

    pub fn may_overlap_upgrade(self) -> bool {
        matches!(self, Event::Edit(_) | Event::Scale(_) | Event::Roll | Event::Visit | Event::Flood)
    }
}

impl History {
    /// An odd seed uses BGP. A seed that ends in 0 or 5 begins with an upgrade, except on Cilium, for which the Makefile does not
    /// build the previous release.
    pub fn generate(seed: u64, length: usize, setup: Setup) -> History {
        let mut random = StdRng::seed_from_u64(seed);
        let upgrades = seed.is_multiple_of(5) && !setup.has_cilium;
        let step = |number| Step {
            number,
            pause: Duration::from_millis(random.random_range(500..8_000)),
            event: if number == 1 && upgrades {
                Event::Upgrade
            } else {
                Event::random(&mut random, setup.nodes)
            },
            lasts: Duration::from_secs(random.random_range(3..=30)),
        };
        let network = if seed.is_multiple_of(2) { Network::Arp } else { Network::Bgp };
        History { seed, length, network, setup, steps: (1..=length).map(step).collect() }
    }

    pub fn upgrades(&self) -> bool {
        self.steps.iter().any(|step| step.event == Event::Upgrade)
    }

    pub fn command(&self) -> String {
        let numbers: Vec<_> = self.steps.iter().map(|step| step.number.to_string()).collect();
        let only = (numbers.len() < self.length).then(|| format!(" ONLY={}", numbers.join(",")));
        let (nodes, delay) = (self.setup.nodes.len(), self.setup.delay.as_millis());
        let cni = if self.setup.has_cilium { " CNI=cilium" } else { "" };
        format!(
            "make test-chaos SEEDS={} EVENTS={} NODES={nodes} DELAY={delay}{cni}{}",
            self.seed,
            self.length,
            only.unwrap_or_default()
        )
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "event {}: {:?}, {} s", self.number, self.event, self.lasts.as_secs())
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.steps.iter().try_for_each(|step| writeln!(f, "  {step}"))
    }
}

/// Removes ever smaller groups of steps, the last ones first, as long as the history `fails`. Calls `fails` at most `runs` times.
pub fn shorten(mut history: History, mut runs: usize, mut fails: impl FnMut(&History) -> bool) -> History {
    let mut size = history.steps.len().div_ceil(2);
    while size > 0 {
        let mut end = history.steps.len();
        while end > 0 && runs > 0 {
            let (start, mut shorter) = (end.saturating_sub(size), history.clone());
            shorter.steps.drain(start..end);
            if !shorter.steps.is_empty() {
                runs -= 1;
                history = if fails(&shorter) { shorter } else { history };
            }
            end = start;
        }
        size /= 2;
    }
    history
}

#[test]
fn shortening_keeps_only_the_steps_that_the_fault_needs() {
    let has = |history: &History, number| history.steps.iter().any(|step| step.number == number);
    let shortest =
        shorten(History::generate(1, 15, Setup::SMALL), 40, |history| has(history, 4) && has(history, 11));
    assert_eq!(shortest.command(), "make test-chaos SEEDS=1 EVENTS=15 NODES=3 DELAY=0 ONLY=4,11");
}
