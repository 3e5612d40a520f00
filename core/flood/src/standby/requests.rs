//! Remembers a few of the requests that each UDP service has answered.

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::ops::Range;

use super::node::NodeSample;
use super::proposal::Proposal;
use crate::mine::{Packet, speaks_protocol};
use crate::tuning::TUNING;

const MAX_SERVICES: usize = 256;
/// A service keeps this many requests, with at least [`MIN_SPACING_MS`] between them. They then span about eight seconds or more.
const KEPT_REQUESTS: usize = 32;
const MIN_SPACING_MS: i64 = 250;
/// A request counts as usual if it arrived more than this long before the flood.
const FLOOD_MARGIN_MS: i64 = 100;
/// The lengths tell a flood from a crowd if a crowd would show them with less than this probability.
const MAX_CHANCE: f64 = 1e-3;

/// By address and port.
#[derive(Default)]
pub(super) struct Requests(HashMap<(IpAddr, u16), VecDeque<Request>>);

struct Request {
    sample: NodeSample,
    arrived: i64,
}

impl Requests {
    pub fn add(&mut self, sample: &NodeSample, port: u16, arrived: i64) {
        let requests = self.0.entry((sample.packet.destination(), port)).or_default();
        if requests.back().is_none_or(|last| arrived - last.arrived >= MIN_SPACING_MS) {
            requests.push_back(Request { sample: sample.clone(), arrived });
            requests.drain(..requests.len().saturating_sub(KEPT_REQUESTS));
        }
        if self.0.len() > MAX_SERVICES {
            self.forget_least_recent_service();
        }
    }

    fn forget_least_recent_service(&mut self) {
        let least_recent = self.0.iter().min_by_key(|(_, requests)| requests.back().map(|last| last.arrived));
        if let Some((&service, _)) = least_recent {
            self.0.remove(&service);
        }
    }

    /// Returns the requests to the proposal's service from before its flood.
    fn usual_requests(&self, proposal: &Proposal) -> Vec<&Packet> {
        let Some(port) = proposal.rule.traffic.port() else { return Vec::new() };
        let Some(requests) = self.0.get(&(proposal.rule.target.addr(), port)) else { return Vec::new() };
        let before_flood =
            requests.iter().filter(|request| request.arrived + FLOOD_MARGIN_MS < proposal.began);
        before_flood.map(|request| &request.sample.packet).collect()
    }

    /// Returns the lengths of the usual requests, if few packets of the flood have them.
    pub fn rare_lengths(&self, proposal: &Proposal) -> Option<Range<u16>> {
        let (lengths, share) = lengths_of(&self.usual_requests(proposal), proposal)?;
        (share <= TUNING.leak_share).then_some(lengths)
    }

    /// Whether the flood clearly is no crowd of the service's clients.
    pub fn differs(&self, proposal: &Proposal) -> bool {
        let usual = self.usual_requests(proposal);
        differs_in_length(&usual, proposal) || differs_in_protocol(&usual, proposal)
    }
}

fn differs_in_length(usual: &[&Packet], proposal: &Proposal) -> bool {
    let Some((_, share)) = lengths_of(usual, proposal) else { return false };
    // If the flood were a crowd, the usual requests would be a random sample of it. This bounds the chance that the range of their
    // lengths then covers so small a share of the flood.
    let chance = usual.len() as f64 * share.max(TUNING.leak_share).powi(usual.len() as i32 - 1);
    share < 1.0 - TUNING.false_positive_share && chance < MAX_CHANCE
}

/// Whether the usual requests share constant bytes that the flood lacks.
fn differs_in_protocol(usual: &[&Packet], proposal: &Proposal) -> bool {
    let has_protocol = usual.len() >= TUNING.min_samples / 2 && speaks_protocol(usual, usual);
    has_protocol && !speaks_protocol(&proposal.packets(), usual)
}

/// Returns the range of the usual requests' lengths, and the share of the flood that has such a length.
fn lengths_of(usual: &[&Packet], proposal: &Proposal) -> Option<(Range<u16>, f64)> {
    let shortest = usual.iter().map(|packet| packet.length).min()?;
    let longest = usual.iter().map(|packet| packet.length).max()?;
    let lengths = shortest..longest.saturating_add(1);
    let within = proposal.samples.iter().filter(|sample| lengths.contains(&sample.packet.length)).count();
    Some((lengths, within as f64 / proposal.samples.len() as f64))
}
