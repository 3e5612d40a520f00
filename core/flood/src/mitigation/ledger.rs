//! Starts, renews and ends mitigations.

mod attacks;
mod decisions;
mod escalate;
mod escalations;
mod node_pauses;
mod standby;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sluice_policy::{Protection, ProtectionMode};

use crate::detect::{Finding, FloodReport, Mistake, Peak, Rate, Sources};
use crate::mine::Pattern;
use crate::mitigation::record::{Mitigation, MitigationPhase};
use crate::mitigation::source_watch::SOURCES_MS;
use crate::tuning::TUNING;
pub use decisions::DecisionError;
pub use escalate::Network;
use escalations::Reading;

/// The shortest deadline. Half of it is left when it is renewed, which outlasts a leader election.
const MIN_LEASE_MS: i64 = 20_000;
/// At `maxMitigations`, a mitigation whose flood has paused for this long makes room for a new one.
const IDLE_MS: i64 = 2_000;
/// An unmitigated flood is only seen when it is analysed again, so it needs this much time to show that it continues.
const MIN_UNMITIGATED_MS: i64 = 3_000;
/// Unmitigated floods that one protection reports at a time.
const MAX_UNMITIGATED: usize = 16;
/// Ended mitigations are kept for a week, and at most this many. They outlive their protection.
const HISTORY: usize = 100;
const HISTORY_MS: i64 = 7 * 24 * 3600 * 1000;

#[derive(Debug, Default)]
pub struct Ledger {
    /// The oldest first.
    records: Vec<Arc<Mitigation>>,
    /// When each active mitigation's flood was last seen, by name.
    last_seen: BTreeMap<String, i64>,
    /// By the name of an active mitigation.
    readings: BTreeMap<String, Reading>,
    /// The rules that nodes have recently reported.
    armed: standby::ArmedRules,
    /// When the nodes were allowed to arm each proposed rule, by the name of its active record.
    allowed_at: BTreeMap<String, i64>,
    peaks: attacks::Peaks,
    /// The time of the last [`Ledger::advance`].
    now: i64,
    changes: Changes,
}

/// What has to be committed and announced.
#[derive(Debug, Default)]
pub struct Changes {
    /// Names of the records that changed or were removed.
    pub names: BTreeSet<String>,
    /// Each record as it was after it started, changed its phase, failed to load or ended.
    pub transitions: Vec<Arc<Mitigation>>,
}

/// What samples and counters say about an active mitigation.
#[derive(Clone, Copy, Debug, Default)]
pub struct Observation {
    pub rate: Rate,
    pub dropped: u64,
}

impl Ledger {
    /// Continues from committed records. Their floods count as seen now, so a new leader has time to see them itself.
    pub fn restore(records: impl IntoIterator<Item = Mitigation>, now: i64) -> Ledger {
        let mut records: Vec<_> = records.into_iter().map(Arc::new).collect();
        records.sort_by_key(|record| record.started);
        let active = records.iter().filter(|record| record.is_active());
        let last_seen = active.map(|record| (record.name.clone(), now)).collect();
        let mut ledger = Ledger { records, last_seen, now, ..Ledger::default() };
        for at in ledger.active(|record| record.deadline <= now) {
            ledger.end(at, ledger.records[at].deadline);
        }
        ledger
    }

    pub fn records(&self) -> &[Arc<Mitigation>] {
        &self.records
    }

    pub fn has_changes(&self) -> bool {
        !self.changes.names.is_empty()
    }

    pub fn take_changes(&mut self) -> Changes {
        let mut changes = std::mem::take(&mut self.changes);
        for announced in &mut changes.transitions {
            if let Some(record) = self.records.iter().find(|record| record.name == announced.name) {
                Arc::make_mut(announced).attack.clone_from(&record.attack);
            }
        }
        changes
    }

