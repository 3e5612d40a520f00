//! Tracks the VIPs whose backends send samples. Those show the same packets as the load balancer's, and have reactions.

use std::collections::HashMap;
use std::net::IpAddr;

use crate::detect::sample::{Fate, Sample};

/// A backend's samples replace those of its load balancer for this long after each one.
const REPLACEMENT_MS: i64 = 2_000;
const MAX_VIPS: usize = 16_384;

/// The time of the last sample from a backend, by VIP.
#[derive(Default)]
pub(crate) struct Backends(HashMap<IpAddr, i64>);

impl Backends {
    /// Notes the destination of a backend's sample, and ignores any other sample.
    pub fn observe(&mut self, sample: &Sample, destination: IpAddr, now: i64) {
        if sample.is_at_backend && (self.0.len() < MAX_VIPS || self.0.contains_key(&destination)) {
            self.0.insert(destination, now);
        }
    }

    /// Whether this is a load balancer's sample for a VIP whose backends send samples too.
    pub fn replaces(&self, sample: &Sample, destination: IpAddr) -> bool {
        sample.fate == Fate::Balanced && self.0.contains_key(&destination)
    }

    pub fn forget_silent(&mut self, now: i64) {
        self.0.retain(|_, sampled_at| now - *sampled_at < REPLACEMENT_MS);
    }
}
