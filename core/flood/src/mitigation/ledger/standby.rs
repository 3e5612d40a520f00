//! Records the rules that nodes have armed or proposed. The nodes keep control of those rules.

mod records;

use std::collections::BTreeMap;
use std::sync::Arc;

use sluice_plan::FlowLimit;
use sluice_policy::{Defence, Protection};

use super::{Ledger, hold_down_ms};
use crate::detect::{CapturedPacket, Rate};
use crate::mine::Packet;
use crate::mitigation::record::{Mitigation, MitigationKind, MitigationPhase, NodeDefence, NodeLimit};
use crate::standby::{Report, Rule, Traffic};

/// The longest gap between the reports of a connected node.
const REPORT_GAP_MS: i64 = 3_000;
/// The figures of an active record are committed this often.
const FIGURES_MS: i64 = 5_000;
/// A new rule must reach the nodes and use up its sources' allowances, and the detector must forget the samples that no rule has met.
const ARMING_MS: i64 = 8_000;
/// A rule is forgotten after this time without a report.
const SILENT_MS: i64 = 60_000;

/// The number of nodes that a record names.
pub(super) const MAX_NAMED: usize = 16;
/// The number of rules that the ledger follows, over all nodes.
const MAX_FOLLOWED: usize = 65_536;

#[derive(Debug, Default)]
pub(super) struct ArmedRules(BTreeMap<Arming, ArmedRule>);

