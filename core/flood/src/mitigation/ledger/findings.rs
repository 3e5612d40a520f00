//! Turns the detector's findings into records.

use std::sync::Arc;

use sluice_policy::Protection;

use super::{Ledger, Observation};
use crate::detect::Finding;
use crate::mine::Pattern;
use crate::mitigation::record::{Mitigation, vectors_of};
use crate::mitigation::source_watch::SOURCES_MS;

/// At `maxMitigations`, a mitigation whose flood has paused for this long makes room for a new one.
const IDLE_MS: i64 = 2_000;
/// The number of unmitigated floods that one protection reports at a time.
const MAX_UNMITIGATED: usize = 16;

impl Ledger {
    /// Starts a mitigation, unless an active one already describes the finding.
    pub fn add(&mut self, protection: &Protection, finding: Finding, now: i64) {
        let uid = &protection.object.uid;
        let covering = self.active_positions(|record| {
            record.protection_uid == *uid && record.target.contains(&finding.target) && !record.is_standby()
        });
        if !finding.patterns.is_empty() {
            self.add_patterns(protection, finding, &covering, now);
        } else if !self.awaits_defence(uid, &finding.evidence, now) {
            self.add_unmitigated(protection, finding, &covering, now);
        }
    }

    /// Adds the finding's new patterns to a record of the same flood, or starts a record for them.
    ///
    /// `covering` has the positions of the leader's records whose targets contain that of the finding.
    fn add_patterns(&mut self, protection: &Protection, mut finding: Finding, covering: &[usize], now: i64) {
        let rule_of = |pattern: &Pattern| (pattern.to_match(), pattern.spared().to_vec());
        let known_rules: Vec<_> =
            covering.iter().flat_map(|position| &self.records[*position].patterns).map(rule_of).collect();
        finding.patterns.retain(|pattern| !known_rules.contains(&rule_of(pattern)));
        if finding.patterns.is_empty() {
            return;
        }

        if let Some(&position) = covering.iter().find(|position| self.records[**position].can_take(&finding))
        {
            let record = self.edit(position);
            record.patterns.extend(finding.patterns);
            record.message = finding.remainder;
            record.revision += 1;
            return;
        }

        let has_room = self.make_room(protection, now);
        if !has_room {
            let limit = protection.max_mitigations;
            finding.remainder =
                Some(format!("the protection already has {limit} mitigations: raise spec.maxMitigations"));
            finding.patterns.clear();
            self.add_unmitigated(protection, finding, covering, now);
            return;
        }

        // An earlier mitigation's message is about the part of the flood that this one drops.
        for &position in covering {
            if !self.records[position].patterns.is_empty() && self.records[position].message.is_some() {
                self.edit(position).message = None;
            }
        }
        self.start_from_finding(protection, finding, now);
    }

    /// Like [`Ledger::add_patterns`], for a finding without patterns.
    fn add_unmitigated(&mut self, protection: &Protection, finding: Finding, covering: &[usize], now: i64) {
        let unmitigated = self
            .active_positions(|record| record.protection_uid == protection.object.uid && record.lacks_rule());
        if let Some(&position) = unmitigated.iter().find(|position| covering.contains(position)) {
            self.continue_unmitigated(position, finding, now);
        } else if unmitigated.len() < MAX_UNMITIGATED {
            self.start_from_finding(protection, finding, now);
        }
    }

    fn start_from_finding(&mut self, protection: &Protection, finding: Finding, now: i64) {
        let record = Mitigation::new(protection, finding, now);
        self.last_seen.insert(record.name.clone(), now);
        self.start_record(protection, record, now);
    }

    fn continue_unmitigated(&mut self, position: usize, finding: Finding, now: i64) {
        if self.records[position].is_doubtful && !finding.is_doubtful {
            self.edit(position).is_doubtful = false;
        }

        let last_seen = now - self.idle_ms(position, now);
        let are_sources_due = last_seen / SOURCES_MS != now / SOURCES_MS;
        if are_sources_due && self.records[position].target == finding.target {
            let record = Arc::make_mut(&mut self.records[position]);
            record.sources = finding.sources;
            record.vectors = vectors_of(&finding.evidence, &[]);
            record.message = finding.remainder;
        }

        self.note_rate(position, finding.rate, now);
        self.note_flood_seen(position, now);
        let is_flooded = true;
        self.update_figures(position, Observation { rate: finding.rate, dropped: 0 }, is_flooded, now);
    }

    /// Ends the longest idle mitigation if the protection is at `maxMitigations`. Returns true if it can have another one with rules.
    fn make_room(&mut self, protection: &Protection, now: i64) -> bool {
        let with_rules = self.active_positions(|record| {
            record.protection_uid == protection.object.uid
                && !record.patterns.is_empty()
                && !record.is_standby()
        });
        if with_rules.len() < protection.max_mitigations as usize {
            return true;
        }
        let idle = with_rules.into_iter().filter(|position| self.idle_ms(*position, now) >= IDLE_MS);
        let Some(idlest) = idle.max_by_key(|position| self.idle_ms(*position, now)) else { return false };
        self.end(idlest, now);
        true
    }
}
