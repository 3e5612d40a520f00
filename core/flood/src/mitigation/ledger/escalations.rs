//! Extends and ends escalations.
//!
//! A router that drops a flood hides it from the nodes. An escalation therefore ends at its deadline, and not with its flood.

use sluice_policy::{Protection, ProtectionMode};

use super::{Ledger, hold_down, is_target};
use crate::detect::{FlowSpecVerdict, Rate};
use crate::mitigation::record::{Escalation, Mitigation, MitigationPhase, Route};

/// Older readings count as zero.
const FRESH_MS: i64 = 2_000;
/// A vector needs a FlowSpec rule only while it has this share of the threshold.
pub(super) const NOTABLE: f64 = 0.1;

/// The latest facts about a flood, which decide on its escalation.
#[derive(Debug, Default)]
pub(super) struct Reading {
    rate: Rate,
    at: i64,
    pub flow_spec: Vec<FlowSpecVerdict>,
    /// When its target exceeded the threshold for a blackhole.
    pub overloaded_since: Option<i64>,
}

impl Ledger {
    pub(super) fn advance_escalations(&mut self, protections: &[&Protection], now: i64) {
        for at in 0..self.records.len() {
            let record = self.records[at].clone();
            let Some(escalation) = record.escalation.as_ref().filter(|_| record.is_active()) else {
                continue;
            };
            let protection =
                protections.iter().find(|protection| protection.object.uid == record.protection_uid);
            let Some((protection, threshold)) =
                protection.and_then(|one| Some((one, threshold(one, &record, &escalation.route)?)))
            else {
                self.end(at, now);
                continue;
            };
            let is_own =
                |flood: &Mitigation| escalation.route == Route::Blackhole || flood.name == escalation.parent;
            let is_visible = self.bits_to(&record, |_| true, now) > threshold
                && self.bits_to(&record, is_own, now) > NOTABLE * threshold;
            if is_visible {
                self.last_seen.insert(record.name.clone(), now);
            }
            let is_awaiting = record.phase == MitigationPhase::AwaitingApproval;
            if let Some(why) = self.mistake(escalation) {
                let record = self.edit(at);
                (record.is_lifted, record.message) = (true, Some(format!("lifted, because {why}")));
                self.end(at, now);
            } else if is_visible && record.deadline - now < escalation.hold_ms / 2 {
                self.edit(at).deadline = now + escalation.hold_ms;
            } else if record.deadline <= now
                || (is_awaiting && self.idle_for(at, now) >= hold_down(protection))
            {
                self.end(at, now.min(record.deadline));
            }
        }
    }

    /// Returns the reason to withdraw the escalation early.
    fn mistake(&self, escalation: &Escalation) -> Option<String> {
        let parent = self.records.iter().find(|record| record.name == escalation.parent)?;
        let is_flow_spec = escalation.route != Route::Blackhole;
        let is_held_back = is_flow_spec && parent.phase == MitigationPhase::AwaitingApproval;
        if parent.is_lifted || parent.phase == MitigationPhase::Rejected || is_held_back {
            return Some(format!("the nodes no longer enforce {}", parent.name));
        }
        escalation
            .route
            .rules()
            .iter()
            .find_map(|(position, _)| parent.unsafe_upstream.get(position).cloned())
    }

    /// The hold time starts again. A rejected escalation keeps a new one from starting during that time.
    pub(super) fn decide_escalation(&mut self, at: usize, approve: bool) {
        let now = self.now;
        let record = self.edit(at);
        record.deadline = now + record.escalation.as_ref().map_or(0, |escalation| escalation.hold_ms);
        (record.is_approved, record.message) = (approve, None);
        self.set_phase(at, if approve { MitigationPhase::Announced } else { MitigationPhase::Rejected });
    }

    /// Whether a router may have dropped the flood after `since`. Its rules then stay on the nodes, ready for its return.
    pub(super) fn is_hidden(&self, flood: &Mitigation, since: i64) -> bool {
        let hides = |record: &Mitigation, one: &Escalation| {
            let covers =
                one.parent == flood.name || (one.route == Route::Blackhole && record.target == flood.target);
            covers && record.is_approved && record.ended.is_none_or(|ended| ended > since)
        };
        flood.phase == MitigationPhase::Enforced
            && self
                .records
                .iter()
                .any(|record| record.escalation.as_ref().is_some_and(|one| hides(record, one)))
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
        active.filter_map(|record| Some((&**record, record.escalation.as_ref()?)))
    }

    /// Records a flood's current rate.
    pub(super) fn read(&mut self, at: usize, rate: Rate, now: i64) -> &mut Reading {
        let reading = self.readings.entry(self.records[at].name.clone()).or_default();
        (reading.rate, reading.at) = (rate, now);
        reading
    }

    /// Returns the flood's current bits per second.
    pub(super) fn bits(&self, flood: &Mitigation, now: i64) -> f64 {
        self.rate(flood, now).bits_per_second
    }

    pub(super) fn rate(&self, flood: &Mitigation, now: i64) -> Rate {
        let reading = self.readings.get(&flood.name).filter(|reading| now - reading.at < FRESH_MS);
        reading.map(|reading| reading.rate).unwrap_or_default()
    }

    /// Sums the floods within the record's target that satisfy `counts` and were not rejected.
    pub(super) fn bits_to(&self, record: &Mitigation, counts: impl Fn(&Mitigation) -> bool, now: i64) -> f64 {
        let own = self.records.iter().filter(|flood| {
            flood.protection_uid == record.protection_uid && record.target.contains(&flood.target)
        });
        own.filter(|flood| flood.phase != MitigationPhase::Rejected && counts(flood))
            .map(|flood| self.bits(flood, now))
            .sum()
    }
}

/// Returns the bits per second above which the route is needed, or `None` if the protection no longer allows it.
fn threshold(protection: &Protection, record: &Mitigation, route: &Route) -> Option<f64> {
    let is_protected = protection.mode != ProtectionMode::Observe && is_target(protection, record);
    let upstream = protection.upstream.as_ref().filter(|_| is_protected)?;
    let bits = match route {
        Route::FlowSpec(_) => upstream.flow_spec.as_ref()?.above_bits_per_second,
        Route::Blackhole => {
            upstream
                .blackhole
                .as_ref()
                .filter(|one| one.cidrs.iter().any(|cidr| cidr.contains(&record.target)))?
                .above_bits_per_second
        }
    };
    Some(bits as f64)
}
