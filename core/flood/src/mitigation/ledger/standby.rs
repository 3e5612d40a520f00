//! Records the rules that nodes have armed or proposed. The nodes keep control of those rules.

use std::collections::BTreeMap;
use std::sync::Arc;

use sluice_plan::FlowLimit;
use sluice_policy::{Defence, Match, Protection, ProtectionMode};

use super::{Ledger, hold_down};
use crate::detect::{CapturedPacket, Finding, MAX_EVIDENCE, Rate, Sources};
use crate::mine::{Packet, Pattern};
use crate::mitigation::record::{Mitigation, MitigationPhase};
use crate::standby::{Report, Rule, Traffic};

/// The longest gap between the reports of a connected node.
const REPORT_GAP_MS: i64 = 3_000;
/// The figures of an active record are committed this often.
const FIGURES_MS: i64 = 5_000;
/// A new rule must reach the nodes and use up its sources' allowances, and the detector must forget the samples that no rule has met.
const ARMING_MS: i64 = 8_000;
/// A rule is forgotten after this time without a report.
const SILENT_MS: i64 = 60_000;
/// Active records of one protection, for defences and again for limits.
const MAX_RECORDS: usize = 32;
/// The nodes that a record names.
pub(super) const MAX_NAMED: usize = 16;
/// The rules that the ledger follows, over all nodes.
const MAX_FOLLOWED: usize = 65_536;

/// By node, rule and the id of the report.
#[derive(Debug, Default)]
pub(super) struct ArmedRules(BTreeMap<(String, Rule, i64), ArmedRule>);

#[derive(Debug)]
struct ArmedRule {
    /// The name of its record.
    record: String,
    dropped: u64,
    rate: Rate,
    limit: Option<FlowLimit>,
    /// The peak of a flood that was over before its first report, so that the leader has no samples of it.
    unseen_peak: Rate,
    has_ended: bool,
    reported_at: i64,
}

impl ArmedRules {
    pub fn forget_silent(&mut self, now: i64) {
        self.0.retain(|_, armed| now - armed.reported_at < SILENT_MS);
    }

    /// Adds up the nodes. One node may have armed the rule several times in a row.
    fn unseen_peak(&self, record: &str) -> Rate {
        let mut peaks = BTreeMap::<&str, Rate>::new();
        for ((node, ..), armed) in self.0.iter().filter(|(_, armed)| armed.record == record) {
            let peak = peaks.entry(node).or_default();
            *peak = peak.max(armed.unseen_peak);
        }
        peaks.into_values().fold(Rate::default(), Rate::plus)
    }

    /// Returns the current rate of a record's flood on all nodes.
    pub fn rate(&self, record: &str, now: i64) -> Rate {
        let current =
            self.of(record).filter(|armed| !armed.has_ended && now - armed.reported_at < REPORT_GAP_MS);
        current.map(|armed| armed.rate).fold(Rate::default(), Rate::plus)
    }

    fn of(&self, record: &str) -> impl Iterator<Item = &ArmedRule> {
        self.0.values().filter(move |armed| armed.record == record)
    }
}

