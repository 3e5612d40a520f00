//! Determines whether the leader knows every node that it may have to wait for.

use sluice_status::RECONNECT_MS;

/// The store knows them, or the API's statuses do. Where both are lost, a node that comes with a plan of another store shows that
/// there was a fleet, and the others of it may take as long as any node takes to come back.
#[derive(Debug)]
pub struct KnownNodes {
    /// Since when somebody is there for them, by the clock of the book.
    started: i64,
    /// By the store.
    stored: bool,
    /// By the API, once it was asked.
    listed: Option<bool>,
    foreign_node_seen: bool,
}

impl KnownNodes {
    /// `stored` if the store knows of any node.
    pub fn new(stored: bool, started: i64) -> KnownNodes {
        KnownNodes { started, stored, listed: None, foreign_node_seen: false }
    }

    pub fn is_stored(&self) -> bool {
        self.stored
    }

    /// The API was asked, and knows some or none.
    pub fn set_listed(&mut self, some: bool) {
        self.listed = Some(some);
    }

    /// A node came with a plan of another store. One that is ahead of the store does not count before it follows it: until then its
    /// status must say what to do, and nothing reads as ready on it.
    pub fn saw_foreign_node(&mut self) {
        self.foreign_node_seen = true;
    }

    pub fn is_listed(&self) -> bool {
        self.listed.is_some()
    }

    pub fn all_known(&self, now: i64) -> bool {
        self.listed
            .is_some_and(|some| some || self.stored || !self.foreign_node_seen || now >= self.deadline())
    }

    /// When all are known at the latest.
    pub fn deadline(&self) -> i64 {
        self.started + RECONNECT_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_is_not_known_is_waited_for_where_there_was_a_fleet() {
        // The store knows some, the API does, a node came with a plan; from when on all are known.
        let begun = 1_000;
        let cases = [
            (false, false, false, begun),
            (true, false, true, begun),
            (false, true, true, begun),
            (false, false, true, begun + RECONNECT_MS),
        ];
        for (stored, told, came, at) in cases {
            let mut former = KnownNodes::new(stored, begun);
            if came {
                former.saw_foreign_node();
            }
            assert!(!former.all_known(at), "the API may know of some");
            former.set_listed(told);
            assert!(former.all_known(at), "{former:?}");
            assert!(at == begun || !former.all_known(at - 1), "{former:?}");
        }
    }
}
