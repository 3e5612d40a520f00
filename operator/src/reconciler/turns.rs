//! Chooses the nodes that may reset their links. `docs/design/attaching.md` explains the protocol. No I/O.

use sluice_raft::{Blob, Bytes, State, Turns};
use sluice_status::NodeRegistry;

/// At most one in this many of the requesting nodes has a turn. Other nodes do not count, because they may do other work.
const NODES_PER_TURN: usize = 10;
/// The request id of a node that wants no turn.
const NO_REQUEST: u64 = 0;

pub struct TurnQueue {
    granted: Turns,
    /// The nodes that have ended their turn since the queue was last empty. Each allows one more turn at a time.
    returned: usize,
}

impl TurnQueue {
    pub fn new(granted: Turns) -> TurnQueue {
        TurnQueue { granted, returned: 0 }
    }

    pub fn holders(&self) -> impl Iterator<Item = &String> {
        self.granted.0.keys()
    }

    /// Returns the blob to commit, or `None` if no node has ever had a turn.
    pub fn entry(&self, committed: &State) -> Option<(String, Bytes)> {
        if self.granted.0.is_empty() && !committed.blobs.contains_key(Turns::KEY) {
            return None;
        }
        Some(self.granted.entry())
    }

    /// Returns true if the turns have changed. A node keeps its turn until it withdraws its request, or is removed.
    pub fn advance(&mut self, registry: &NodeRegistry) -> bool {
        let nodes = registry.nodes();
        let before = self.granted.clone();
        let holders = &mut self.granted.0;
        holders.retain(|name, id| {
            nodes.get(name).is_some_and(|node| !node.reported || node.turn_request == *id)
        });
        let remaining_in_fleet = before.0.keys().filter(|name| nodes.contains_key(*name)).count();
        let ended_turns = remaining_in_fleet - holders.len();
        self.returned += ended_turns;

        let requesting = nodes.iter().filter(|(_, node)| node.connected && node.turn_request != NO_REQUEST);
        let share_of_requests = requesting.clone().count() / NODES_PER_TURN;
        let limit = share_of_requests.clamp(1, 1 + self.returned);
        for (name, node) in requesting {
            if holders.len() < limit {
                holders.insert(name.clone(), node.turn_request);
            }
        }
        if holders.is_empty() {
            self.returned = 0;
        }
        self.granted != before
    }
}

#[cfg(test)]
mod tests {
    use sluice_index::Monotonic;
    use sluice_proto::v1::{Hello, ResourceVerdict, Verdicts};

    use super::*;

    fn report(registry: &mut NodeRegistry, node: &str, turn_request: u64) {
        registry.connected(node, &Hello::default(), Monotonic(0));
        let resources = vec![ResourceVerdict { turn_request, ..ResourceVerdict::default() }];
        registry.verdicts(node, &Verdicts { resources, ..Verdicts::default() }, Monotonic(0));
    }

    #[test]
    fn one_node_goes_first_and_then_up_to_a_tenth() {
        let (mut registry, mut queue, mut waves) =
            (NodeRegistry::default(), TurnQueue::new(Turns::default()), Vec::new());
        (0..100).for_each(|node| report(&mut registry, &node.to_string(), 7));
        while queue.advance(&registry) {
            waves.push(queue.granted.0.len());
            queue.granted.0.keys().for_each(|node| report(&mut registry, node, 0));
        }
        assert_eq!((&waves[..6], waves.iter().sum::<usize>()), (&[1, 2, 4, 8, 8, 7][..], 100));
    }

    #[test]
    fn a_new_leader_waits_for_a_silent_node_until_it_is_removed() {
        let (mut registry, mut queue) =
            (NodeRegistry::default(), TurnQueue::new(Turns([("a".into(), 7)].into())));
        registry.await_reconnect("a", None, Monotonic(0));
        report(&mut registry, "b", 8);
        assert!(!queue.advance(&registry));
        registry.forget("a");
        assert!(queue.advance(&registry));
        assert_eq!(queue.granted, Turns([("b".into(), 8)].into()));
    }
}