impl Ledger {
    /// Takes a node's report. It gets a record unless a mitigation already describes its flood.
    pub fn adopt(&mut self, protection: &Protection, node: &str, report: &Report, now: i64) {
        let key = (node.to_owned(), report.rule, report.id);
        if let Some(armed) = self.armed.0.get_mut(&key).filter(|armed| armed.has_ended) {
            armed.reported_at = now;
            return;
        }
        let dropped_before = self.armed.0.get(&key).map(|armed| armed.dropped);
        let is_allowed =
            !protection.disabled_defences.contains(&report.rule.traffic.description().switch.into())
                && (protection.targets.is_empty()
                    || protection.targets.iter().any(|net| net.contains(&report.rule.target)))
                && (dropped_before.is_some() || self.armed.0.len() < MAX_FOLLOWED);
        let Some(at) = is_allowed.then(|| self.record_of(protection, node, report, now)).flatten() else {
            return;
        };
        let (name, has_ended) = (self.records[at].name.clone(), report.ended_ms_ago.is_some());
        let (dropped, limit) = (report.dropped, report.limit);
        let [began, last_seen] =
            report.flood_ms_ago.unwrap_or([report.armed_ms_ago, report.ended_ms_ago.unwrap_or(0)]);
        let first = || report.peak.scaled(f64::from(i64::from(last_seen) > REPORT_GAP_MS));
        let unseen_peak = self.armed.0.get(&key).map_or_else(first, |armed| armed.unseen_peak);
        let armed = ArmedRule {
            record: name.clone(),
            dropped,
            rate: report.rate,
            limit,
            unseen_peak,
            has_ended,
            reported_at: now,
        };
        let reported_before = self.armed.0.insert(key, armed).map(|before| before.reported_at);
        if reported_before.is_some_and(|before| before / FIGURES_MS != now / FIGURES_MS) {
            let record = self.edit(at);
            // An approval must not follow the limits that nodes report.
            if !record.is_approved && record.limit != limit {
                let limits = self.armed.of(&name).filter(|armed| !armed.has_ended);
                let largest = limits.filter_map(|armed| armed.limit).max_by_key(|limit| limit.per_second);
                self.edit(at).limit = largest.or(self.records[at].limit);
            }
        }
        self.adopt_limit(at, protection, report);
        let record = &self.records[at];
        if record.armed_by.len() < MAX_NAMED && !record.armed_by.iter().any(|named| named == node) {
            self.edit(at).armed_by.push(node.to_owned());
        }
        [began, last_seen].into_iter().for_each(|ago| self.see(at, now - i64::from(ago)));
        // The first report of a rule has only an estimate.
        if has_ended || dropped_before.is_some() || unseen_peak != Rate::default() {
            let unseen = if dropped_before.is_none() { self.armed.unseen_peak(&name) } else { unseen_peak };
            self.measure(at, |peak| peak.raise(report.peak.max(unseen)));
        }
        let record = Arc::make_mut(&mut self.records[at]);
        record.listed.extend(report.banned.iter().take(MAX_FOLLOWED.saturating_sub(record.listed.len())));
        if let Some(pattern) = record
            .patterns
            .first_mut()
            .filter(|one| !report.banned.is_empty() && one.defence() == Some(Defence::HeavySources))
        {
            pattern.list_sources(record.listed.iter().copied());
        }
        record.dropped = match dropped_before {
            Some(before) => record.dropped.saturating_add(report.dropped.saturating_sub(before)),
            // An earlier leader may have counted a part of it.
            None => record
                .dropped
                .max(self.armed.of(&name).map(|armed| armed.dropped).fold(0, u64::saturating_add)),
        };
        if !has_ended {
            self.last_seen.insert(name, now);
        } else if self.armed.of(&name).all(|armed| armed.has_ended) {
            if report.is_lifted {
                let message = match report.rule.traffic {
                    Traffic::Queries => {
                        "lifted, because the sources are real resolvers, or TCP port 53 fails"
                    }
                    _ => "lifted, because the node receives the packets that the rule lets through",
                };
                let record = self.edit(at);
                (record.is_lifted, record.message) = (true, Some(message.to_owned()));
            }
            let record = &self.records[at];
            if record.is_active() && record.phase != MitigationPhase::Rejected && !record.is_approved {
                self.end(at, now - i64::from(report.ended_ms_ago.unwrap_or_default()));
            }
        }
    }

    /// Notes the heaviest sources, and that a node enforces a proposed limit by itself.
    fn adopt_limit(&mut self, at: usize, protection: &Protection, report: &Report) {
        if !report.breakdown.is_empty() {
            // They are committed with the next figures.
            Arc::make_mut(&mut self.records[at]).breakdown = report.breakdown.bounded();
        }
        let record = &self.records[at];
        let is_enforced =
            report.is_automatic && report.ended_ms_ago.is_none() && protection.limits_automatically();
        if is_enforced && !record.is_automatic && !record.is_approved {
            let record = self.edit(at);
            record.is_automatic = true;
            record.limit = report.limit;
        }
    }

