//! Runs a random history of edits, backups and disasters.

use nix::sys::signal::Signal;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use super::backup::Backup;
use super::world::{FILTERS, Filters, World};

/// An event between two operator pods.
#[derive(Clone, Copy, Debug)]
enum Disaster {
    OnlyANewPod,
    LostCheckpoint,
    LostCa,
    LostSecrets,
    RestoredSecrets,
    RestoredDatastore,
    /// A new cluster gets the Secrets of a backup before its policies.
    RestoredNamespace,
    RebuiltCluster,
}

const DISASTERS: [Disaster; 8] = [
    Disaster::OnlyANewPod,
    Disaster::LostCheckpoint,
    Disaster::LostCa,
    Disaster::LostSecrets,
    Disaster::RestoredSecrets,
    Disaster::RestoredDatastore,
    Disaster::RestoredNamespace,
    Disaster::RebuiltCluster,
];

pub struct History {
    pub world: World,
    random: StdRng,
    backups: Vec<Backup>,
}

impl History {
    pub fn new(world: World, seed: u64) -> History {
        History { world, random: StdRng::seed_from_u64(seed), backups: Vec::new() }
    }

    /// Goes through every kind of disaster once, in a random order.
    pub fn run_round(&mut self) {
        let mut disasters = DISASTERS;
        disasters.shuffle(&mut self.random);
        for disaster in disasters {
            self.edit();
            if self.backups.is_empty() || self.random.random_bool(0.3) {
                println!("backup of {:?}", self.world.applied);
                self.backups.push(self.world.back_up());
                self.edit();
            }
            self.edit();
            self.survive(disaster);
        }
    }

    fn edit(&mut self) {
        let filter = self.random.random_range(0..FILTERS);
        let closes_second_port = self.world.applied.get(&filter).copied();
        if closes_second_port.is_some() && self.random.random_bool(0.5) {
            println!("delete filter {filter}");
            self.world.give_up(filter);
            self.world.kubectl(&format!("delete xdpfilter filter-{filter}"));
            self.world.applied.remove(&filter);
            // Two deletions within two seconds could trip the deletion guard.
            std::thread::sleep(std::time::Duration::from_secs(2));
        } else {
            println!("apply filter {filter}");
            self.world.apply(filter, closes_second_port == Some(false));
        }
        self.world.converge();
    }

    fn survive(&mut self, disaster: Disaster) {
        let enforced = self.world.applied.clone();
        let signal = *[Signal::SIGTERM, Signal::SIGKILL].choose(&mut self.random).unwrap();
        let restarts = [self.random.random_bool(0.5), self.random.random_bool(0.5)];
        println!("{disaster:?} after {signal}; agents restart: {restarts:?}");
        self.world.stop_pod(signal);
        for (node, _) in self.world.nodes.iter_mut().zip(restarts).filter(|(_, restarts)| *restarts) {
            node.stop_agent();
        }
        self.strike(disaster);
        self.world.start_pod();
        for node in self.world.nodes.iter_mut().filter(|node| node.agent.is_none()) {
            node.start_agent();
        }
        self.settle_losses(enforced);
        self.world.converge();
    }

    fn strike(&mut self, disaster: Disaster) {
        let world = &mut self.world;
        let backup = self.backups.choose(&mut self.random).unwrap();
        match disaster {
            Disaster::OnlyANewPod => {}
            Disaster::LostCheckpoint => _ = world.kubectl("delete secrets --selector=sluice.dev/checkpoint"),
            Disaster::LostCa => _ = world.kubectl("delete secret sluice-ca"),
            Disaster::LostSecrets => _ = world.kubectl("delete secrets --all"),
            Disaster::RestoredSecrets => world.restore_secrets(backup),
            Disaster::RestoredDatastore => world.restore_datastore(backup),
            Disaster::RestoredNamespace => {
                world.lose_all_objects();
                world.restore_secrets(backup);
            }
            Disaster::RebuiltCluster => world.lose_all_objects(),
        }
    }

    /// Applies each missing filter again. Sometimes the user gives the last one up instead, which is the only use of `recover`.
    fn settle_losses(&mut self, mut missing: Filters) {
        missing.retain(|filter, _| !self.world.applied.contains_key(filter));
        while let Some((filter, closes_second_port)) = missing.pop_first() {
            self.world.wait_for_loss(&format!("XdpFilter/filter-{filter}"));
            if missing.is_empty() && self.random.random_bool(0.3) {
                println!("give up filter {filter}");
                self.world.give_up(filter);
                let printed = self.world.sluice("recover --yes").unwrap();
                assert!(
                    printed.contains(&format!("removes XdpFilter/filter-{filter} from 2 of 2")),
                    "{printed}"
                );
            } else {
                println!("restore filter {filter}");
                self.world.apply(filter, closes_second_port);
            }
        }
    }
}
