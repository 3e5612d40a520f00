//! Tracks the current session of each node among the agent streams of all replicas.

use std::collections::BTreeMap;

use sluice_proto::v1::Hello;

#[derive(Debug, Default)]
pub struct AgentSessions(BTreeMap<String, AgentSession>);

#[derive(Debug)]
struct AgentSession {
    at: SessionId,
    boot_id: String,
    /// The time at which the agent opened the stream, in nanoseconds since the node booted.
    dialled: u64,
}

/// Identifies a stream by its replica's relay (0 for this replica) and its number on that replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionId {
    pub replica: u64,
    pub session: u64,
}

impl AgentSessions {
    /// Records the stream and returns true if it is the node's newest. A replica that lost contact with an agent may report
    /// its stream after another replica has accepted a newer one.
    pub fn opened(&mut self, node: &str, at: SessionId, hello: &Hello) -> bool {
        // A replica's stream numbers take precedence over the agent's clock, which a restored VM snapshot sets back.
        let follows = |known: &AgentSession| known.at.replica == at.replica && known.at.session < at.session;
        let is_late = self.is_late(node, hello) && !self.0.get(node).is_some_and(follows);
        if !is_late {
            let stream = AgentSession { at, boot_id: hello.boot_id.clone(), dialled: hello.dialled };
            self.0.insert(node.to_owned(), stream);
        }
        !is_late
    }

    /// Whether the agent opened its current stream after it sent this `Hello`.
    pub fn is_late(&self, node: &str, hello: &Hello) -> bool {
        let has_dial_time = hello.dialled != 0;
        self.0.get(node).is_some_and(|known| {
            known.boot_id == hello.boot_id && has_dial_time && hello.dialled < known.dialled
        })
    }

    /// Returns the number of open sessions.
    pub fn count(&self) -> u32 {
        u32::try_from(self.0.len()).unwrap_or(u32::MAX)
    }

    pub fn is_current(&self, node: &str, at: SessionId) -> bool {
        self.0.get(node).is_some_and(|stream| stream.at == at)
    }

    /// Removes the session and returns true if it was the node's current one.
    pub fn closed(&mut self, node: &str, at: SessionId) -> bool {
        let was_current = self.is_current(node, at);
        if was_current {
            self.0.remove(node);
        }
        was_current
    }

    /// Removes the sessions of a relay, and returns their nodes.
    pub fn relay_ended(&mut self, replica: u64) -> Vec<String> {
        let ended = self.0.extract_if(.., |_, stream| stream.at.replica == replica);
        ended.map(|(node, _)| node).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hello(boot_id: &str, dialled: u64) -> Hello {
        Hello { boot_id: boot_id.to_owned(), dialled, ..Hello::default() }
    }

    fn at(replica: u64, session: u64) -> SessionId {
        SessionId { replica, session }
    }

    #[test]
    fn the_newest_stream_wins_whichever_replica_reports_first() {
        let mut streams = AgentSessions::default();
        assert!(streams.opened("a", at(1, 9), &hello("boot", 100)));
        assert!(streams.opened("a", at(2, 4), &hello("boot", 200)));
        assert!(
            !streams.opened("a", at(3, 9), &hello("boot", 100)),
            "the first replica, again over a new relay"
        );
        assert!(streams.is_current("a", at(2, 4)) && !streams.is_current("a", at(3, 9)));
        assert!(!streams.closed("a", at(3, 9)) && streams.closed("a", at(2, 4)));
        assert!(!streams.is_current("a", at(2, 4)));
    }

    #[test]
    fn a_stream_after_a_reboot_is_accepted_despite_an_earlier_dial_time() {
        let mut streams = AgentSessions::default();
        streams.opened("a", at(0, 1), &hello("before", 900));
        assert!(streams.opened("a", at(1, 1), &hello("after", 5)));
    }

    #[test]
    fn a_stream_from_a_restored_vm_snapshot_is_accepted() {
        let mut streams = AgentSessions::default();
        streams.opened("a", at(0, 1), &hello("boot", 900));
        assert!(streams.opened("a", at(0, 2), &hello("boot", 5)));
        assert!(!streams.closed("a", at(0, 1)) && streams.is_current("a", at(0, 2)));
    }

    #[test]
    fn a_closed_relay_removes_only_its_own_streams() {
        let mut streams = AgentSessions::default();
        for (node, replica) in [("a", 1), ("b", 2), ("c", 1)] {
            streams.opened(node, at(replica, 1), &hello("boot", 1));
        }
        assert_eq!(streams.relay_ended(1), ["a", "c"]);
        assert!(streams.is_current("b", at(2, 1)));
    }
}