    /// Starts a mitigation, unless an active one already describes the finding.
    pub fn add(&mut self, protection: &Protection, mut finding: Finding, now: i64) {
        let uid = &protection.object.uid;
        if finding.patterns.is_empty() && self.awaits_defence(uid, &finding.evidence, now) {
            return;
        }
        let covering = self.active(|record| {
            record.protection_uid == *uid && record.target.contains(&finding.target) && !record.is_standby()
        });
        let rule_of = |pattern: &Pattern| (pattern.to_match(), pattern.spared().to_vec());
        let known: Vec<_> =
            covering.iter().flat_map(|at| self.records[*at].patterns.iter().map(rule_of)).collect();
        if !finding.patterns.is_empty() {
            finding.patterns.retain(|pattern| !known.contains(&rule_of(pattern)));
            if finding.patterns.is_empty() {
                return;
            }
            if let Some(&at) = covering.iter().find(|at| self.records[**at].can_take(&finding)) {
                let record = self.edit(at);
                record.patterns.extend(finding.patterns);
                (record.message, record.revision) = (finding.remainder, record.revision + 1);
                return;
            }
            if !self.make_room(protection, now) {
                let limit = protection.max_mitigations;
                finding.remainder = Some(format!(
                    "the protection already has {limit} mitigations: raise spec.maxMitigations"
                ));
                finding.patterns.clear();
            }
        }
        if finding.patterns.is_empty() {
            let unmitigated =
                self.active(|record| record.protection_uid == *uid && record.patterns.is_empty());
            if let Some(&at) = unmitigated.iter().find(|at| covering.contains(at)) {
                return self.continue_unmitigated(at, finding, now);
            }
            if unmitigated.len() >= MAX_UNMITIGATED {
                return;
            }
        }
        if !finding.patterns.is_empty() {
            // An earlier mitigation's message is about the part of the flood that this one drops.
            for at in covering {
                if !self.records[at].patterns.is_empty() && self.records[at].message.is_some() {
                    self.edit(at).message = None;
                }
            }
        }
        let record = Mitigation::new(protection, finding, now);
        self.last_seen.insert(record.name.clone(), now);
        self.start_record(protection, record, now);
    }

    fn continue_unmitigated(&mut self, at: usize, finding: Finding, now: i64) {
        if self.records[at].is_doubtful && !finding.is_doubtful {
            self.edit(at).is_doubtful = false;
        }
        let is_due = (now - self.idle_for(at, now)) / SOURCES_MS != now / SOURCES_MS;
        if is_due && self.records[at].target == finding.target {
            let record = Arc::make_mut(&mut self.records[at]);
            (record.sources, record.message) = (finding.sources, finding.remainder);
        }
        self.read(at, finding.rate, now);
        self.see(at, now);
        self.update(at, Observation { rate: finding.rate, dropped: 0 }, true, now);
    }

    /// Replaces the sources of an active record. They are committed with the next renewal.
    pub fn set_sources(&mut self, name: &str, sources: Sources) {
        if let Some(at) = self.active(|record| record.name == name).pop() {
            Arc::make_mut(&mut self.records[at]).sources = sources;
        }
    }

    /// Also ends the records that the new one replaces. If a part of the flood still has no rule, the detector reports that again.
    fn start_record(&mut self, protection: &Protection, record: Mitigation, now: i64) {
        let has_rule = !record.patterns.is_empty() && !record.is_doubtful;
        for at in self.active(|old| has_rule && old.protection_uid == record.protection_uid) {
            let old = &self.records[at];
            if (old.patterns.is_empty() && old.target == record.target)
                || (old.is_proposal() && standby::replaces(&record, old))
            {
                self.edit(at).message = Some("a later mitigation has a rule for this target".to_owned());
                self.end(at, now);
            }
        }
        let rejected =
            self.active(|old| old.phase == MitigationPhase::Rejected && standby::replaces(&record, old));
        let phase =
            rejected.first().map_or(phase_of(&record, protection.mode), |_| MitigationPhase::Rejected);
        self.peaks.of_records.insert(record.name.clone(), Peak::estimated(record.peak));
        self.records.push(Arc::new(record));
        self.renew(protection, now);
        self.set_phase(self.records.len() - 1, phase);
    }

    pub fn observe(&mut self, protection: &Protection, name: &str, seen: Observation, now: i64) {
        let floor = Rate {
            packets_per_second: protection.threshold.packets_per_second as f64,
            bits_per_second: protection.threshold.bits_per_second as f64,
        };
        for at in self.active(|record| record.name == name) {
            self.update(at, seen, seen.rate.exceeds(floor.scaled(TUNING.release_share)), now);
        }
    }

