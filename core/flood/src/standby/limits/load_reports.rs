//! Decides when the leader gets the rates of the node's services, and remembers the highest rate of an idle one.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use sluice_plan::Standby;

use super::MAX_LIMITS;
use super::service::Service;
use crate::standby::limit::{Planned, share_of};
use crate::standby::load::{LoadReport, MAX_LOADS, ServiceLoad};
use crate::standby::rule::Rule;
use crate::standby::waiting::SECOND;

/// A node reports this often, and every second while a service with a shared capacity has traffic.
const INTERVAL_MS: i64 = 10_000;
/// A service without traffic is reported for a week.
const MEMORY_MS: i64 = 7 * 24 * 3_600_000;

#[derive(Default)]
pub struct LoadReports {
    /// The last load of each service, and when it had traffic.
    loads: BTreeMap<Rule, (ServiceLoad, i64)>,
    updated_at: i64,
    reported_at: i64,
}

impl LoadReports {
    /// Returns a report if one is due.
    pub fn take(
        &mut self,
        services: &BTreeMap<Rule, Service>,
        settings: &Standby,
        now: i64,
    ) -> Option<LoadReport> {
        let has_shares = settings
            .capacities
            .iter()
            .chain(&settings.limits.requests)
            .any(|capacity| !capacity.shares.is_empty());
        if now - self.updated_at < if has_shares { SECOND } else { INTERVAL_MS } {
            return None;
        }
        self.update(services, settings, now);

        let is_urgent = |load: &ServiceLoad| load.share.is_some() && load.current > 0;
        let mut loads = Vec::from_iter(self.loads.values().map(|(load, _)| *load));
        let is_due = now - self.reported_at >= INTERVAL_MS || loads.iter().any(is_urgent);
        if !is_due || loads.is_empty() {
            return None;
        }
        self.reported_at = now;
        loads.sort_by_key(|load| Reverse((is_urgent(load), load.current.max(load.highest))));
        loads.truncate(MAX_LOADS);
        Some(LoadReport { protection: settings.protection.clone(), loads })
    }

    fn update(&mut self, services: &BTreeMap<Rule, Service>, settings: &Standby, now: i64) {
        self.updated_at = now;
        self.loads.retain(|_, (load, used_at)| {
            *load = ServiceLoad { current: 0, usual: 0, ..*load };
            now - *used_at < MEMORY_MS
        });
        for (rule, service) in services {
            let earlier = self.loads.get(rule).map_or(0, |(load, _)| load.highest);
            let load = service.load(*rule, settings);
            let share = if service.planned == Planned::Nothing { None } else { share_of(rule, settings) };
            self.loads.insert(
                *rule,
                (ServiceLoad { highest: load.highest.max(earlier), share, ..load }, service.used_at),
            );
        }
        if self.loads.len() > 4 * MAX_LIMITS {
            self.loads.retain(|rule, _| services.contains_key(rule));
        }
    }
}
