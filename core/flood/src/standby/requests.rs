//! Remembers a few of the requests that each UDP service has answered.

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;

use super::armed::Proposal;
use super::node::NodeSample;

const MAX_SERVICES: usize = 256;

/// The samples of each address and port, with their arrival. They span at least eight seconds.
#[derive(Default)]
pub(super) struct Requests(HashMap<(IpAddr, u16), VecDeque<(NodeSample, i64)>>);

impl Requests {
    pub fn add(&mut self, sample: &NodeSample, port: u16, arrived: i64) {
        let kept = self.0.entry((sample.packet.destination(), port)).or_default();
        if kept.back().is_none_or(|(_, at)| arrived - at >= 250) {
            kept.push_back((sample.clone(), arrived));
            kept.drain(..kept.len().saturating_sub(32));
        }
        if self.0.len() > MAX_SERVICES {
            let least_used = self.0.iter().min_by_key(|(_, kept)| kept.back().map(|(_, at)| *at));
            least_used.map(|(key, _)| *key).and_then(|key| self.0.remove(&key));
        }
    }

    /// Returns the requests to the proposal's service from before its flood.
    pub fn before(&self, Proposal { rule, began, .. }: &Proposal) -> Vec<&NodeSample> {
        let kept = rule.traffic.port().and_then(|port| self.0.get(&(rule.target.addr(), port)));
        kept.into_iter().flatten().filter(|(_, at)| at + 100 < *began).map(|(sample, _)| sample).collect()
    }
}
