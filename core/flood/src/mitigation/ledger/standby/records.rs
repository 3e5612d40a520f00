//! Finds or starts the record for a node's report.

use std::collections::BTreeSet;

use sluice_policy::{Match, Protection, ProtectionMode};

use super::{REPORT_GAP_MS, describes};
use crate::detect::{CapturedPacket, Finding, MAX_EVIDENCE, Sources};
use crate::mine::{Packet, Pattern};
use crate::mitigation::ledger::Ledger;
use crate::mitigation::record::{Mitigation, MitigationKind, NodeDefence, NodeLimit};
use crate::standby::{Report, Traffic};

/// A protection can have this many active records for defences, and as many for limits.
const MAX_RECORDS: usize = 32;
const UNTRIED_TRUNCATION: &str =
    "an armed node first truncates a few queries, and stops if their sources come back over TCP";

/// A report in the terms of a record.
struct ReportedRule<'a> {
    protection: &'a Protection,
    report: &'a Report,
    evidence: &'a [CapturedPacket],
    /// The parsed evidence.
    packets: Vec<Packet>,
    pattern: Pattern,
    started: i64,
    ended: Option<i64>,
}

impl Ledger {
    /// Returns the position of the report's record, which it starts if that is due.
    pub(super) fn find_or_start_record(
        &mut self,
        protection: &Protection,
        node: &str,
        report: &Report,
        now: i64,
    ) -> Option<usize> {
        let reported = ReportedRule::new(protection, report, now);
        let existing = self
            .records
            .iter()
            .rposition(|record| reported.is_concurrent(record) && reported.has_rule_of(record));
        if existing.is_some() {
            return existing;
        }

        // Only a rule for a capacity has a limit.
        let is_consistent = report.rule.is_capacity() == report.limit.is_some();
        if !is_consistent
            || !reported.fits_mode()
            || !self.has_room_for(&reported)
            || self.has_mined_rule_for(&reported)
        {
            return None;
        }
        self.start_record(protection, reported.into_record(node), now);
        Some(self.records.len() - 1)
    }

    fn has_room_for(&self, reported: &ReportedRule) -> bool {
        let is_limit = reported.report.rule.is_capacity();
        let alike = self.active_positions(|record| {
            record.is_standby()
                && record.protection_uid == reported.protection.object.uid
                && record.is_limit() == is_limit
        });
        alike.len() < MAX_RECORDS
    }

    /// Whether a mined rule already describes the flood, so that the report needs no record.
    ///
    /// A rule that is still armed drops the part of the flood that the mined rules miss, so it needs a record of its own.
    fn has_mined_rule_for(&self, reported: &ReportedRule) -> bool {
        let is_armed = !reported.report.is_proposed && reported.ended.is_none();
        !is_armed
            && self
                .records
                .iter()
                .any(|record| reported.is_concurrent(record) && describes(record, reported.evidence))
    }
}

impl<'a> ReportedRule<'a> {
    fn new(protection: &'a Protection, report: &'a Report, now: i64) -> ReportedRule<'a> {
        let evidence = &report.evidence[..report.evidence.len().min(MAX_EVIDENCE)];
        let packets: Vec<Packet> = evidence.iter().filter_map(CapturedPacket::parse).collect();
        ReportedRule {
            protection,
            report,
            evidence,
            pattern: report.pattern(&packets),
            packets,
            started: now - i64::from(report.armed_ms_ago),
            ended: report.ended_ms_ago.map(|ms_ago| now - i64::from(ms_ago)),
        }
    }

    /// Whether the record belongs to the same protection, and overlaps the rule in time.
    fn is_concurrent(&self, record: &Mitigation) -> bool {
        if record.protection_uid != self.protection.object.uid {
            return false;
        }
        let Some(ended) = self.ended else { return record.is_active() };
        record.started <= ended + REPORT_GAP_MS
            && record.ended.is_none_or(|record_ended| record_ended >= self.started)
    }

    fn has_rule_of(&self, record: &Mitigation) -> bool {
        // Each node lists the sources that it sees.
        let match_of = |pattern: &Pattern| Match { sources: None, ..pattern.to_match() };
        record.is_standby()
            && record.is_limit() == self.report.rule.is_capacity()
            && (record.is_doubtful == self.report.is_doubtful() || record.is_approved)
            && record.target == self.report.rule.target.trunc()
            && record.patterns.iter().map(match_of).eq([match_of(&self.pattern)])
    }

    /// Whether the node has armed a truncation in the mode Approve. An approved limit for DNS queries brings the truncation with it.
    fn is_approved(&self) -> bool {
        self.report.rule.traffic == Traffic::Queries
            && self.protection.mode == ProtectionMode::Approve
            && !self.report.is_proposed
    }

    /// Whether the report is a proposal exactly if the mode calls for one. A node may still have the plan of another mode.
    fn fits_mode(&self) -> bool {
        let expects_proposal = self.protection.mode != ProtectionMode::Auto;
        self.report.is_doubtful() || self.is_approved() || self.report.is_proposed == expects_proposal
    }

    fn into_record(self, node: &str) -> Mitigation {
        let report = self.report;
        let is_doubtful = self.report.is_doubtful();
        let is_approved = self.is_approved();
        let is_proposed_truncation = report.rule.traffic == Traffic::Queries && report.is_proposed;
        let patterns = vec![self.pattern];
        let finding = Finding {
            target: report.rule.target.trunc(),
            sources: Sources::of(&Vec::from_iter(&self.packets), &patterns),
            patterns,
            rate: report.peak,
            remainder: is_proposed_truncation.then(|| UNTRIED_TRUNCATION.to_owned()),
            usual: report.usual.unwrap_or_default(),
            is_doubtful,
            evidence: self.evidence.to_vec(),
            ..Finding::default()
        };
        let armed_by = vec![node.to_owned()];
        let kind = match report.limit {
            Some(rate) => MitigationKind::Limit(NodeLimit {
                armed_by,
                rate,
                proposed_per_second: None,
                is_automatic: report.is_automatic && self.protection.limits_automatically(),
            }),
            None => MitigationKind::Defence(NodeDefence { armed_by, banned: BTreeSet::new() }),
        };
        Mitigation {
            kind,
            breakdown: report.breakdown.bounded(),
            is_approved,
            ..Mitigation::new(self.protection, finding, self.started)
        }
    }
}
