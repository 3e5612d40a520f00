//! Starts, renews and ends mitigations.

mod attacks;
mod decisions;
mod escalate;
mod escalations;
mod filtered;
mod findings;
mod node_pauses;
mod outcomes;
mod review;
mod services;
mod standby;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sluice_policy::{Protection, ProtectionMode};

use crate::detect::{Peak, Rate, Sources};
use crate::mine::Pattern;
use crate::mitigation::record::{Mitigation, MitigationPhase, vectors_of};
use crate::mitigation::traffic::RecentTraffic;
use crate::standby::CONNECTIONS_VECTOR;
use crate::tuning::TUNING;
pub use decisions::DecisionError;
pub use escalate::Network;
use escalations::Reading;

/// The shortest deadline. Half of it is left when it is renewed, which outlasts a leader election.
const MIN_LEASE_MS: i64 = 20_000;
/// An unmitigated flood is only seen when it is analysed again, so it needs this much time to show that it continues.
const MIN_UNMITIGATED_MS: i64 = 3_000;
/// The number of ended mitigations that are kept. They outlive their protection.
const MAX_HISTORY: usize = 100;
/// An ended mitigation is kept for at most a week.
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
    /// By protection uid.
    traffic: BTreeMap<String, RecentTraffic>,
    /// By the name of an enforced record.
    enforced_since: BTreeMap<String, i64>,
    /// When the webhooks last got an attack's outcome, by its id.
    notified_at: BTreeMap<String, i64>,
    /// The time of the last report of each disconnected node.
    silent_nodes: BTreeMap<String, i64>,
    /// The time of the last [`Ledger::advance`].
    now: i64,
    changes: Changes,
}

/// The changes that have to be committed and announced.
#[derive(Debug, Default)]
pub struct Changes {
    /// Names of the records that changed or were removed.
    pub names: BTreeSet<String>,
    /// Each record as it was after it started, changed its phase, failed to load or ended.
    pub transitions: Vec<Arc<Mitigation>>,
    /// One record of each attack that has a new outcome.
    pub outcomes: Vec<Arc<Mitigation>>,
}

/// The figures of an active mitigation, from samples and counters.
#[derive(Clone, Copy, Debug, Default)]
pub struct Observation {
    pub rate: Rate,
    pub dropped: u64,
}

impl Ledger {
    /// Continues from committed records. Their floods count as seen now, so a new leader has time to see them itself.
    pub fn restore(records: impl IntoIterator<Item = Mitigation>, now: i64) -> Ledger {
        let with_vectors = |mut record: Mitigation| {
            if record.vectors.is_empty() {
                record.vectors = vectors_of(&record.evidence, &record.patterns);
            }
            Arc::new(record)
        };
        let mut records: Vec<_> = records.into_iter().map(with_vectors).collect();
        records.sort_by_key(|record| record.started);
        let active = records.iter().filter(|record| record.is_active());
        let last_seen = active.map(|record| (record.name.clone(), now)).collect();
        let mut ledger = Ledger { records, last_seen, now, ..Ledger::default() };
        for position in ledger.active_positions(|record| record.deadline <= now) {
            ledger.end(position, ledger.records[position].deadline);
        }
        ledger
    }

    pub fn records(&self) -> &[Arc<Mitigation>] {
        &self.records
    }

    pub fn has_changes(&self) -> bool {
        !self.changes.names.is_empty()
    }

    /// Returns the changes since the last call. Each transition gets the current figures of its attack, and its Service.
    pub fn take_changes(&mut self) -> Changes {
        let mut changes = std::mem::take(&mut self.changes);
        for announced in &mut changes.transitions {
            if let Some(record) = self.records.iter().find(|record| record.name == announced.name) {
                let announced = Arc::make_mut(announced);
                announced.attack.clone_from(&record.attack);
                announced.service.clone_from(&record.service);
            }
        }
        changes
    }

    /// Replaces the sources of an active record. They are committed with the next renewal.
    pub fn set_sources(&mut self, name: &str, sources: Sources) {
        if let Some(position) = self.active_positions(|record| record.name == name).pop() {
            Arc::make_mut(&mut self.records[position]).sources = sources;
        }
    }