    /// Applies what the samples say about a mitigation's rules: it lifts wrong ones, spares real senders and names, and extends confirmed rules to
    /// all nodes.
    pub fn review(&mut self, name: &str, report: &FloodReport, now: i64) {
        for (at, quiet_ms) in self.active(|record| record.name == name).into_iter().zip(report.quiet_ms) {
            self.see(at, now - quiet_ms);
        }
        for at in self.active(|record| record.name == name && record.phase != MitigationPhase::Rejected) {
            if !self.records[at].patterns.is_empty() {
                self.read(at, report.at_nodes, now).flow_spec.clone_from(&report.flow_spec);
            }
            if report.is_confirmed && self.records[at].sole_witness.is_some() {
                self.edit(at).sole_witness = None;
            }
            if report.is_overridden && !self.records[at].is_overridden {
                self.edit(at).is_overridden = true;
                self.changes.transitions.push(self.records[at].clone());
            }
            for source in &report.regulars {
                if let Some(sparing) =
                    self.records[at].patterns.first().and_then(|one| one.also_sparing(*source))
                {
                    let record = self.edit(at);
                    (record.patterns[0], record.revision) = (sparing, record.revision + 1);
                }
            }
            for name in &report.existing_names {
                let patterns = &self.records[at].patterns;
                if let Some((position, passing)) = patterns
                    .iter()
                    .enumerate()
                    .find_map(|(position, one)| Some((position, one.also_passing(name)?)))
                {
                    let record = self.edit(at);
                    (record.patterns[position], record.revision) = (passing, record.revision + 1);
                }
            }
            if let Some(mistake) = report.mistake {
                let reason = match mistake {
                    Mistake::Accepted => "the node answers the packets that the rules let through",
                    Mistake::NoLongerRejected => {
                        "the node no longer rejects the packets that the rules let through"
                    }
                };
                let record = self.edit(at);
                (record.is_lifted, record.message) = (true, Some(format!("lifted, because {reason}")));
                self.end(at, now);
            }
        }
    }

    /// Records whether nodes have rejected an enforced mitigation. A new failure is announced, because the flood still passes there.
    pub fn set_load_failure(&mut self, name: &str, failure: Option<String>) {
        for at in self.active(|record| record.name == name && record.phase == MitigationPhase::Enforced) {
            match (&self.records[at].load_failure, &failure) {
                (None, Some(_)) => {
                    self.edit(at).load_failure.clone_from(&failure);
                    self.changes.transitions.push(self.records[at].clone());
                }
                (Some(_), None) => self.edit(at).load_failure = None,
                // New figures are committed with the next renewal.
                (Some(known), Some(new)) if known != new => {
                    Arc::make_mut(&mut self.records[at]).load_failure.clone_from(&failure);
                }
                _ => {}
            }
        }
    }

    /// Follows the time and the protections: ends, renews and forgets mitigations, and applies a changed mode.
    pub fn advance(&mut self, protections: &[&Protection], now: i64) {
        let find = |uid: &str| protections.iter().find(|protection| protection.object.uid == uid);
        self.count_passed(now);
        self.now = now;
        self.advance_escalations(protections, now);
        self.armed.forget_silent(now);
        for at in self.active(|_| true) {
            let record = self.records[at].clone();
            let is_wanted = |protection: &&&Protection| {
                let least = if record.patterns.is_empty() { MIN_UNMITIGATED_MS } else { 0 };
                let mut defences = record.patterns.iter().filter_map(Pattern::defence);
                let is_allowed = !defences.any(|defence| protection.disabled_defences.contains(&defence));
                let is_recent = if record.is_standby() {
                    self.is_still_armed(at, protection, now)
                } else {
                    self.idle_for(at, now) < hold_down(protection).max(least)
                };
                is_target(protection, &record)
                    && is_allowed
                    && (is_recent || self.is_hidden(&record, now - hold_down(protection)))
            };
            let Some(protection) = find(&record.protection_uid).filter(is_wanted) else {
                self.end(at, now);
                continue;
            };
            if record.deadline - now < lease(protection) / 2 {
                self.renew(protection, now);
            }
            if record.is_automatic && !protection.limits_automatically() {
                self.edit(at).is_automatic = false;
            }
            let phase = phase_of(&self.records[at], protection.mode);
            if phase != record.phase {
                self.set_phase(at, phase);
            }
        }
        self.group_attacks(now);
        let mut excess =
            self.records.iter().filter(|record| !record.is_active()).count().saturating_sub(HISTORY);
        self.records.retain(|record| {
            let is_forgotten = record.ended.is_some_and(|ended| excess > 0 || now - ended > HISTORY_MS);
            if is_forgotten {
                excess = excess.saturating_sub(1);
                self.changes.names.insert(record.name.clone());
            }
            !is_forgotten
        });
    }

