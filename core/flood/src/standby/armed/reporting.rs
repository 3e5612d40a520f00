//! Decides when the leader gets a report on an armed rule, and writes that report.

use sluice_plan::Standby;

use super::{Armed, Ending};
use crate::detect::Rate;
use crate::standby::limit::Origin;
use crate::standby::report::Report;
use crate::standby::waiting::SECOND;
use crate::tuning::TUNING;

impl Armed {
    /// Whether the leader should get reports on the rule. A proposal that needs an approval waits until its flood has lasted.
    pub(in crate::standby) fn is_worth_reporting(&self, settings: &Standby) -> bool {
        let lasted_ms = self.flooded_at - self.armed_at;
        match self.kind.limit().map(|limit| limit.origin) {
            // Sparse samples may have armed it below the capacity.
            Some(Origin::User | Origin::Automatic) => self.total_dropped > 0,
            Some(Origin::Unapproved) => true,
            // Another rule may yet describe the traffic.
            Some(Origin::Proposed) => lasted_ms >= TUNING.report_delay_ms,
            None if self.is_proposed => settings.defences.is_empty() || lasted_ms >= SECOND,
            // A source may reach its limit, and never exceed it.
            None if self.rule.limits_connections() => self.total_dropped > 0,
            None => !self.is_trial(),
        }
    }

    /// Returns a report if one is due.
    pub(in crate::standby) fn take_report(&mut self, settings: &Standby, now: i64) -> Option<Report> {
        let is_due = self.reported_at.is_none_or(|reported_at| now - reported_at >= SECOND);
        if !is_due || !self.is_worth_reporting(settings) {
            return None;
        }
        let limit = self.kind.limit();
        self.reported_at = Some(now);
        if self.ended.is_some() {
            self.final_reports += 1;
        }
        let is_flooded = now - self.flooded_at < SECOND;
        let ago = |time: i64| u32::try_from(now - time).unwrap_or(u32::MAX);
        Some(Report {
            protection: settings.protection.clone(),
            rule: self.rule,
            id: self.armed_at,
            armed_ms_ago: ago(self.armed_at),
            ended_ms_ago: self.ended.map(|(_, ended_at)| ago(ended_at)),
            is_lifted: self.ended.is_some_and(|(ending, _)| ending != Ending::Expired),
            rate: if is_flooded { self.rate } else { Rate::default() },
            peak: self.peak.rate(),
            flood_ms_ago: [self.began, self.flooded_at].map(ago),
            dropped: self.total_dropped,
            reactions: self.reactions,
            limit: limit.map(|limit| limit.rate),
            is_automatic: limit.is_some_and(|limit| limit.origin == Origin::Automatic),
            breakdown: limit.map_or_default(|limit| limit.breakdown.clone()),
            usual: limit.filter(|limit| limit.origin != Origin::User).map(|limit| limit.estimate.usual),
            evidence: self.evidence.clone(),
            is_proposed: self.is_proposed,
            banned: self.kind.banned().iter().copied().collect(),
            spared: self.spared.iter().copied().collect(),
        })
    }
}
