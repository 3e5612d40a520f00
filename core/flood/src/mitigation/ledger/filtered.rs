//! Records the floods that need no mitigation, because a filter or a load balancer's closed port drops them.

use std::collections::BTreeMap;
use std::sync::Arc;

use ipnet::IpNet;
use sluice_policy::{Balancer, Protection};

use super::services::serves_any;
use super::{Ledger, Observation};
use crate::detect::{Dropper, Finding, PacketGroup, Rate, Vector};
use crate::mitigation::record::{Filtered, Mitigation};
use crate::tuning::TUNING;

/// The rate is the mean of this time, which also covers three reports.
const AVERAGE_MS: i64 = 1_700;
/// A prefix with more flooded hosts gets one record instead of them.
const MAX_HOSTS: usize = 3;
/// The number of such floods that one protection reports at a time.
const MAX_RECORDS: usize = 16;

/// The dropped packets of one target.
struct Drops<'a> {
    target: IpNet,
    groups: Vec<(&'a PacketGroup, Rate)>,
}

/// A flood that exceeds the threshold.
struct DroppedFlood {
    target: IpNet,
    rate: Rate,
    vectors: Vec<Vector>,
    by: Filtered,
}

impl Ledger {
    /// Continues and starts the records of such floods. `seconds` is the time since the last call.
    pub(super) fn follow_filtered(
        &mut self,
        protection: &Protection,
        balancers: &[Arc<Balancer>],
        seconds: f64,
        now: i64,
    ) {
        let Some(traffic) = self.traffic.get(&protection.object.uid) else { return };
        let Some(rates) = traffic.rates_since(now - AVERAGE_MS) else { return };
        let threshold = traffic.threshold;
        let is_filtered =
            |group: &PacketGroup| matches!(group.dropper, Some(Dropper::Filter(_) | Dropper::Balancer));
        let mut groups = Vec::from_iter(rates.filter(|(group, _)| is_filtered(group)));

        let known = self.active_positions(|record| {
            record.protection_uid == protection.object.uid && record.kind.filtered().is_some()
        });
        let mut continued = Vec::new();
        for &position in &known {
            let target = self.records[position].target;
            let own = groups.extract_if(.., |(group, _)| target.contains(&group.destination));
            let drops = Drops { target, groups: own.collect() };
            continued.push((position, drops.rate(), drops.vectors()));
        }
        let floods =
            flooded_targets(groups, threshold).into_iter().filter_map(|drops| drops.flood(balancers));
        let floods = Vec::from_iter(floods.take(MAX_RECORDS.saturating_sub(known.len())));

        for (position, rate, vectors) in continued {
            let is_flooded = rate.exceeds(threshold.scaled(TUNING.release_share));
            if is_flooded {
                self.note_flood_seen(position, now - AVERAGE_MS);
                Arc::make_mut(&mut self.records[position]).vectors = vectors;
            }
            let dropped = self.records[position].dropped + (rate.packets_per_second * seconds) as u64;
            self.update_figures(position, Observation { rate, dropped }, is_flooded, now);
        }
        for DroppedFlood { target, rate, vectors, by } in floods {
            let finding = Finding { target, rate, lasted_ms: AVERAGE_MS, ..Finding::default() };
            let record = Mitigation::of_filtered(protection, finding, vectors, by, now);
            self.last_seen.insert(record.name.clone(), now);
            self.start_record(protection, record, now);
        }
    }
}

/// Returns the hosts and prefixes whose drops exceed the threshold.
fn flooded_targets(groups: Vec<(&PacketGroup, Rate)>, threshold: Rate) -> Vec<Drops<'_>> {
    let mut targets = Vec::new();
    for prefix in above(threshold, groups, |group| group.prefix) {
        let hosts = above(threshold, prefix.groups.clone(), |group| group.destination);
        if (1..=MAX_HOSTS).contains(&hosts.len()) {
            targets.extend(hosts);
        } else {
            targets.push(prefix);
        }
    }
    targets
}

fn above(
    threshold: Rate,
    groups: Vec<(&PacketGroup, Rate)>,
    target_of: fn(&PacketGroup) -> IpNet,
) -> Vec<Drops<'_>> {
    let mut by_target = BTreeMap::<IpNet, Vec<_>>::new();
    for (group, rate) in groups {
        by_target.entry(target_of(group)).or_default().push((group, rate));
    }
    let all = by_target.into_iter().map(|(target, groups)| Drops { target, groups });
    all.filter(|drops| drops.rate().exceeds(threshold)).collect()
}

impl Drops<'_> {
    fn rate(&self) -> Rate {
        self.groups.iter().fold(Rate::default(), |sum, (_, rate)| sum.plus(*rate))
    }

    fn vectors(&self) -> Vec<Vector> {
        Vector::summarise(self.groups.iter().map(|(group, rate)| (group.vector, rate.packets_per_second)))
    }

    /// Returns `None` for the clients of a load balancer that has no backend.
    fn flood(&self, balancers: &[Arc<Balancer>]) -> Option<DroppedFlood> {
        let mut by_dropper = BTreeMap::<&Dropper, f64>::new();
        for (group, rate) in &self.groups {
            *by_dropper.entry(group.dropper.as_ref()?).or_default() += rate.packets_per_second;
        }
        let (busiest, _) = by_dropper.into_iter().max_by(|(_, a), (_, b)| a.total_cmp(b))?;

        let vectors = self.vectors();
        let by = match busiest {
            Dropper::Filter(rule) => Filtered::Rule(rule.to_string()),
            _ if balancers.iter().any(|balancer| serves_any(balancer, self.target, &vectors)) => return None,
            _ => Filtered::ClosedPort,
        };
        Some(DroppedFlood { target: self.target, rate: self.rate(), vectors, by })
    }
}
