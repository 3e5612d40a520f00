//! A rule that an excess calls for, with its evidence.

use super::node::NodeSample;
use super::rule::Rule;
use crate::detect::Rate;
use crate::mine::Packet;

#[derive(Clone)]
pub(super) struct Proposal {
    pub rule: Rule,
    /// Each has the node's reaction.
    pub samples: Vec<NodeSample>,
    /// When the flood began.
    pub began: i64,
    pub rate: Rate,
}

impl Proposal {
    pub fn packets(&self) -> Vec<&Packet> {
        self.samples.iter().map(|sample| &sample.packet).collect()
    }
}
