//! Corrects active mitigations by the reports of the detector and of the nodes that load their rules.

use std::net::IpAddr;
use std::sync::Arc;

use super::Ledger;
use crate::detect::{FloodReport, Mistake};
use crate::mine::{Name, Pattern};
use crate::mitigation::record::MitigationPhase;

impl Ledger {
    /// Applies the detector's report on a mitigation's rules. It lifts wrong ones, spares real senders and names, and extends
    /// confirmed rules to all nodes.
    pub fn review(&mut self, name: &str, report: &FloodReport, now: i64) {
        let Some(&position) = self.active_positions(|record| record.name == name).first() else { return };
        if let Some(quiet_ms) = report.quiet_ms {
            self.note_flood_seen(position, now - quiet_ms);
        }
        for position in
            self.active_positions(|record| record.name == name && record.phase != MitigationPhase::Rejected)
        {
            self.review_rules(position, report, now);
        }
    }

    /// Records whether nodes have rejected an enforced mitigation. A new failure is announced, because the flood still passes there.
    pub fn set_load_failure(&mut self, name: &str, failure: Option<String>) {
        for position in
            self.active_positions(|record| record.name == name && record.phase == MitigationPhase::Enforced)
        {
            let known = self.records[position].kind.load_failure();
            if known == failure.as_deref() {
                continue;
            }
            let is_new = known.is_none();
            // New figures of a known failure are committed with the next renewal.
            let record = if is_new || failure.is_none() {
                self.edit(position)
            } else {
                Arc::make_mut(&mut self.records[position])
            };
            let Some(rules) = record.kind.mined_mut() else { continue };
            rules.load_failure.clone_from(&failure);
            if is_new {
                self.changes.transitions.push(self.records[position].clone());
            }
        }
    }

    fn review_rules(&mut self, position: usize, report: &FloodReport, now: i64) {
        if !self.records[position].patterns.is_empty() {
            self.note_rate(position, report.at_nodes, now).flow_spec.clone_from(&report.flow_spec);
        }
        if report.is_confirmed
            && self.records[position].kind.sole_witness().is_some()
            && let Some(rules) = self.edit(position).kind.mined_mut()
        {
            rules.sole_witness = None;
        }
        if report.is_overridden && !self.records[position].is_overridden {
            self.edit(position).is_overridden = true;
            self.changes.transitions.push(self.records[position].clone());
        }

        for source in &report.regulars {
            self.spare_source(position, *source);
        }
        for name in &report.existing_names {
            self.pass_name(position, name);
        }

        if let Some(mistake) = report.mistake {
            let reason = match mistake {
                Mistake::Accepted => "the node answers the packets that the rules let through",
                Mistake::NoLongerRejected => {
                    "the node no longer rejects the packets that the rules let through"
                }
            };
            self.lift(position, reason, now);
        }
    }

    fn spare_source(&mut self, position: usize, source: IpAddr) {
        let Some(pattern) = self.records[position].patterns.first() else { return };
        if let Some(sparing) = pattern.also_sparing(source) {
            self.replace_pattern(position, 0, sparing);
        }
    }

    /// Makes the name an exception of the first pattern that can take it.
    fn pass_name(&mut self, position: usize, name: &Name) {
        for pattern_index in 0..self.records[position].patterns.len() {
            if let Some(passing) = self.records[position].patterns[pattern_index].also_passing(name) {
                self.replace_pattern(position, pattern_index, passing);
                return;
            }
        }
    }

    fn replace_pattern(&mut self, position: usize, pattern_index: usize, pattern: Pattern) {
        let record = self.edit(position);
        record.patterns[pattern_index] = pattern;
        record.revision += 1;
    }
}
