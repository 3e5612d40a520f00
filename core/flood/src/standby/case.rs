//! The input of a defence's safety check.

use super::armed::Armed;
use super::excess::Excess;
use super::knowledge::Knowledge;
use super::node::Node;
use super::proposal::Proposal;

pub(super) struct Case<'a> {
    pub proposal: Proposal,
    pub excess: &'a Excess,
    pub known: &'a mut Knowledge,
    pub node: &'a dyn Node,
    /// The rules that are already armed or proposed.
    pub armed: &'a [Armed],
    pub now: i64,
}

impl Case<'_> {
    /// Whether the server ignores the flood by choice. A crowd at a stalled server must lose nothing once the server is back.
    pub fn is_server_running(&self) -> bool {
        self.excess.is_ignored_by_choice() || self.known.requests.differs(&self.proposal)
    }

    pub fn rule(&self) -> Armed {
        Armed::new(&self.proposal, self.now)
    }
}
