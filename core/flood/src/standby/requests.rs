//! Remembers a few of the requests that each UDP service has answered.

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::ops::Range;

use super::node::NodeSample;
use super::proposal::Proposal;
use crate::mine::{Packet, speaks_protocol};
use crate::tuning::TUNING;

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

    /// Returns the lengths of those requests, if few packets of the flood have them.
    pub fn rare_lengths(&self, proposal: &Proposal) -> Option<Range<u16>> {
        let (lengths, share) = self.lengths(proposal)?;
        (share <= TUNING.leak_share).then_some(lengths)
    }

    /// Whether the flood clearly is no crowd of the service's clients.
    pub fn differs(&self, proposal: &Proposal) -> bool {
        let usual: Vec<&Packet> = self.before(proposal).into_iter().map(|one| &one.packet).collect();
        // This bounds the chance that so many of a crowd's requests span the lengths of so small a share of it.
        let chance =
            |share: f64| usual.len() as f64 * share.max(TUNING.leak_share).powi(usual.len() as i32 - 1);
        self.lengths(proposal)
            .is_some_and(|(_, share)| share < 1.0 - TUNING.false_positive_share && chance(share) < 1e-3)
            || (usual.len() >= TUNING.min_samples / 2
                && speaks_protocol(&usual, &usual)
                && !speaks_protocol(&proposal.packets(), &usual))
    }

    /// Also returns the share of the flood that has these lengths.
    fn lengths(&self, proposal: &Proposal) -> Option<(Range<u16>, f64)> {
        let usual = self.before(proposal).into_iter().map(|one| one.packet.length);
        let lengths = usual.clone().min()?..usual.max()?.saturating_add(1);
        let within = proposal.samples.iter().filter(|one| lengths.contains(&one.packet.length)).count();
        Some((lengths, within as f64 / proposal.samples.len() as f64))
    }
}