    /// Adds a record, and ends those that it replaces. If a part of the flood still has no rule, the detector reports that again.
    fn start_record(&mut self, protection: &Protection, record: Mitigation, now: i64) {
        let has_rule = !record.patterns.is_empty() && !record.is_doubtful;
        if has_rule {
            self.end_replaced_by(&record, now);
        }

        // A user's rejection of a node's rule also applies to the mined rules for the same flood.
        let rejected = self.active_positions(|old| {
            old.phase == MitigationPhase::Rejected && standby::replaces(&record, old)
        });
        let phase =
            if rejected.is_empty() { phase_of(&record, protection.mode) } else { MitigationPhase::Rejected };
        self.peaks.of_records.insert(record.name.clone(), Peak::estimated(record.peak));
        self.records.push(Arc::new(record));
        self.renew(protection, now);
        self.set_phase(self.records.len() - 1, phase);
    }

    fn end_replaced_by(&mut self, record: &Mitigation, now: i64) {
        for position in self.active_positions(|old| old.protection_uid == record.protection_uid) {
            let old = &self.records[position];
            let is_unmitigated_at_target = old.lacks_rule() && old.target == record.target;
            if is_unmitigated_at_target || (old.is_proposal() && standby::replaces(record, old)) {
                self.edit(position).message =
                    Some("a later mitigation has a rule for this target".to_owned());
                self.end(position, now);
            }
        }
    }

    /// Updates the figures of an active mitigation, and notes whether its flood continues.
    pub fn observe(&mut self, protection: &Protection, name: &str, observation: Observation, now: i64) {
        let is_flooded = observation.rate.exceeds(threshold_of(protection).scaled(TUNING.release_share));
        for position in self.active_positions(|record| record.name == name) {
            self.update_figures(position, observation, is_flooded, now);
        }
    }

    /// Follows the time and the protections: ends, renews and forgets mitigations, and applies a changed mode.
    pub fn advance(&mut self, protections: &[&Protection], now: i64) {
        self.count_passed(now);
        self.now = now;
        self.advance_escalations(protections, now);
        self.armed.forget_silent(now);
        self.traffic.retain(|uid, _| protections.iter().any(|protection| protection.object.uid == *uid));
        for position in self.active_positions(|_| true) {
            match protection_of(&self.records[position], protections) {
                Some(protection) if self.may_continue(position, protection, now) => {
                    self.follow_protection(position, protection, now)
                }
                _ => self.end(position, now),
            }
        }
        self.group_attacks(now);
        self.forget_old_records(now);
    }

    /// Whether the protection still allows the record, and its flood has been seen recently or may be hidden by a router.
    fn may_continue(&self, position: usize, protection: &Protection, now: i64) -> bool {
        let record = &self.records[position];
        // A limit for connections is recorded as a ban, but no switch turns it off.
        let patterns = record.patterns.iter().filter(|pattern| pattern.vector() != CONNECTIONS_VECTOR);
        let mut defences = patterns.filter_map(Pattern::defence);
        let has_disabled_defence = defences.any(|defence| protection.disabled_defences.contains(&defence));
        if has_disabled_defence || !is_target(protection, record) {
            return false;
        }

        let is_recent = if record.is_standby() {
            self.is_still_armed(position, protection, now)
        } else if record.patterns.is_empty() {
            self.idle_ms(position, now) < hold_down_ms(protection).max(MIN_UNMITIGATED_MS)
        } else {
            self.idle_ms(position, now) < hold_down_ms(protection)
        };
        is_recent || self.is_hidden(record, now - hold_down_ms(protection))
    }

    /// Renews an active record if that is due, and applies the protection's current settings to it.
    fn follow_protection(&mut self, position: usize, protection: &Protection, now: i64) {
        if self.records[position].deadline - now < lease_ms(protection) / 2 {
            self.renew(protection, now);
        }
        if self.records[position].kind.is_automatic_limit()
            && !protection.limits_automatically()
            && let Some(limit) = self.edit(position).kind.limit_mut()
        {
            limit.is_automatic = false;
        }
        let phase = phase_of(&self.records[position], protection.mode);
        if phase != self.records[position].phase {
            self.set_phase(position, phase);
        }
    }

    fn forget_old_records(&mut self, now: i64) {
        let ended_records = self.records.iter().filter(|record| !record.is_active()).count();
        let mut surplus = ended_records.saturating_sub(MAX_HISTORY);
        self.records.retain(|record| {
            let is_forgotten = record.ended.is_some_and(|ended| surplus > 0 || now - ended > HISTORY_MS);
            if is_forgotten {
                surplus = surplus.saturating_sub(1);
                self.changes.names.insert(record.name.clone());
            }
            !is_forgotten
        });
    }

