//! Judges from the measured rates whether each attack is stopped, and whether each record's rules have an effect.

use std::sync::Arc;

use sluice_policy::{Balancer, Protection};

use super::{Ledger, threshold_of};
use crate::detect::{Rate, Tally};
use crate::mitigation::attack::{Attack, Measurement, Outcome};
use crate::mitigation::record::{Mitigation, MitigationPhase};
use crate::mitigation::traffic::{Throughput, WINDOW_MS};
use crate::tuning::TUNING;

/// New rules have reached the nodes after this time, and the samples from before them have reached the leader.
const SETTLING_MS: i64 = 1_000;
/// The recorded start and end of a flood may be off by this much.
const TIME_TOLERANCE_MS: i64 = 2_000;
/// The webhooks get an attack's outcome at most this often.
const NOTIFICATION_INTERVAL_MS: i64 = 30_000;

/// The result of the latest measurement at an attack's target.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sighting {
    Flood,
    Calm,
    NoSamples,
}

impl Ledger {
    /// Takes the unwanted traffic that the protection's nodes have sampled since the last call.
    pub fn measure(&mut self, protection: &Protection, tally: Tally, balancers: &[Arc<Balancer>], now: i64) {
        let uid = &protection.object.uid;
        let seconds = tally.seconds;
        let attacked_at = |time: i64| {
            let attacks = self.records.iter().filter_map(|record| record.certain_attack());
            let covers = |attack: &&Attack| {
                (attack.began - TIME_TOLERANCE_MS..attack.last_seen + TIME_TOLERANCE_MS).contains(&time)
            };
            attacks.filter(covers).map(|attack| attack.target).collect()
        };
        let traffic = self.traffic.entry(uid.clone()).or_default();
        traffic.threshold = threshold_of(protection);
        traffic.add(tally, now, attacked_at);

        // With `upstream`, the detector itself makes records for dropped floods.
        if protection.upstream.is_none() {
            self.follow_filtered(protection, balancers, seconds, now);
        }
        for position in self.active_positions(|record| record.protection_uid == *uid) {
            self.judge_rules(position, now);
        }
    }

    /// Marks an enforced record whose flood has passed for a whole window.
    fn judge_rules(&mut self, position: usize, now: i64) {
        let record = self.records[position].clone();
        if !record.is_enforced() || record.is_overload() {
            self.enforced_since.remove(&record.name);
            if record.is_ineffective {
                self.edit(position).is_ineffective = false;
            }
            return;
        }
        let enforced_since = *self.enforced_since.entry(record.name.clone()).or_insert(now);
        if now < enforced_since + SETTLING_MS + WINDOW_MS {
            return;
        }

        let Some(traffic) = self.traffic.get(&record.protection_uid) else { return };
        let throughput = traffic.measure(record.target, &record.vectors, now - WINDOW_MS);
        let Some(throughput) = throughput.filter(|current| is_flood(current, traffic.threshold)) else {
            return;
        };
        let previous = record.is_ineffective.then_some(Outcome::Passing);
        let is_ineffective = Outcome::of(throughput, traffic.threshold, previous) == Outcome::Passing;
        if is_ineffective != record.is_ineffective {
            self.edit(position).is_ineffective = is_ineffective;
        }
    }

    /// Measures the attack whose records are at these positions. It keeps its last measurement while a new rule settles.
    pub(super) fn measure_attack(&self, attack: &mut Attack, members: &[usize], now: i64) -> Sighting {
        let active = || self.active_among(members);
        let since = self.settled_at(members, now).max(now - WINDOW_MS);
        // Two protections may see the same packets.
        let measurements = active().filter_map(|record| {
            let traffic = self.traffic.get(&record.protection_uid)?;
            Some((traffic.measure(attack.target, &attack.vectors, since)?, traffic.threshold))
        });
        let arriving = |throughput: &Throughput| throughput.arriving.packets_per_second;
        let highest = measurements.max_by(|(a, _), (b, _)| arriving(a).total_cmp(&arriving(b)));
        let Some((throughput, threshold)) = highest else { return Sighting::NoSamples };
        if !is_flood(&throughput, threshold) {
            return Sighting::Calm;
        }
        let outcome = Outcome::of(throughput, threshold, attack.outcome());
        attack.measurement = Some(Measurement { throughput, outcome });
        // The flood may go past all rules, where their counts miss it.
        attack.last_seen = attack.last_seen.max(since);
        Sighting::Flood
    }

    /// Returns the most urgent thing that a user can do about the attack.
    pub(super) fn advice(&self, attack: &Attack, members: &[usize]) -> Option<String> {
        let awaits_user = |record: &&Mitigation| record.phase == MitigationPhase::AwaitingApproval;
        if let Some(proposal) = self.active_among(members).find(awaits_user) {
            return proposal.advice();
        }
        if attack.outcome() == Some(Outcome::Stopped) {
            return None;
        }
        let (enforced, others): (Vec<_>, Vec<_>) =
            self.active_among(members).partition(|record| record.shown_phase() == MitigationPhase::Enforced);
        others.into_iter().chain(enforced).find_map(Mitigation::advice)
    }

    /// Whether the webhooks should now get the attack's outcome.
    pub(super) fn is_notification_due(&mut self, attack: &Attack, members: &[usize], now: i64) -> bool {
        let Some(outcome) = attack.outcome() else { return false };
        let is_settled = now >= self.settled_at(members, now) + WINDOW_MS;
        // Without an enforced rule, the first message has already said that the flood passes.
        let is_expected = outcome == Outcome::Passing
            && attack.notified.is_none()
            && !self.active_among(members).any(Mitigation::is_enforced);
        self.notified_at.retain(|_, at| now - *at < NOTIFICATION_INTERVAL_MS);
        if attack.notified == Some(outcome)
            || !is_settled
            || is_expected
            || self.notified_at.contains_key(&attack.id)
        {
            return false;
        }
        self.notified_at.insert(attack.id.clone(), now);
        true
    }

    /// Returns the time from which the samples show the effect of the newest rule.
    fn settled_at(&self, members: &[usize], now: i64) -> i64 {
        let changed_at = |record: &Mitigation| match self.enforced_since.get(&record.name) {
            Some(since) => *since,
            // It has become enforced since the last measurement.
            None if record.is_enforced() => now,
            None => record.started,
        };
        self.active_among(members).map(changed_at).max().unwrap_or_default() + SETTLING_MS
    }

    fn active_among(&self, members: &[usize]) -> impl Iterator<Item = &Mitigation> {
        members.iter().map(|position| &*self.records[*position]).filter(|record| record.is_active())
    }
}

fn is_flood(throughput: &Throughput, threshold: Rate) -> bool {
    throughput.arriving.exceeds(threshold.scaled(TUNING.release_share))
}
