//! Reboots one node, moves its default route or breaks its disk, while the operator runs.

use rand::RngExt;

use super::History;

#[derive(Clone, Copy, Debug)]
pub enum NodeFault {
    Reboot,
    MovedRoute,
    FullDisk,
    ReadOnlyDisk,
    DamagedStore,
}

pub const NODE_FAULTS: [NodeFault; 5] = [
    NodeFault::Reboot,
    NodeFault::MovedRoute,
    NodeFault::FullDisk,
    NodeFault::ReadOnlyDisk,
    NodeFault::DamagedStore,
];

/// A filter that selects the default route.
const ON_DEFAULT_ROUTE: u16 = 1;

impl History {
    pub(super) fn strike_node(&mut self, fault: NodeFault) {
        let index = self.draw_node();
        println!("{fault:?} on {}", self.world.nodes[index].name);
        // The other filters need no memory of the uplink.
        if !self.world.applied.contains_key(&ON_DEFAULT_ROUTE) {
            self.world.apply(ON_DEFAULT_ROUTE, false);
            self.converge();
        }
        match fault {
            NodeFault::Reboot => self.reboot(index),
            NodeFault::MovedRoute => self.move_route(index),
            NodeFault::FullDisk => self.fill_disk(index),
            NodeFault::ReadOnlyDisk => self.boot_read_only(index),
            NodeFault::DamagedStore => self.damage_store(index),
        }
    }

    fn reboot(&mut self, index: usize) {
        self.shut_down(index);
        self.make_unrelated_change();
        self.world.nodes[index].boot();
    }

    fn move_route(&mut self, index: usize) {
        self.world.nodes[index].network.move_default_route();
        self.make_unrelated_change();
        self.world.nodes[index].restart_agent();
    }

    fn fill_disk(&mut self, index: usize) {
        self.world.nodes[index].disk.fill().unwrap();
        self.make_unrelated_change();
        self.converge();
        self.world.nodes[index].restart_agent();
        self.edit();
        if self.random.random_bool(0.5) {
            self.shut_down(index);
            self.world.nodes[index].expect_lost_plan();
            self.world.nodes[index].boot();
            self.converge();
        }
        self.world.nodes[index].disk.make_room().unwrap();
        self.store_plan(index);
    }

    fn boot_read_only(&mut self, index: usize) {
        self.shut_down(index);
        self.world.nodes[index].remount_disk("ro");
        self.world.nodes[index].boot();
        self.make_unrelated_change();
        self.converge();
        self.world.nodes[index].remount_disk("rw");
        self.store_plan(index);
    }

    fn damage_store(&mut self, index: usize) {
        self.shut_down(index);
        let node = &mut self.world.nodes[index];
        node.truncate_store();
        node.expect_lost_plan();
        node.boot();
    }

    fn shut_down(&mut self, index: usize) {
        let signal = self.draw_signal();
        println!("shut down with {signal}");
        self.world.nodes[index].shut_down(signal);
    }

    /// An agent writes to its repaired disk within seconds, and also when it stops. Only the second has a known end.
    fn store_plan(&mut self, index: usize) {
        self.world.nodes[index].restart_agent();
    }
}
