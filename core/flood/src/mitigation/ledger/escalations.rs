//! Extends and ends escalations.
//!
//! A router that drops a flood hides it from the nodes. An escalation therefore ends at its deadline, and not with its flood.

use sluice_policy::{Protection, ProtectionMode};

use super::{Ledger, hold_down_ms, is_target, protection_of};
use crate::detect::{FlowSpecVerdict, Rate};
use crate::mitigation::record::{Escalation, Mitigation, MitigationPhase, Route};

/// Older readings count as zero.
const FRESH_MS: i64 = 2_000;
/// A vector needs a FlowSpec rule only while it has this share of the threshold.
pub(super) const NOTABLE_SHARE: f64 = 0.1;

/// The latest facts about a flood, which decide on its escalation.
#[derive(Debug, Default)]
pub(super) struct Reading {
    rate: Rate,
    taken_at: i64,
    pub flow_spec: Vec<FlowSpecVerdict>,
    /// When its target exceeded the threshold for a blackhole.
    pub overloaded_since: Option<i64>,
}

impl Ledger {
    pub(super) fn advance_escalations(&mut self, protections: &[&Protection], now: i64) {
        for position in 0..self.records.len() {
            self.advance_escalation(position, protections, now);
        }
    }

    /// Lifts, extends or ends the record if it is an active escalation.
    fn advance_escalation(&mut self, position: usize, protections: &[&Protection], now: i64) {
        let record = self.records[position].clone();
        let Some(escalation) = record.kind.escalation() else { return };
        if !record.is_active() {
            return;
        }
        let protection = protection_of(&record, protections);
        let threshold = protection.and_then(|protection| threshold(protection, &record, &escalation.route));
        let (Some(protection), Some(threshold)) = (protection, threshold) else {
            self.end(position, now);
            return;
        };

        let is_covered =
            |flood: &Mitigation| escalation.route == Route::Blackhole || flood.name == escalation.parent;
        let is_visible = self.bits_at_target(&record, |_| true, now) > threshold
            && self.bits_at_target(&record, is_covered, now) > NOTABLE_SHARE * threshold;
        if is_visible {
            self.last_seen.insert(record.name.clone(), now);
        }

        let is_stale_proposal = record.phase == MitigationPhase::AwaitingApproval
            && self.idle_ms(position, now) >= hold_down_ms(protection);
        if let Some(reason) = self.reason_to_withdraw(escalation) {
            self.lift(position, &reason, now);
        } else if is_visible && record.deadline - now < escalation.hold_ms / 2 {
            self.edit(position).deadline = now + escalation.hold_ms;
        } else if record.deadline <= now || is_stale_proposal {
            self.end(position, now.min(record.deadline));
        }
    }

    /// Returns `None` unless the nodes no longer enforce the flood's rules, or a FlowSpec rule has turned out to be unsafe.
    fn reason_to_withdraw(&self, escalation: &Escalation) -> Option<String> {
        let parent = self.records.iter().find(|record| record.name == escalation.parent)?;
        let is_flow_spec = escalation.route != Route::Blackhole;
        let is_held_back = is_flow_spec && parent.phase == MitigationPhase::AwaitingApproval;
        if parent.is_lifted || parent.phase == MitigationPhase::Rejected || is_held_back {
            return Some(format!("the nodes no longer enforce {}", parent.name));
        }
        let mut rules = escalation.route.rules().iter();
        rules.find_map(|(pattern_index, _)| parent.unsafe_upstream.get(pattern_index).cloned())
    }

    /// Approves or rejects an escalation, and restarts its hold time. A rejected one keeps a new one from starting during that time.
    pub(super) fn decide_escalation(&mut self, position: usize, approve: bool) {
        let now = self.now;
        let record = self.edit(position);
        record.deadline = now + record.kind.escalation().map_or(0, |escalation| escalation.hold_ms);
        record.is_approved = approve;
        record.message = None;
        self.set_phase(
            position,
            if approve { MitigationPhase::Announced } else { MitigationPhase::Rejected },
        );
    }

    /// Whether a router may have dropped the flood after `since`. Its rules then stay on the nodes, ready for its return.
    pub(super) fn is_hidden(&self, flood: &Mitigation, since: i64) -> bool {
        let hides_flood = |record: &Mitigation| {
            let Some(escalation) = record.kind.escalation() else { return false };
            let is_blackhole_of_target =
                escalation.route == Route::Blackhole && record.target == flood.target;
            let covers_flood = escalation.parent == flood.name || is_blackhole_of_target;
            covers_flood && record.is_approved && record.ended.is_none_or(|ended| ended > since)
        };
        flood.phase == MitigationPhase::Enforced && self.records.iter().any(|record| hides_flood(record))
    }

    /// Returns the active escalations of a protection.
    pub(super) fn escalations<'a>(
        &'a self,
        protection_uid: &'a str,
    ) -> impl Iterator<Item = (&'a Mitigation, &'a Escalation)> {
        let active = self
            .records
            .iter()
            .filter(move |record| record.is_active() && record.protection_uid == protection_uid);
        active.filter_map(|record| Some((&**record, record.kind.escalation()?)))
    }

    /// Records a flood's current rate.
    pub(super) fn note_rate(&mut self, position: usize, rate: Rate, now: i64) -> &mut Reading {
        let reading = self.readings.entry(self.records[position].name.clone()).or_default();
        reading.rate = rate;
        reading.taken_at = now;
        reading
    }

    /// Returns the flood's current bits per second.
    pub(super) fn bits_per_second(&self, flood: &Mitigation, now: i64) -> f64 {
        self.rate(flood, now).bits_per_second
    }

    pub(super) fn rate(&self, flood: &Mitigation, now: i64) -> Rate {
        let reading = self.readings.get(&flood.name).filter(|reading| now - reading.taken_at < FRESH_MS);
        reading.map_or_default(|reading| reading.rate)
    }

    /// Sums the floods within the record's target that satisfy `is_counted` and were not rejected.
    pub(super) fn bits_at_target(
        &self,
        record: &Mitigation,
        is_counted: impl Fn(&Mitigation) -> bool,
        now: i64,
    ) -> f64 {
        let within_target = self.records.iter().filter(|flood| {
            flood.protection_uid == record.protection_uid && record.target.contains(&flood.target)
        });
        within_target
            .filter(|flood| flood.phase != MitigationPhase::Rejected && is_counted(flood))
            .map(|flood| self.bits_per_second(flood, now))
            .sum()
    }
}

/// Returns the bits per second above which the route is needed, or `None` if the protection no longer allows it.
fn threshold(protection: &Protection, record: &Mitigation, route: &Route) -> Option<f64> {
    if protection.mode == ProtectionMode::Observe || !is_target(protection, record) {
        return None;
    }
    let upstream = protection.upstream.as_ref()?;
    match route {
        Route::FlowSpec(_) => Some(upstream.flow_spec.as_ref()?.above_bits_per_second as f64),
        Route::Blackhole => {
            let blackhole = upstream.blackhole.as_ref()?;
            let is_listed = blackhole.cidrs.iter().any(|cidr| cidr.contains(&record.target));
            is_listed.then_some(blackhole.above_bits_per_second as f64)
        }
    }
}
