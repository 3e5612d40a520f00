//! Runs a random history of edits, backups, disasters in the cluster and faults on the nodes.
//!
//! It judges only packets, Ready conditions and the addresses of Services:
//!
//! * A closed port never answers. If a boot cannot load the node's plan, the port may answer, but not while the node is Ready.
//! * Each Service keeps its first address.
//! * No change waits for an unrelated one.

mod disasters;
mod node_faults;

use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use super::addresses::Services;
use super::backup::Backup;
use super::world::{FILTERS, World, main_port};
use disasters::{DISASTERS, Disaster};
use node_faults::{NODE_FAULTS, NodeFault};

/// No random edit draws this filter. It exists only during an event, to show that a change does not wait for the event's end.
const UNRELATED: u16 = FILTERS - 1;
/// Two deletions within this time could trip the deletion guard.
const DELETION_GAP: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
enum Event {
    NewPod(Disaster),
    /// etcd is restored while the operator runs.
    LiveRestore,
    OnNode(NodeFault),
}

pub struct History {
    pub world: World,
    random: StdRng,
    backups: Vec<Backup>,
    services: Services,
}

impl History {
    pub fn new(world: World, seed: u64) -> History {
        let mut services = Services::default();
        services.add(&world);
        History { world, random: StdRng::seed_from_u64(seed), backups: Vec::new(), services }
    }

    /// Goes through every kind of event once, in a random order.
    pub fn run_round(&mut self) {
        let mut events = vec![Event::LiveRestore];
        events.extend(DISASTERS.map(Event::NewPod));
        events.extend(NODE_FAULTS.map(Event::OnNode));
        events.shuffle(&mut self.random);
        for event in events {
            self.edit();
            if self.backups.is_empty() || self.random.random_bool(0.3) {
                println!("backup of {:?}", self.world.applied);
                self.backups.push(self.world.back_up());
                self.services.add(&self.world);
                self.edit();
            }
            self.edit();
            self.survive(event);
        }
    }

    fn survive(&mut self, event: Event) {
        let begun = Instant::now();
        match event {
            Event::NewPod(disaster) => self.replace_pod(disaster),
            Event::LiveRestore => self.restore_under_operator(),
            Event::OnNode(fault) => self.strike_node(fault),
        }
        self.converge();
        println!("{event:?} is over after {:.1?}", begun.elapsed());
        if self.world.applied.contains_key(&UNRELATED) {
            self.delete(UNRELATED);
            self.converge();
        }
    }

    fn edit(&mut self) {
        let filter = self.random.random_range(0..UNRELATED);
        let closes_second_port = self.world.applied.get(&filter).copied();
        if closes_second_port.is_some() && self.random.random_bool(0.5) {
            self.delete(filter);
        } else {
            println!("apply filter {filter}");
            self.world.apply(filter, closes_second_port == Some(false));
        }
        self.converge();
    }

    fn delete(&mut self, filter: u16) {
        println!("delete filter {filter}");
        self.world.give_up(filter);
        self.world.kubectl(&format!("delete xdpfilter filter-{filter}"));
        self.world.applied.remove(&filter);
        std::thread::sleep(DELETION_GAP);
    }

    /// Creates a filter, and waits until every running node enforces it.
    fn make_unrelated_change(&mut self) {
        println!("apply the unrelated filter");
        self.world.apply(UNRELATED, false);
        for node in self.world.nodes.iter().filter(|node| node.agent.is_some()) {
            self.world.wait(&format!("{} takes an unrelated change", node.name), || {
                node.seen().closed.contains(&main_port(UNRELATED))
            });
        }
    }

    fn converge(&self) {
        self.world.converge();
        self.world.wait_until_ready();
        self.services.wait_for_addresses(&self.world);
    }

    fn draw_node(&mut self) -> usize {
        self.random.random_range(0..self.world.nodes.len())
    }

    fn draw_signal(&mut self) -> Signal {
        *[Signal::SIGTERM, Signal::SIGKILL].choose(&mut self.random).unwrap()
    }
}
