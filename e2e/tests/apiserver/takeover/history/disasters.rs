//! Loses or restores the cluster's contents, and brings back what is then missing, as a user would.

use rand::RngExt;
use rand::seq::IndexedRandom;

use super::History;
use crate::apiserver::takeover::addresses::apply_service;
use crate::apiserver::takeover::world::Filters;

/// An event between two operator pods.
#[derive(Clone, Copy, Debug)]
pub enum Disaster {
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

pub const DISASTERS: [Disaster; 8] = [
    Disaster::OnlyANewPod,
    Disaster::LostCheckpoint,
    Disaster::LostCa,
    Disaster::LostSecrets,
    Disaster::RestoredSecrets,
    Disaster::RestoredDatastore,
    Disaster::RestoredNamespace,
    Disaster::RebuiltCluster,
];

impl History {
    pub(super) fn replace_pod(&mut self, disaster: Disaster) {
        let enforced = self.world.applied.clone();
        let former_ca = self.world.ca();
        let signal = self.draw_signal();
        let restarts = [self.random.random_bool(0.5), self.random.random_bool(0.5)];
        let rebooted = Vec::from_iter((0..self.world.nodes.len()).filter(|_| self.random.random_bool(0.4)));
        println!(
            "{disaster:?} after {signal}; agents restart: {restarts:?}; nodes that reboot: {rebooted:?}"
        );

        self.world.stop_pod(signal);
        for &index in &rebooted {
            self.world.nodes[index].shut_down(signal);
        }
        for (node, _) in self.world.nodes.iter_mut().zip(restarts).filter(|(_, restarts)| *restarts) {
            node.stop_agent();
        }
        self.strike(disaster);
        self.world.start_pod();
        for &index in &rebooted {
            if self.world.ca() != former_ca {
                println!("the node boots under another CA");
                self.world.nodes[index].expect_lost_plan();
            }
            self.world.nodes[index].boot();
        }
        for node in self.world.nodes.iter_mut().filter(|node| node.agent.is_none()) {
            node.start_agent();
        }
        self.settle_losses(enforced);
    }

    pub(super) fn restore_under_operator(&mut self) {
        println!("etcd is restored while the operator runs");
        let enforced = self.world.applied.clone();
        let backup = self.backups.choose(&mut self.random).unwrap();
        self.world.restore_live_datastore(backup);
        self.settle_losses(enforced);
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

    /// `filters` are those from before the disaster.
    fn settle_losses(&mut self, mut filters: Filters) {
        filters.retain(|filter, _| !self.world.applied.contains_key(filter));
        let missing_services = self.services.missing(&self.world);
        if filters.is_empty() && missing_services.is_empty() {
            return;
        }
        for node in &self.world.nodes {
            self.world.wait_until_not_ready(node);
        }
        self.make_unrelated_change();

        for name in missing_services {
            println!("restore {name}");
            apply_service(&self.world, &name);
        }
        self.services.wait_for_addresses(&self.world);
        self.restore_filters(filters);
    }

    /// Applies each missing filter again. Sometimes the user gives the last one up instead, which is the only use of `recover`.
    fn restore_filters(&mut self, mut missing: Filters) {
        while let Some((filter, closes_second_port)) = missing.pop_first() {
            self.world.wait_until_filters_are_read();
            for node in &self.world.nodes {
                self.world.wait_until_not_ready(node);
            }
            if missing.is_empty() && self.random.random_bool(0.3) {
                println!("give up filter {filter}");
                self.world.give_up(filter);
                self.world.sluice("recover --yes").unwrap();
            } else {
                println!("restore filter {filter}");
                self.world.apply(filter, closes_second_port);
            }
        }
    }
}
