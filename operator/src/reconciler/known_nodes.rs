//! Determines whether the leader knows every node that it may have to wait for.

use sluice_index::Monotonic;
use sluice_status::RECONNECT_MS;

/// The nodes are known from the store or from the existing statuses. If both are lost, a node with a plan from another store
/// shows that there was a fleet. The leader then gives the other nodes the usual time to reconnect.
#[derive(Debug)]
pub struct KnownNodes {
    /// The time at which this leader started, in monotonic milliseconds.
    started: Monotonic,
    /// Whether the store has any node.
    stored: bool,
    /// Whether any node has a status. `None` until the statuses are listed.
    listed: Option<bool>,
    foreign_node_seen: bool,
}

impl KnownNodes {
    /// `stored` is true if the store has any node.
    pub fn new(stored: bool, started: Monotonic) -> KnownNodes {
        KnownNodes { started, stored, listed: None, foreign_node_seen: false }
    }

    pub fn is_stored(&self) -> bool {
        self.stored
    }

    /// Records whether the listed statuses include any node.
    pub fn set_listed(&mut self, has_nodes: bool) {
        self.listed = Some(has_nodes);
    }

    /// Records that a node connected with a plan from another store. A node that is ahead does not count until it follows
    /// this store: its status must show the fix without delay, and no policy is Ready on it anyway.
    pub fn saw_foreign_node(&mut self) {
        self.foreign_node_seen = true;
    }

    pub fn is_listed(&self) -> bool {
        self.listed.is_some()
    }

    /// Whether the leader knows every node, or has waited long enough for the unknown ones.
    pub fn all_known(&self, now: Monotonic) -> bool {
        let Some(has_listed_nodes) = self.listed else { return false };
        has_listed_nodes || self.stored || !self.foreign_node_seen || now >= self.deadline()
    }

    /// Returns the time at which the leader stops waiting for unknown nodes.
    pub fn deadline(&self) -> Monotonic {
        self.started + RECONNECT_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leader_waits_for_unknown_nodes_only_if_a_fleet_existed() {
        // Columns: the store has nodes, the statuses have nodes, a foreign node connected, the time when all nodes are known.
        let begun = 1_000;
        let cases = [
            (false, false, false, begun),
            (true, false, true, begun),
            (false, true, true, begun),
            (false, false, true, begun + RECONNECT_MS),
        ];
        for (stored, told, came, at) in cases {
            let mut former = KnownNodes::new(stored, Monotonic(begun));
            if came {
                former.saw_foreign_node();
            }
            assert!(!former.all_known(Monotonic(at)), "the statuses are not listed yet");
            former.set_listed(told);
            assert!(former.all_known(Monotonic(at)), "{former:?}");
            assert!(at == begun || !former.all_known(Monotonic(at - 1)), "{former:?}");
        }
    }
}