    /// Returns the positions of the active records that satisfy `is_wanted`, except escalations.
    fn active(&self, is_wanted: impl Fn(&Mitigation) -> bool) -> Vec<usize> {
        (0..self.records.len())
            .filter(|at| {
                self.records[*at].is_active()
                    && self.records[*at].escalation.is_none()
                    && is_wanted(&self.records[*at])
            })
            .collect()
    }

    fn idle_for(&self, at: usize, now: i64) -> i64 {
        self.last_seen.get(&self.records[at].name).map_or(0, |seen| now - seen)
    }

    /// The figures are committed with the next renewal.
    fn update(&mut self, at: usize, seen: Observation, continues: bool, now: i64) {
        if continues {
            self.measure(at, |peak| peak.add(seen.rate));
        }
        let record = Arc::make_mut(&mut self.records[at]);
        record.dropped = record.dropped.max(seen.dropped);
        if continues {
            self.last_seen.insert(record.name.clone(), now);
        }
    }

    /// Returns whether the protection can have another mitigation with rules.
    fn make_room(&mut self, protection: &Protection, now: i64) -> bool {
        let with_rules = self.active(|record| {
            record.protection_uid == protection.object.uid
                && !record.patterns.is_empty()
                && !record.is_standby()
        });
        if with_rules.len() < protection.max_mitigations as usize {
            return true;
        }
        let idle = with_rules.into_iter().filter(|at| self.idle_for(*at, now) >= IDLE_MS);
        let Some(idlest) = idle.max_by_key(|at| self.idle_for(*at, now)) else { return false };
        self.end(idlest, now);
        true
    }

    /// Gives all of a protection's mitigations one deadline, because a node keeps plans for only four.
    fn renew(&mut self, protection: &Protection, now: i64) {
        for at in self.active(|record| record.protection_uid == protection.object.uid) {
            self.edit(at).deadline = now + lease(protection);
        }
    }

    fn end(&mut self, at: usize, now: i64) {
        self.edit(at).ended = Some(now);
        self.last_seen.remove(&self.records[at].name);
        self.peaks.of_records.remove(&self.records[at].name);
        self.allowed_at.remove(&self.records[at].name);
        self.readings.remove(&self.records[at].name);
        let is_rejected = self.records[at].phase == MitigationPhase::Rejected;
        self.set_phase(at, if is_rejected { MitigationPhase::Rejected } else { MitigationPhase::Expired });
    }

    fn set_phase(&mut self, at: usize, phase: MitigationPhase) {
        // A new record has the revision 0.
        if phase == MitigationPhase::Enforced
            && self.records[at].revision > 0
            && self.records[at].is_proposal()
        {
            self.allowed_at.insert(self.records[at].name.clone(), self.now);
        }
        let record = self.edit(at);
        (record.phase, record.revision) = (phase, record.revision + 1);
        (record.load_failure, record.node_pause) = (None, None);
        self.changes.transitions.push(self.records[at].clone());
    }

    fn edit(&mut self, at: usize) -> &mut Mitigation {
        self.changes.names.insert(self.records[at].name.clone());
        Arc::make_mut(&mut self.records[at])
    }
}

fn phase_of(record: &Mitigation, mode: ProtectionMode) -> MitigationPhase {
    match mode {
        _ if record.phase == MitigationPhase::Rejected => MitigationPhase::Rejected,
        ProtectionMode::Observe if record.is_limit() => MitigationPhase::Observed,
        _ if record.is_in_doubt() => MitigationPhase::Doubtful,
        _ if record.patterns.is_empty() => MitigationPhase::Unmitigated,
        ProtectionMode::Observe => MitigationPhase::Observed,
        ProtectionMode::Approve if !record.is_approved => MitigationPhase::AwaitingApproval,
        ProtectionMode::Approve | ProtectionMode::Auto => MitigationPhase::Enforced,
    }
}

fn is_target(protection: &Protection, record: &Mitigation) -> bool {
    protection.targets.is_empty() || protection.targets.iter().any(|net| net.contains(&record.target))
}

fn hold_down(protection: &Protection) -> i64 {
    i64::try_from(protection.hold_down.as_millis()).unwrap_or(i64::MAX)
}

fn lease(protection: &Protection) -> i64 {
    hold_down(protection).saturating_mul(2).max(MIN_LEASE_MS)
}
