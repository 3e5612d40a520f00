//! A limit that a node has armed or proposes.

mod breakdown;
mod planned;

use ipnet::IpNet;
use sluice_plan::{FlowLimit, Standby};

use super::rule::Rule;
use crate::detect::Rate;
pub(super) use breakdown::network_of;
pub use breakdown::{Breakdown, HeavySource, source_of};
use planned::allows_automatic_limit;
pub(super) use planned::{Planned, share_of};

/// The data plane passes this much more than the limit, so that a service never gets less while the limiter settles.
pub(super) const HEADROOM: f64 = 1.05;

#[derive(Clone, Debug)]
pub struct Limit {
    pub rate: FlowLimit,
    pub origin: Origin,
    /// The service has been steadily overloaded, so the bucket starts without its burst.
    pub starts_exhausted: bool,
    /// New sources alone use up the capacity, so their usage cannot tell them apart. Retries and regulars then get in first.
    pub uses_ranks: bool,
    /// The sources that get in before any other, each with its packets per second.
    pub allowances: Vec<(IpNet, f64)>,
    pub(crate) breakdown: Breakdown,
    pub(crate) estimate: Estimate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A user has stated or approved the rate.
    User,
    /// A node has chosen it, and `fairShare: Auto` approves it.
    Automatic,
    /// A user has stated it, and the node may only propose it.
    Unapproved,
    /// The node proposes the rate at which it has taken notice.
    Proposed,
}

/// The node's own substitute for a capacity.
#[derive(Clone, Copy, Debug)]
pub struct Estimate {
    pub usual: Rate,
    pub per_second: u32,
    /// The node has seen the service in quiet times. One that has just moved here may always have been this busy.
    pub is_established: bool,
}

impl Limit {
    pub(super) fn new(rule: &Rule, planned: Planned, estimate: Estimate, settings: &Standby) -> Limit {
        let total = |per_second| FlowLimit { per_second, per_source: None };
        let (rate, origin) = match planned {
            Planned::Enforced(rate) => (rate, Origin::User),
            Planned::Unapproved(rate) => (rate, Origin::Unapproved),
            // The node that armed it may usually get less traffic than this one.
            Planned::Automatic(rate) => (total(rate.max(estimate.per_second)), Origin::Automatic),
            Planned::Nothing if estimate.is_established && allows_automatic_limit(rule, settings) => {
                (total(estimate.per_second), Origin::Automatic)
            }
            Planned::Nothing => (total(estimate.per_second), Origin::Proposed),
        };
        Limit {
            rate,
            origin,
            starts_exhausted: false,
            uses_ranks: false,
            allowances: Vec::new(),
            breakdown: Breakdown::default(),
            estimate,
        }
    }

    pub fn is_enforced(&self) -> bool {
        matches!(self.origin, Origin::User | Origin::Automatic)
    }

    /// Returns the rate of the data plane's bucket.
    pub fn bucket_per_second(&self) -> u64 {
        (f64::from(self.rate.per_second) * HEADROOM) as u64
    }

    /// Follows new settings. Returns false if the limit must end: an enforced one keeps its origin, on which its record depends.
    pub(crate) fn adapt(&mut self, rule: &Rule, settings: &Standby) -> bool {
        let new = Limit::new(rule, Planned::of(rule, settings), self.estimate, settings);
        if self.is_enforced() && new.origin != self.origin {
            return false;
        }
        self.rate = new.rate;
        self.origin = new.origin;
        true
    }
}
