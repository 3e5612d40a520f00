//! Counts the new flows of each service. An excess arms its limit, or is doubtful if the node may enforce none.

use std::collections::{BTreeMap, HashMap};

use ipnet::IpNet;
use sluice_plan::protocol::TCP;
use sluice_plan::{FlowLimit, Standby};

use crate::detect::Interval;
use crate::standby::armed::Armed;
use crate::standby::excess::Excess;
use crate::standby::node::{Node, NodeSample, Treatment};
use crate::standby::proposal::Proposal;
use crate::standby::rule::{Rule, network_of};
use crate::standby::usual::{MAX_SERVICES, ServiceRate};
use crate::tuning::TUNING;

/// Bursts of new flows are common, so their excess counts only this much.
const WEIGHT: f64 = 0.2;

#[derive(Default)]
pub struct Crowds {
    crowds: BTreeMap<Rule, Crowd>,
    /// The time that the ticks have covered.
    age: i64,
}

#[derive(Default)]
struct Crowd {
    total: Excess,
    /// Only with a limit for each source. A source is removed as soon as it has no excess.
    sources: HashMap<IpNet, Excess>,
    rate: ServiceRate,
    tripped_at: Option<i64>,
}

impl Crowds {
    /// Whether a sample counts as soon as it arrives. Without a capacity, a new flow counts only once the node has served it.
    pub fn counts(&self, rule: &Rule, sample: &NodeSample, settings: &Standby, node: &dyn Node) -> bool {
        let has_capacity = rule.limit(settings).is_some();
        // A port that has served no new flow may be the node's own end of a download.
        let is_service = has_capacity || self.crowds.contains_key(rule);
        match sample.treatment {
            Treatment::Passed => has_capacity,
            // The sample is a SYN that reuses the ports of an earlier connection.
            Treatment::Wanted if rule.protocol() == TCP => is_service,
            Treatment::Wanted => is_service && sample.flow.is_some_and(|flow| node.is_one_sided(flow)),
            _ => false,
        }
    }

    /// Returns the new flows per second that the service's regulars may open during a flood.
    pub fn allowance(&self, service: &Rule, settings: &Standby) -> u64 {
        let threshold = settings.packets_per_second;
        self.crowds.get(service).map_or(threshold, |crowd| crowd.rate.limit(threshold as f64) as u64)
    }

    /// Takes a sample of a new flow.
    pub fn add(&mut self, rule: Rule, sample: &NodeSample, settings: &Standby, arrived: i64) {
        let limit = rule.limit(settings);
        // Services without a capacity leave half of the room to those with one.
        let room = if limit.is_some() { MAX_SERVICES } else { MAX_SERVICES / 2 };
        if self.crowds.len() >= room && !self.crowds.contains_key(&rule) {
            return;
        }
        let (crowd, flows) = (self.crowds.entry(rule).or_default(), f64::from(sample.rate));
        let allowed = limit.map_or_else(
            || crowd.rate.limit(settings.packets_per_second as f64),
            |limit| limit.per_second.into(),
        );
        crowd.rate.meter.add(flows, sample.captured.length);
        crowd.total.used_at = arrived;
        crowd.total.add(sample.clone(), arrived, WEIGHT * flows / allowed);
        if let Some(allowed) = limit.and_then(|limit| limit.per_source) {
            let source = crowd.sources.entry(network_of(sample.packet.source())).or_default();
            source.add(sample.clone(), arrived, WEIGHT * flows / f64::from(allowed));
        }
    }

    /// Ends an interval. Returns the rules of the services that exceed their capacity or are doubtful.
    pub fn tick(&mut self, settings: &Standby, elapsed: i64, now: i64) -> Vec<Armed> {
        self.age += elapsed;
        let mut exceeded = Vec::new();
        self.crowds.retain(|rule, crowd| {
            let is_doubtful = crowd.tripped_at.is_some_and(|at| now - at <= TUNING.doubt_timeout_ms);
            crowd.rate.tick(is_doubtful, self.age, elapsed);
            if let Some(proposal) = crowd.take_excess(*rule, elapsed) {
                let mut armed = Armed::new(&Proposal { rate: crowd.rate.meter.rate, ..proposal }, now);
                let per_second =
                    rounded_up(crowd.rate.limit(TUNING.min_limit_share * settings.packets_per_second as f64));
                (armed.usual, armed.limit) =
                    (Some(crowd.rate.usual), Some(FlowLimit { per_second, per_source: None }));
                crowd.tripped_at = Some(now);
                exceeded.push(armed);
            }
            now - crowd.total.used_at < TUNING.baseline_ms
        });
        exceeded
    }
}

impl Crowd {
    /// Returns the proposal of an excess that has tripped, and resets it.
    fn take_excess(&mut self, rule: Rule, elapsed: i64) -> Option<Proposal> {
        let mut found = None;
        for excess in self.sources.values_mut().chain([&mut self.total]) {
            if excess.trips_after(WEIGHT * Interval::of(elapsed).seconds, elapsed) {
                found = Some(excess.proposal(rule));
                excess.reset();
            }
        }
        self.sources.retain(|_, excess| excess.is_positive());
        found
    }
}

/// Keeps two significant digits.
fn rounded_up(rate: f64) -> u32 {
    let rate = (rate.ceil() as u32).clamp(1, u32::MAX / 2);
    rate.next_multiple_of(10u32.pow(rate.ilog10().saturating_sub(1)))
}
