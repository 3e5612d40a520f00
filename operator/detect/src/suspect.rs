//! Turns an anomaly into a finding. This is the expensive step, so it borrows nothing and can run on another thread.

use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use sluice_mine::{Options, Packet, Pattern, mine};
use sluice_sets::Contents;

use crate::rate::Rate;

/// A mitigation may take this many of a node's 32 payload entries.
const MAX_PAYLOAD_ENTRIES: usize = 4;
/// Packets that a finding keeps as evidence.
const EVIDENCE: usize = 64;
/// A finding for a prefix is narrowed to one host if that host gets this share of the flood.
const ONE_HOST: f64 = 0.98;

/// The start of a sampled frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CapturedPacket {
    /// Length of the whole frame.
    pub length: u32,
    pub bytes: Vec<u8>,
}

/// A target with unusually high traffic, and the samples that are needed to describe it.
pub struct Suspect {
    pub(crate) target: IpNet,
    pub(crate) rate: Rate,
    pub(crate) usual: Rate,
    pub(crate) excess_share: f64,
    pub(crate) attack: Vec<(Packet, CapturedPacket)>,
    pub(crate) baseline: Vec<Packet>,
    pub(crate) never_drop: Vec<Arc<Contents>>,
    /// Whether the anomaly is worth reporting even without a pattern.
    pub(crate) is_notable: bool,
    pub(crate) has_enough_samples: bool,
    /// The threshold, while the usual rate is unknown. Any busy target then looks abnormal, so the packets that match the patterns
    /// must be most of its traffic and exceed the threshold on their own.
    pub(crate) cold_floor: Option<Rate>,
}

/// A flood.
#[derive(Clone, Debug, PartialEq)]
pub struct Finding {
    pub target: IpNet,
    /// Empty if no pattern is safe.
    pub patterns: Vec<Pattern>,
    /// Why a part of the flood has no pattern.
    pub remainder: Option<String>,
    pub rate: Rate,
    pub usual: Rate,
    pub evidence: Vec<CapturedPacket>,
}

impl Suspect {
    /// Returns `None` if there is no safe pattern and the anomaly is too short or too small to report.
    pub fn analyse(self) -> Option<Finding> {
        let is_exempt =
            |packet: &Packet| self.never_drop.iter().any(|set| set.addresses.contains(packet.source()));
        let droppable: Vec<Packet> = self
            .attack
            .iter()
            .map(|(packet, _)| packet)
            .filter(|packet| !is_exempt(packet))
            .cloned()
            .collect();
        // Exempt sources may be the whole excess. The other samples are then ordinary traffic.
        let droppable_share = droppable.len() as f64 / self.attack.len() as f64;
        let excess = self.excess_share - (1.0 - droppable_share);
        let (patterns, remainder) = if droppable_share < 0.5 && excess <= droppable_share / 2.0 {
            (Vec::new(), Some("the flood comes from neverDrop addresses".to_owned()))
        } else if !self.has_enough_samples {
            (
                Vec::new(),
                Some("too few samples: raise the sampling budget in the fleet configuration".to_owned()),
            )
        } else {
            let excess_share = Some(excess.max(0.0) / droppable_share);
            let options = Options {
                excess_share,
                max_payload_entries: Some(MAX_PAYLOAD_ENTRIES),
                ..Options::default()
            };
            let analysis = mine(&droppable, &self.baseline, &options);
            (analysis.patterns, analysis.remainder)
        };
        if patterns.is_empty() && !self.is_notable {
            return None;
        }
        let is_flood =
            |packet: &Packet| patterns.is_empty() || patterns.iter().any(|pattern| pattern.matches(packet));
        let flood: Vec<_> = self.attack.iter().filter(|(packet, _)| is_flood(packet)).collect();
        let share = flood.len() as f64 / self.attack.len() as f64;
        if self.cold_floor.is_some_and(|floor| share < 0.5 || !self.rate.scaled(share).exceeds(floor)) {
            return None;
        }
        let target = main_host(flood.iter().map(|(packet, _)| packet.destination()).collect())
            .map_or(self.target, IpNet::from);
        let spread = flood.iter().step_by(flood.len().div_ceil(EVIDENCE).max(1));
        let evidence = spread.map(|(_, captured)| captured.clone()).collect();
        Some(Finding { target, patterns, remainder, rate: self.rate, usual: self.usual, evidence })
    }
}

/// Returns the destination of nearly all packets, if there is one.
fn main_host(mut destinations: Vec<IpAddr>) -> Option<IpAddr> {
    destinations.sort_unstable();
    let median = *destinations.get(destinations.len() / 2)?;
    let count = destinations.iter().filter(|destination| **destination == median).count();
    (count as f64 >= ONE_HOST * destinations.len() as f64).then_some(median)
}
