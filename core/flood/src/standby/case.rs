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
    pub fn rule(&self) -> Armed {
        Armed::new(&self.proposal, self.now)
    }
}
