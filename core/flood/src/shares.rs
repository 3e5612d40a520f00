//! Finds the load balancers whose backends together exceed their capacity, and divides that capacity among them.
//!
//! Connections stay with their backend, so one backend may rightly serve all of them. Each therefore has the whole capacity until then.

use std::collections::BTreeMap;

use sluice_plan::{Capacity, FlowLimit, Load};

use crate::standby::{LoadReport, Rule, Share};

/// A node reports a shared capacity every second. Its rate counts for this long.
const FRESH_MS: i64 = 3_000;
/// A divided capacity is whole again below this share of it.
const RELEASE_SHARE: f64 = 0.9;
/// Each new division is a new plan, so it must differ from the last by this factor.
const MIN_CHANGE: f64 = 1.15;
/// Bounds the memory that faulty nodes can take.
const MAX_SERVICES: usize = 16_384;

/// By protection uid and rule.
#[derive(Default)]
pub struct Shares(BTreeMap<(String, Rule), Service>);

#[derive(Default)]
struct Service {
    /// By node.
    demands: BTreeMap<String, Demand>,
    /// Set in an overload. Each backend gets its share of this rate, which exceeds the capacity if some backends need less.
    divided: Option<u32>,
}

#[derive(Clone, Copy)]
struct Demand {
    per_second: f64,
    share: Share,
    reported_at: i64,
}

impl Shares {
    pub fn observe(&mut self, node: &str, report: &LoadReport, now: i64) {
        for load in &report.loads {
            let Some(share) = load.share.filter(|share| share.own > 0) else { continue };
            let key = (report.protection.clone(), load.rule);
            if self.0.len() < MAX_SERVICES || self.0.contains_key(&key) {
                let demand = Demand { per_second: load.current.into(), share, reported_at: now };
                self.0.entry(key).or_default().demands.insert(node.to_owned(), demand);
            }
        }
    }

    pub fn tick(&mut self, now: i64) {
        self.0.retain(|_, service| {
            service.demands.retain(|_, demand| now - demand.reported_at < FRESH_MS);
            service.update();
            !service.demands.is_empty()
        });
    }

    /// Returns the divided capacities by protection uid.
    pub fn divided(&self) -> BTreeMap<String, Vec<(Load, Capacity)>> {
        let mut by_protection = BTreeMap::<String, Vec<_>>::new();
        for ((protection, rule), service) in &self.0 {
            if let (Some(per_second), Some(load), Some(port)) =
                (service.divided, rule.load(), rule.traffic.port())
            {
                let capacity = Capacity {
                    target: rule.target,
                    protocol: rule.protocol(),
                    ports: port..=port,
                    limit: FlowLimit { per_second, per_source: None },
                    shares: Vec::new(),
                };
                by_protection.entry(protection.clone()).or_default().push((load, capacity));
            }
        }
        by_protection
    }
}

impl Service {
    fn update(&mut self) {
        let total = self.demands.values().map(|demand| demand.share.total).max().unwrap_or(0);
        let total = f64::from(total);
        let asked: f64 = self.demands.values().map(|demand| demand.per_second).sum();
        if asked < RELEASE_SHARE * total {
            self.divided = None;
        } else if asked > total {
            let wanted = total * factor_of_shares(self.demands.values().copied().collect(), total);
            let is_near =
                |divided: u32| (1.0 / MIN_CHANGE..MIN_CHANGE).contains(&(wanted / f64::from(divided)));
            if !self.divided.is_some_and(is_near) {
                self.divided = Some(wanted.ceil() as u32);
            }
        }
    }
}

/// Returns the multiple of its share that each backend may get, so that all together get the total.
fn factor_of_shares(mut demands: Vec<Demand>, total: f64) -> f64 {
    let usage = |demand: &Demand| demand.per_second / f64::from(demand.share.own);
    demands.sort_by(|left, right| usage(left).total_cmp(&usage(right)));
    let mut remaining = total;
    let mut remaining_shares: f64 = demands.iter().map(|demand| f64::from(demand.share.own)).sum();
    // A backend that needs less than its multiple leaves the rest to the busier ones.
    for demand in &demands {
        if usage(demand) > remaining / remaining_shares {
            return (remaining / remaining_shares).max(1.0);
        }
        remaining -= demand.per_second;
        remaining_shares -= f64::from(demand.share.own);
    }
    1.0
}