/// Identifies one time that a node has armed or proposed a rule.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Arming {
    node: String,
    rule: Rule,
    report_id: i64,
}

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

    /// Stores the figures of a report for the record with this name. Returns those of the node's previous report on the same rule.
    fn store_report(&mut self, arming: Arming, record: &str, report: &Report, now: i64) -> Option<ArmedRule> {
        let unseen_peak = match self.0.get(&arming) {
            Some(previous) => previous.unseen_peak,
            None => unseen_peak_of(report),
        };
        let armed = ArmedRule {
            record: record.to_owned(),
            dropped: report.dropped,
            rate: report.rate,
            limit: report.limit,
            unseen_peak,
            has_ended: report.ended_ms_ago.is_some(),
            reported_at: now,
        };
        self.0.insert(arming, armed)
    }

    /// Adds up the unseen peaks of a record's nodes. One node may have armed the rule several times in a row.
    fn unseen_peak(&self, record: &str) -> Rate {
        let mut peaks = BTreeMap::<&str, Rate>::new();
        for (Arming { node, .. }, armed) in self.0.iter().filter(|(_, armed)| armed.record == record) {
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

    /// Returns the sum of the packets that the nodes have dropped for a record.
    fn dropped(&self, record: &str) -> u64 {
        self.of(record).map(|armed| armed.dropped).fold(0, u64::saturating_add)
    }

    fn of(&self, record: &str) -> impl Iterator<Item = &ArmedRule> {
        self.0.values().filter(move |armed| armed.record == record)
    }
}

impl Ledger {
    /// Takes a node's report. It gets a record unless a mitigation already describes its flood.
    pub fn adopt(&mut self, protection: &Protection, node: &str, report: &Report, now: i64) {
        let arming = Arming { node: node.to_owned(), rule: report.rule, report_id: report.id };
        let is_new = !self.armed.0.contains_key(&arming);
        if is_new && self.armed.0.len() >= MAX_FOLLOWED {
            return;
        }
        // A node repeats its final report, because nothing confirms a report. Only the first one counts.
        if let Some(armed) = self.armed.0.get_mut(&arming)
            && armed.has_ended
        {
            armed.reported_at = now;
            return;
        }
        if !allows(protection, &report.rule) {
            return;
        }
        let Some(position) = self.find_or_start_record(protection, node, report, now) else { return };
        let name = self.records[position].name.clone();

        let previous = self.armed.store_report(arming, &name, report, now);
        let are_figures_due =
            previous.as_ref().is_some_and(|previous| previous.reported_at / FIGURES_MS != now / FIGURES_MS);
        if are_figures_due {
            self.commit_figures(position, report);
        }
        self.adopt_limit(position, protection, report);
        self.add_arming_node(position, node);
        let [began_ms_ago, seen_ms_ago] = report.flood_ms_ago;
        self.note_flood_seen(position, now - i64::from(began_ms_ago));
        self.note_flood_seen(position, now - i64::from(seen_ms_ago));
        self.adopt_peak(position, report, previous.as_ref());
        self.adopt_drops(position, report, previous.as_ref());

        if report.ended_ms_ago.is_none() {
            self.last_seen.insert(name, now);
        } else if self.armed.of(&name).all(|armed| armed.has_ended) {
            self.adopt_last_ending(position, report, now);
        }
    }

    /// Raises the record's peak to the reported one. `previous` is the node's last report on the same rule.
    fn adopt_peak(&mut self, position: usize, report: &Report, previous: Option<&ArmedRule>) {
        let unseen_peak = match previous {
            Some(previous) => previous.unseen_peak,
            None => {
                // The first report of a flood that is still running has only an estimate.
                let is_running = report.ended_ms_ago.is_none() && unseen_peak_of(report) == Rate::default();
                if is_running {
                    return;
                }
                self.armed.unseen_peak(&self.records[position].name)
            }
        };
        self.update_peak(position, |peak| peak.raise(report.peak.max(unseen_peak)));
    }

    /// Adds the node's banned sources, and the packets that it has dropped since its `previous` report.
    fn adopt_drops(&mut self, position: usize, report: &Report, previous: Option<&ArmedRule>) {
        let record = Arc::make_mut(&mut self.records[position]);
        list_banned_sources(record, report);
        record.dropped = match previous {
            Some(previous) => record.dropped.saturating_add(report.dropped.saturating_sub(previous.dropped)),
            // An earlier leader may have counted a part of it.
            None => record.dropped.max(self.armed.dropped(&record.name)),
        };
    }

    /// Marks the record as changed, and updates its limit to the largest that a node has.
    fn commit_figures(&mut self, position: usize, report: &Report) {
        let record = self.edit(position);
        // An approval must not follow the limits that nodes report.
        if record.is_approved || record.kind.limit().map(|limit| limit.rate) == report.limit {
            return;
        }
        let running = self.armed.of(&self.records[position].name).filter(|armed| !armed.has_ended);
        let largest = running.filter_map(|armed| armed.limit).max_by_key(|limit| limit.per_second);
        if let Some(rate) = largest
            && let Some(limit) = self.edit(position).kind.limit_mut()
        {
            limit.rate = rate;
        }
    }

    fn add_arming_node(&mut self, position: usize, node: &str) {
        let armed_by = self.records[position].kind.armed_by();
        if armed_by.len() < MAX_NAMED
            && !armed_by.iter().any(|named| named == node)
            && let MitigationKind::Defence(NodeDefence { armed_by, .. })
            | MitigationKind::Limit(NodeLimit { armed_by, .. }) = &mut self.edit(position).kind
        {
            armed_by.push(node.to_owned());
        }
    }

    /// Takes the report of the last node that had the rule. The record ends, unless a user has decided on it.
    fn adopt_last_ending(&mut self, position: usize, report: &Report, now: i64) {
        if report.is_lifted {
            let message = match report.rule.traffic {
                Traffic::Queries => "lifted, because the sources are real resolvers, or TCP port 53 fails",
                _ => "lifted, because the node receives the packets that the rule lets through",
            };
            let record = self.edit(position);
            record.is_lifted = true;
            record.message = Some(message.to_owned());
        }
        let record = &self.records[position];
        if record.is_active() && record.phase != MitigationPhase::Rejected && !record.is_approved {
            self.end(position, now - i64::from(report.ended_ms_ago.unwrap_or_default()));
        }
    }

    /// Notes the heaviest sources, and that a node enforces a proposed limit by itself.
    fn adopt_limit(&mut self, position: usize, protection: &Protection, report: &Report) {
        if !report.breakdown.is_empty() {
            // They are committed with the next figures.
            Arc::make_mut(&mut self.records[position]).breakdown = report.breakdown.bounded();
        }
        let record = &self.records[position];
        let is_enforced =
            report.is_automatic && report.ended_ms_ago.is_none() && protection.limits_automatically();
        if is_enforced
            && !record.kind.is_automatic_limit()
            && !record.is_approved
            && let Some(rate) = report.limit
            && let Some(limit) = self.edit(position).kind.limit_mut()
        {
            limit.is_automatic = true;
            limit.rate = rate;
        }
    }

    /// Whether these packets belong to a defence that is proposed, or that the nodes have only just begun to arm.
    pub(super) fn awaits_defence(&self, protection_uid: &str, evidence: &[CapturedPacket], now: i64) -> bool {
        self.records.iter().filter(|record| record.protection_uid == protection_uid).any(|record| {
            let allowed_at = self.allowed_at.get(&record.name).unwrap_or(&record.started);
            let is_arming = record.is_standby() && now - allowed_at < ARMING_MS && !record.is_in_doubt();
            (is_arming || record.is_proposal()) && matches_most(record, evidence)
        })
    }

    /// Whether a node may still have the record's rule.
    /// A node that is cut off keeps it, so its silence ends the record only after `holdDown`.
    pub(super) fn is_still_armed(&self, position: usize, protection: &Protection, now: i64) -> bool {
        let record = &self.records[position];
        let has_reports = self.armed.of(&record.name).next().is_some();
        let have_all_ended = has_reports && self.armed.of(&record.name).all(|armed| armed.has_ended);
        let is_over = have_all_ended && record.phase == MitigationPhase::Enforced;
        let max_idle_ms = if is_over { REPORT_GAP_MS } else { hold_down_ms(protection).max(REPORT_GAP_MS) };
        self.idle_ms(position, now) < max_idle_ms
    }
}

/// Takes the first report on a rule. Returns its peak if the flood was already over, and otherwise zero.
fn unseen_peak_of(report: &Report) -> Rate {
    let [_, seen_ms_ago] = report.flood_ms_ago;
    if i64::from(seen_ms_ago) > REPORT_GAP_MS { report.peak } else { Rate::default() }
}

/// Whether the protection has the rule's defence and its target.
fn allows(protection: &Protection, rule: &Rule) -> bool {
    let defence: Defence = rule.traffic.description().switch.into();
    let is_protected =
        protection.targets.is_empty() || protection.targets.iter().any(|net| net.contains(&rule.target));
    is_protected && !protection.disabled_defences.contains(&defence)
}

fn list_banned_sources(record: &mut Mitigation, report: &Report) {
    if report.banned.is_empty() {
        return;
    }
    let MitigationKind::Defence(NodeDefence { banned, .. }) = &mut record.kind else { return };
    let room = MAX_FOLLOWED.saturating_sub(banned.len());
    banned.extend(report.banned.iter().take(room));
    if let Some(pattern) = record.patterns.first_mut()
        && pattern.defence() == Some(Defence::HeavySources)
    {
        pattern.list_sources(banned.iter().copied());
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

/// Whether the record's rules for the nodes match more than half of these packets.
fn matches_most(record: &Mitigation, evidence: &[CapturedPacket]) -> bool {
    let matches = |packet: &Packet| {
        record.target.contains(&packet.destination())
            && record.patterns.iter().any(|pattern| !pattern.is_for_routers && pattern.matches(packet))
    };
    let packets = evidence.iter().filter_map(CapturedPacket::parse);
    packets.filter(matches).count() * 2 > evidence.len()
}
