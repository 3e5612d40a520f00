//! Decides when a node that is new to a cluster's Services may attract their traffic. No I/O.
//!
//! A backend accepts tunnel packets only from the nodes in its own plan. While its agent is stopped or has lost the operator, it drops
//! those of a newer node.

use std::time::{Duration, Instant};

/// If no backend has answered by then, the network does not pass the tunnel. An agent reconnects in half of this time.
const TUNNEL_WAIT: Duration = Duration::from_mins(1);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Membership {
    /// The agent has not looked at its stored plan yet.
    #[default]
    Starting,
    /// The node balances no Service.
    Outside,
    Joining {
        since: Instant,
    },
    Member,
}

/// The node's relation to the Services that it balances.
#[derive(Clone, Copy, Debug, Default)]
pub struct Contacts {
    pub has_slots: bool,
    /// The numbers of other backends in use that have, and have never, answered this node's pings.
    pub answered: usize,
    pub unanswered: usize,
}

impl Membership {
    /// `contacts` is `None` if the node balances no Service.
    pub fn next(self, contacts: Option<Contacts>, now: Instant) -> Membership {
        let Some(Contacts { has_slots, answered, unanswered }) = contacts else { return Membership::Outside };
        match self {
            // Only the first nodes of a new Service have slots before they have confirmed it.
            Membership::Outside if !has_slots && unanswered > 0 => Membership::Joining { since: now },
            Membership::Joining { since }
                if unanswered > 0 && (answered > 0 || now < since + TUNNEL_WAIT) =>
            {
                self
            }
            _ => Membership::Member,
        }
    }

    pub fn is_joining(self) -> bool {
        matches!(self, Membership::Joining { .. })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether the node is joining after each pair of `answered` and `unanswered`. They come 40 s apart.
    fn joining(mut state: Membership, has_slots: bool, counts: &[(usize, usize)]) -> Vec<bool> {
        let start = Instant::now();
        let step = |(number, &(answered, unanswered)): (u32, &(usize, usize))| {
            let now = start + Duration::from_secs(40) * number;
            state = state.next(Some(Contacts { has_slots, answered, unanswered }), now);
            state.is_joining()
        };
        (0..).zip(counts).map(step).collect()
    }

    #[test]
    fn a_new_node_waits_for_every_backend_once() {
        let counts = [(0, 2), (1, 1), (1, 1), (2, 0), (2, 1)];
        assert_eq!(joining(Membership::Outside, false, &counts), [true, true, true, false, false]);
    }

    #[test]
    fn a_network_without_tunnels_ends_the_wait() {
        assert_eq!(joining(Membership::Outside, false, &[(0, 2); 3]), [true, true, false]);
    }

    #[test]
    fn a_restarted_agent_and_the_first_nodes_do_not_wait() {
        assert_eq!(joining(Membership::Starting, false, &[(0, 2)]), [false]);
        assert_eq!(joining(Membership::Outside, true, &[(0, 2)]), [false]);
    }
}
