//! Counts the new flows of each service. An excess arms its limit, or is doubtful if the node may enforce none.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;

use ipnet::Ipv6Net;
use sluice_plan::protocol::TCP;
use sluice_plan::{FlowLimit, Standby};

use crate::detect::{Interval, Meter, Rate};
use crate::standby::armed::Armed;
use crate::standby::excess::Excess;
use crate::standby::node::{Node, NodeSample, Treatment};
use crate::standby::proposal::Proposal;
use crate::standby::report::Report;
use crate::standby::rule::Rule;
use crate::tuning::TUNING;

pub const MAX_CROWDS: usize = 1_024;
/// Bursts of new flows are common, so their excess counts only this much.
const WEIGHT: f64 = 0.2;
/// The lowest proposed limit, as a share of the threshold.
const LEAST_LIMIT: f64 = 0.05;
/// The time constant of a usual rate. A service without new flows is forgotten after the same time.
const MEMORY: i64 = 300_000;
/// A doubtful crowd becomes usual after about a third of this time.
const MEMORY_IN_DOUBT: i64 = 6 * 3_600_000;
/// A doubt ends unless it is renewed within this time.
const DOUBT: i64 = 3_000;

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
    sources: HashMap<IpAddr, Excess>,
    meter: Meter,
    usual: Rate,
    doubt: Option<Doubt>,
}

struct Doubt {
    proposed: Armed,
    /// As it was before.
    usual: Rate,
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
        self.crowds
            .get(service)
            .map_or(settings.packets_per_second, |crowd| crowd.doubtful_rate(settings) as u64)
    }

    /// Takes a sample of a new flow.
    pub fn add(&mut self, rule: Rule, sample: &NodeSample, settings: &Standby, arrived: i64) {
        let limit = rule.limit(settings);
        // Services without a capacity leave half of the room to those with one.
        let room = if limit.is_some() { MAX_CROWDS } else { MAX_CROWDS / 2 };
        if self.crowds.len() >= room && !self.crowds.contains_key(&rule) {
            return;
        }
        let (crowd, flows) = (self.crowds.entry(rule).or_default(), f64::from(sample.rate));
        let allowed = limit.map_or_else(|| crowd.doubtful_rate(settings), |limit| limit.per_second.into());
        crowd.meter.add(flows, sample.captured.length);
        crowd.total.used_at = arrived;
        crowd.total.add(sample.clone(), arrived, WEIGHT * flows / allowed);
        if let Some(allowed) = limit.and_then(|limit| limit.per_source) {
            let source = crowd.sources.entry(network_of(sample.packet.source())).or_default();
            source.add(sample.clone(), arrived, WEIGHT * flows / f64::from(allowed));
        }
    }

    /// Ends an interval. Returns the services that exceed their capacity or are doubtful.
    pub fn tick(&mut self, settings: &Standby, elapsed: i64, now: i64) -> Vec<Proposal> {
        self.age += elapsed;
        let (interval, mut exceeded) = (Interval::of(elapsed), Vec::new());
        self.crowds.retain(|rule, crowd| {
            let is_enforced = rule.is_enforced(settings);
            crowd.meter.tick(interval);
            if let Some(proposal) = crowd.take_excess(*rule, elapsed) {
                let (rate, usual) = (crowd.meter.rate, crowd.usual);
                let new = || Doubt { proposed: Armed::new(&proposal, now), usual };
                crowd.doubt.get_or_insert_with(new).proposed.renew(rate, now);
                exceeded.push(proposal);
            }
            crowd.doubt.take_if(|doubt| is_enforced || now - doubt.proposed.flooded_at > DOUBT);
            // The traffic that a starting agent finds may have been there all along.
            let memory =
                if crowd.doubt.is_some() { MEMORY_IN_DOUBT } else { self.age.clamp(elapsed.max(1), MEMORY) };
            crowd.usual.approach(crowd.meter.rate, (elapsed as f64 / memory as f64).min(1.0));
            now - crowd.total.used_at < MEMORY
        });
        exceeded
    }

    /// Yields the doubts whose reports are due.
    pub fn take_reports<'a>(
        &'a mut self,
        settings: &'a Standby,
        now: i64,
    ) -> impl Iterator<Item = Report> + 'a {
        self.crowds.values_mut().filter_map(move |crowd| {
            let Doubt { proposed, usual } = crowd.doubt.as_mut()?;
            let report = proposed.take_report(settings, now)?;
            let least = LEAST_LIMIT * settings.packets_per_second as f64;
            let per_second = rounded_up((TUNING.baseline_factor * usual.packets_per_second).max(least));
            let limit = report.limit.unwrap_or(FlowLimit { per_second, per_source: None });
            Some(Report { limit: Some(limit), usual: Some(*usual), ..report })
        })
    }
}

impl Crowd {
    fn doubtful_rate(&self, settings: &Standby) -> f64 {
        (TUNING.baseline_factor * self.usual.packets_per_second).max(settings.packets_per_second as f64)
    }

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

/// Returns the address under which the data plane limits a source.
fn network_of(source: IpAddr) -> IpAddr {
    match source {
        IpAddr::V4(_) => source,
        IpAddr::V6(address) => Ipv6Net::new_assert(address, 64).network().into(),
    }
}

/// Keeps two significant digits.
fn rounded_up(rate: f64) -> u32 {
    let rate = (rate.ceil() as u32).clamp(1, u32::MAX / 2);
    rate.next_multiple_of(10u32.pow(rate.ilog10().saturating_sub(1)))
}