    /// Returns the positions of the active records that satisfy `is_chosen`, except escalations.
    fn active_positions(&self, is_chosen: impl Fn(&Mitigation) -> bool) -> Vec<usize> {
        let mut positions = Vec::new();
        for (position, record) in self.records.iter().enumerate() {
            if record.is_active() && record.kind.escalation().is_none() && is_chosen(record) {
                positions.push(position);
            }
        }
        positions
    }

    /// Returns the time since the record's flood was last seen.
    fn idle_ms(&self, position: usize, now: i64) -> i64 {
        self.last_seen.get(&self.records[position].name).map_or(0, |seen_at| now - seen_at)
    }

    /// Updates a record's peak and its count of drops. They are committed with the next renewal.
    fn update_figures(&mut self, position: usize, observation: Observation, is_flooded: bool, now: i64) {
        if is_flooded {
            self.update_peak(position, |peak| peak.add(observation.rate));
        }
        let record = Arc::make_mut(&mut self.records[position]);
        record.dropped = record.dropped.max(observation.dropped);
        if is_flooded {
            self.last_seen.insert(record.name.clone(), now);
        }
    }

    /// Gives all of a protection's mitigations one deadline, because a node keeps plans for only four.
    fn renew(&mut self, protection: &Protection, now: i64) {
        for position in self.active_positions(|record| record.protection_uid == protection.object.uid) {
            self.edit(position).deadline = now + lease_ms(protection);
        }
    }

    fn end(&mut self, position: usize, now: i64) {
        self.edit(position).ended = Some(now);
        self.last_seen.remove(&self.records[position].name);
        self.peaks.of_records.remove(&self.records[position].name);
        self.allowed_at.remove(&self.records[position].name);
        self.enforced_since.remove(&self.records[position].name);
        self.readings.remove(&self.records[position].name);
        let is_rejected = self.records[position].phase == MitigationPhase::Rejected;
        self.set_phase(
            position,
            if is_rejected { MitigationPhase::Rejected } else { MitigationPhase::Expired },
        );
    }

    /// Ends a record whose rules have turned out to be wrong.
    fn lift(&mut self, position: usize, reason: &str, now: i64) {
        let record = self.edit(position);
        record.is_lifted = true;
        record.message = Some(format!("lifted, because {reason}"));
        self.end(position, now);
    }

    fn set_phase(&mut self, position: usize, phase: MitigationPhase) {
        let record = &self.records[position];
        let is_new = record.revision == 0;
        if phase == MitigationPhase::Enforced && !is_new && record.is_proposal() {
            self.allowed_at.insert(record.name.clone(), self.now);
        }
        let record = self.edit(position);
        record.phase = phase;
        record.revision += 1;
        if let Some(rules) = record.kind.mined_mut() {
            rules.load_failure = None;
        }
        record.node_pause = None;
        record.is_ineffective = false;
        self.changes.transitions.push(self.records[position].clone());
    }

    /// Returns a record for a change that must be committed.
    fn edit(&mut self, position: usize) -> &mut Mitigation {
        self.changes.names.insert(self.records[position].name.clone());
        Arc::make_mut(&mut self.records[position])
    }
}

/// Returns the phase that an active record should have in this mode.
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

fn protection_of<'a>(record: &Mitigation, protections: &[&'a Protection]) -> Option<&'a Protection> {
    protections.iter().copied().find(|protection| protection.object.uid == record.protection_uid)
}

fn is_target(protection: &Protection, record: &Mitigation) -> bool {
    protection.targets.is_empty() || protection.targets.iter().any(|net| net.contains(&record.target))
}

fn threshold_of(protection: &Protection) -> Rate {
    Rate {
        packets_per_second: protection.threshold.packets_per_second as f64,
        bits_per_second: protection.threshold.bits_per_second as f64,
    }
}

fn hold_down_ms(protection: &Protection) -> i64 {
    i64::try_from(protection.hold_down.as_millis()).unwrap_or(i64::MAX)
}

/// Returns the time from a renewal to the new deadline.
fn lease_ms(protection: &Protection) -> i64 {
    hold_down_ms(protection).saturating_mul(2).max(MIN_LEASE_MS)
}