    /// Returns the position of the report's record, which it starts if that is due.
    fn record_of(&mut self, protection: &Protection, node: &str, report: &Report, now: i64) -> Option<usize> {
        let evidence = &report.evidence[..report.evidence.len().min(MAX_EVIDENCE)];
        let packets: Vec<Packet> =
            evidence.iter().filter_map(|one| Packet::parse(&one.bytes, one.length)).collect();
        let (pattern, target) = (report.pattern(&packets), report.rule.target.trunc());
        let (started, ended) =
            (now - i64::from(report.armed_ms_ago), report.ended_ms_ago.map(|ago| now - i64::from(ago)));
        let is_concurrent = |record: &Mitigation| {
            record.protection_uid == protection.object.uid
                && match ended {
                    None => record.is_active(),
                    Some(ended) => {
                        record.started <= ended + REPORT_GAP_MS
                            && record.ended.is_none_or(|own| own >= started)
                    }
                }
        };
        let is_capacity = report.rule.is_capacity();
        // Outside the mode Auto, an agent of release 0.7.0 only proposes a share that it would otherwise arm.
        let is_doubtful = report.is_doubtful() && !(report.share.is_some() && protection.has_automatic_share);
        // Each node lists the sources that it sees.
        let rule_of = |pattern: &Pattern| Match { sources: None, ..pattern.to_match() };
        let is_own = |record: &Mitigation| {
            record.is_standby()
                && record.limit.is_some() == is_capacity
                && (record.is_doubtful == is_doubtful || record.is_approved)
                && record.target == target
                && record.patterns.iter().map(rule_of).eq([rule_of(&pattern)])
        };
        if let Some(at) = self.records.iter().rposition(|record| is_concurrent(record) && is_own(record)) {
            return Some(at);
        }
        let is_alike = |record: &Mitigation| {
            record.is_standby()
                && record.protection_uid == protection.object.uid
                && record.is_limit() == (is_capacity || report.share.is_some())
        };
        let has_room = self.active(is_alike).len() < MAX_RECORDS;
        // An approved limit for DNS queries brings the truncation with it.
        let is_approved = report.rule.traffic == Traffic::Queries
            && protection.mode == ProtectionMode::Approve
            && !report.is_proposed;
        // A node may still have the plan of another mode.
        let fits_mode = report.is_doubtful()
            || is_approved
            || report.is_proposed != (protection.mode == ProtectionMode::Auto);
        // A rule that is still armed drops the part of the flood that the mined rules miss, so it needs a record of its own.
        let is_armed = !report.is_proposed && ended.is_none();
        let is_described = !is_armed
            && self.records.iter().any(|record| is_concurrent(record) && describes(record, evidence));
        (has_room && fits_mode && is_capacity == report.limit.is_some() && !is_described).then_some(())?;
        let patterns = vec![pattern];
        let finding = Finding {
            target,
            sources: Sources::of(&Vec::from_iter(&packets), &patterns),
            patterns,
            rate: report.peak,
            remainder: (report.rule.traffic == Traffic::Queries && report.is_proposed).then(|| {
                "an armed node first truncates a few queries, and stops if their sources come back over TCP".to_owned()
            }),
            usual: report.usual.unwrap_or_default(),
            is_doubtful,
            evidence: evidence.to_vec(),
            ..Finding::default()
        };
        let record = Mitigation {
            armed_by: vec![node.to_owned()],
            limit: report.limit,
            is_automatic: report.is_automatic && protection.limits_automatically(),
            breakdown: report.breakdown.bounded(),
            share: report.share,
            is_approved,
            ..Mitigation::new(protection, finding, started)
        };
        self.start_record(protection, record, now);
        Some(self.records.len() - 1)
    }

    /// Whether these packets belong to a defence that is proposed, or that the nodes have only just begun to arm.
    pub(super) fn awaits_defence(&self, protection_uid: &str, evidence: &[CapturedPacket], now: i64) -> bool {
        self.records.iter().filter(|record| record.protection_uid == protection_uid).any(|record| {
            let is_arming = record.is_standby()
                && now - self.allowed_at.get(&record.name).unwrap_or(&record.started) < ARMING_MS
                && !record.is_in_doubt();
            (is_arming || record.is_proposal()) && matches_most(record, evidence)
        })
    }

    /// A node that is cut off may still have the rule, so its silence ends the record only after `holdDown`.
    pub(super) fn is_still_armed(&self, at: usize, protection: &Protection, now: i64) -> bool {
        let record = &self.records[at];
        let have_all_ended = self.armed.of(&record.name).map(|armed| armed.has_ended).min() == Some(true);
        let is_over = have_all_ended && record.phase == MitigationPhase::Enforced;
        self.idle_for(at, now)
            < if is_over { REPORT_GAP_MS } else { hold_down(protection).max(REPORT_GAP_MS) }
    }
}

/// Whether the record has mined rules for the nodes that match most of these packets.
fn describes(record: &Mitigation, evidence: &[CapturedPacket]) -> bool {
    !record.is_standby() && matches_most(record, evidence)
}

/// Whether `mined` has the leader's rules for the flood of a node's rule.
pub(super) fn replaces(mined: &Mitigation, record: &Mitigation) -> bool {
    record.is_standby() && record.protection_uid == mined.protection_uid && describes(mined, &record.evidence)
}

fn matches_most(record: &Mitigation, evidence: &[CapturedPacket]) -> bool {
    let matches = |packet: &Packet| {
        record.target.contains(&packet.destination())
            && record.patterns.iter().any(|one| !one.is_for_routers && one.matches(packet))
    };
    let packets = evidence.iter().filter_map(|one| Packet::parse(&one.bytes, one.length));
    packets.filter(matches).count() * 2 > evidence.len()
}
