//! Counts the new flows of each service. An excess arms its limit, or is doubtful if the node may enforce none.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;

use ipnet::Ipv6Net;
use sluice_plan::{FlowLimit, Standby};

use super::armed::EVIDENCE;
use super::excess::Excess;
use super::node::NodeSample;
use super::report::Report;
use super::rule::Rule;
use crate::detect::{Interval, Meter, Rate};

const MAX_CROWDS: usize = 1_024;
/// Bursts of new flows are common, so their excess counts only this much.
const WEIGHT: f64 = 0.2;
/// A crowd is doubtful above this multiple of its usual rate. That is also the proposed limit.
const ABOVE_USUAL: f64 = 4.0;
/// The lowest proposed limit, as a share of the threshold.
const LEAST_LIMIT: f64 = 0.05;
/// The time constant of a usual rate. A service without new flows is forgotten after the same time.
const MEMORY: i64 = 300_000;
/// A doubtful crowd becomes usual after about a third of this time.
const MEMORY_IN_DOUBT: i64 = 6 * 3_600_000;
/// A doubt is reported this often, until it has not been renewed for `DOUBT`.
const REPORT_INTERVAL: i64 = 1_000;
const DOUBT: i64 = 3_000;

#[derive(Default)]
pub(super) struct Crowds {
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
    since: i64,
    renewed_at: i64,
    reported_at: Option<i64>,
    peak: Rate,
    /// As it was before.
    usual: Rate,
    samples: Vec<NodeSample>,
}

impl Crowds {
    pub fn knows(&self, rule: &Rule) -> bool {
        self.crowds.contains_key(rule)
    }

    /// Takes a sample of a new flow.
    pub fn add(&mut self, rule: Rule, sample: &NodeSample, settings: &Standby, now: i64) {
        let limit = rule.limit(settings);
        // Services without a capacity leave half of the room to those with one.
        let room = if limit.is_some() { MAX_CROWDS } else { MAX_CROWDS / 2 };
        if self.crowds.len() >= room && !self.crowds.contains_key(&rule) {
            return;
        }
        let (crowd, flows) = (self.crowds.entry(rule).or_default(), f64::from(sample.rate));
        let allowed = limit.map_or_else(|| crowd.doubtful_rate(settings), |limit| limit.per_second.into());
        crowd.meter.add(flows, sample.captured.length);
        crowd.total.used_at = now;
        crowd.total.add(sample.clone(), now, WEIGHT * flows / allowed);
        if let Some(allowed) = limit.and_then(|limit| limit.per_source) {
            let source = crowd.sources.entry(network_of(sample.packet.source())).or_default();
            source.add(sample.clone(), now, WEIGHT * flows / f64::from(allowed));
        }
    }

    /// Ends an interval. Returns the services that exceed their capacity, each with its samples and its rate.
    pub fn tick(&mut self, settings: &Standby, elapsed: i64, now: i64) -> Vec<(Rule, Vec<NodeSample>, Rate)> {
        self.age += elapsed;
        let (interval, mut exceeded) = (Interval::of(elapsed), Vec::new());
        self.crowds.retain(|rule, crowd| {
            let is_enforced = rule.is_enforced(settings);
            crowd.meter.tick(interval);
            match crowd.take_excess(WEIGHT * interval.seconds) {
                Some(samples) if is_enforced => exceeded.push((*rule, samples, crowd.meter.rate)),
                Some(samples) => crowd.renew_doubt(samples, now),
                None => {}
            }
            crowd.doubt.take_if(|doubt| is_enforced || now - doubt.renewed_at > DOUBT);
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
        self.crowds.iter_mut().filter_map(move |(rule, crowd)| {
            let doubt = crowd
                .doubt
                .as_mut()
                .filter(|doubt| doubt.reported_at.is_none_or(|at| now - at >= REPORT_INTERVAL))?;
            doubt.reported_at = Some(now);
            let limit = (ABOVE_USUAL * doubt.usual.packets_per_second)
                .max(LEAST_LIMIT * settings.packets_per_second as f64);
            Some(Report {
                protection: settings.protection.clone(),
                rule: *rule,
                id: doubt.since,
                armed_ms_ago: u32::try_from(now - doubt.since).unwrap_or(u32::MAX),
                ended_ms_ago: None,
                is_lifted: false,
                peak: doubt.peak,
                dropped: 0,
                reactions: doubt.samples.iter().map(|sample| sample.packet.reaction()).collect(),
                limit: rule
                    .limit(settings)
                    .or(Some(FlowLimit { per_second: rounded_up(limit), per_source: None })),
                usual: Some(doubt.usual),
                evidence: doubt.samples.iter().map(|sample| sample.captured.clone()).collect(),
            })
        })
    }
}

impl Crowd {
    fn doubtful_rate(&self, settings: &Standby) -> f64 {
        (ABOVE_USUAL * self.usual.packets_per_second).max(settings.packets_per_second as f64)
    }

    /// Returns the samples of an excess that has tripped, and resets it.
    fn take_excess(&mut self, allowed: f64) -> Option<Vec<NodeSample>> {
        let mut found = None;
        for excess in self.sources.values_mut().chain([&mut self.total]) {
            if excess.trips_after(allowed) {
                found =
                    Some(excess.samples.iter().take(EVIDENCE).map(|(sample, _)| sample.clone()).collect());
                excess.reset();
            }
        }
        self.sources.retain(|_, excess| excess.is_positive());
        found
    }

    fn renew_doubt(&mut self, samples: Vec<NodeSample>, now: i64) {
        let (peak, usual) = (self.meter.rate, self.usual);
        let doubt = self.doubt.get_or_insert(Doubt {
            since: now,
            renewed_at: now,
            reported_at: None,
            peak,
            usual,
            samples,
        });
        (doubt.renewed_at, doubt.peak) = (now, doubt.peak.max(peak));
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
