//! Groups the records of one target into attacks, and keeps the description of each up to date.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Ledger;
use super::outcomes::Sighting;
use crate::detect::{Peak, Rate};
use crate::mitigation::attack::Attack;
use crate::mitigation::record::{Mitigation, MitigationPhase};

/// An attack is over after a pause of this length. It resumes if its flood returns while one of its records is active.
const PAUSE_MS: i64 = 3_000;
/// The rates of an attack's records are added up this often.
const READING_MS: i64 = 500;

#[derive(Debug, Default)]
pub(super) struct Peaks {
    /// By the name of an active record.
    pub of_records: BTreeMap<String, Peak>,
    /// By the id of an attack that is not over.
    of_attacks: BTreeMap<String, Peak>,
    read_at: i64,
}

/// Two measurements of the same floods.
#[derive(Default)]
struct Totals {
    /// From the leader's samples.
    sampled: Rate,
    /// From the nodes' reports.
    reported: Rate,
}

impl Ledger {
    /// Updates a record's peak. It is committed with the next renewal.
    pub(super) fn update_peak(&mut self, position: usize, update: impl FnOnce(&mut Peak)) {
        let record = Arc::make_mut(&mut self.records[position]);
        let mut recorded_peak = Peak::default();
        recorded_peak.raise(record.peak);
        let peak = if record.is_active() {
            self.peaks.of_records.entry(record.name.clone()).or_insert(recorded_peak)
        } else {
            &mut recorded_peak
        };
        update(peak);
        record.peak = peak.rate();
    }

    /// Notes that the record's flood was there at this time.
    pub(super) fn note_flood_seen(&mut self, position: usize, time: i64) {
        if let Some(attack) = &mut Arc::make_mut(&mut self.records[position]).attack {
            attack.began = attack.began.min(time);
            attack.last_seen = attack.last_seen.max(time);
        }
    }

    /// Takes the time of the last report of each disconnected node.
    pub fn set_silent_nodes(&mut self, last_reports: BTreeMap<String, i64>) {
        self.silent_nodes = last_reports;
    }

    /// Returns a node whose reports ended together with the attack's samples.
    fn silenced_witness(&self, attack: &Attack) -> Option<String> {
        let mut nodes = self.silent_nodes.iter();
        let (node, _) = nodes.find(|(_, last_report)| (*last_report - attack.last_seen).abs() <= PAUSE_MS)?;
        Some(node.clone())
    }

    /// Gives each record the figures of its whole attack.
    pub(super) fn group_attacks(&mut self, now: i64) {
        let is_reading_due = self.peaks.read_at / READING_MS != now / READING_MS;
        self.peaks.read_at = now;

        let mut previous_peaks = std::mem::take(&mut self.peaks.of_attacks);
        for members in self.groups(now) {
            let records = || members.iter().map(|position| &*self.records[*position]);
            let Some(mut attack) = records().filter_map(|record| record.attack.clone()).reduce(merge) else {
                continue;
            };

            let mut total_peak =
                previous_peaks.remove(&attack.id).unwrap_or_else(|| initial_peak(&attack, now));
            if is_reading_due {
                total_peak.add(self.total_rate(records(), now));
            }
            let floods = records().filter(|record| record.kind.escalation().is_none());
            attack.peak = floods.map(|record| record.peak).fold(total_peak.rate(), Rate::max);
            for record in records().filter(|record| !record.is_lifted) {
                attack.add_vectors(&record.vectors);
            }
            attack.service = records().find_map(|record| record.service.clone());

            let is_certain = records().any(|record| record.is_active() && record.certain_attack().is_some());
            let mut sighting = Sighting::NoSamples;
            if is_reading_due && is_certain {
                sighting = self.measure_attack(&mut attack, &members, now);
                total_peak.raise(attack.measurement.map_or_default(|current| current.throughput.arriving));
            }
            attack.silent_node = self.silenced_witness(&attack);
            // A busy leader may have no samples for some time, which says nothing about a flood that it has measured.
            let may_be_calm = sighting == Sighting::Calm || attack.measurement.is_none() || !is_certain;
            let has_paused = may_be_calm && now - attack.last_seen > PAUSE_MS && attack.silent_node.is_none();
            attack.is_over = has_paused || !records().any(Mitigation::is_active);
            if attack.is_over || attack.silent_node.is_some() {
                attack.measurement = None;
                attack.advice = None;
            } else {
                attack.advice = self.advice(&attack, &members);
            }
            if !attack.is_over {
                self.peaks.of_attacks.insert(attack.id.clone(), total_peak);
            }
            self.store_attack(attack, &members, now);
        }
    }

    /// Copies the attack into its records, and announces a new outcome.
    fn store_attack(&mut self, mut attack: Attack, members: &[usize], now: i64) {
        let is_news = self.is_notification_due(&attack, members, now);
        if is_news {
            attack.notified = attack.outcome();
        }
        for position in members {
            self.set_attack(*position, &attack);
        }
        if is_news {
            let mut records = members.iter().map(|position| &self.records[*position]);
            self.changes.outcomes.extend(records.find(|record| record.is_active()).cloned());
        }
    }

    /// Returns the positions of each attack's records. A record that starts before an earlier one has ended belongs to its attack.
    fn groups(&self, now: i64) -> Vec<Vec<usize>> {
        let mut groups = Vec::<Vec<usize>>::new();
        for (position, record) in self.records.iter().enumerate() {
            let is_related = |other: &usize| share_attack(record, &self.records[*other], now);
            let related_groups = groups.extract_if(.., |group| group.iter().any(is_related));
            let merged_group = related_groups.flatten().chain([position]).collect();
            groups.push(merged_group);
        }
        groups
    }

    /// Counts the packets that the rules would have dropped since the last call.
    pub(super) fn count_passed(&mut self, now: i64) {
        use MitigationPhase::{AwaitingApproval, Observed};
        let seconds = (now - self.now).clamp(0, PAUSE_MS) as f64 / 1e3;
        for position in self.active_positions(|record| {
            matches!(record.phase, Observed | AwaitingApproval) && !record.is_in_doubt()
        }) {
            let record = &self.records[position];
            let allowed_per_second = f64::from(record.kind.limit().map_or(0, |limit| limit.rate.per_second))
                * record.kind.armed_by().len() as f64;
            // The leader prefers its own samples, because a node's report is up to two seconds old.
            let is_sampled = self.readings.contains_key(&record.name);
            let rate = if is_sampled { self.rate(record, now) } else { self.armed.rate(&record.name, now) };
            let packets = (rate.packets_per_second - allowed_per_second) * seconds;
            Arc::make_mut(&mut self.records[position]).would_drop += packets.round() as u64;
        }
    }

    /// Returns the rate of all these floods together.
    ///
    /// Two protections may see the same packets, so only the records of one add up. The leader gets only some of the nodes' samples,
    /// so their own reports may be higher.
    fn total_rate<'a>(&self, records: impl Iterator<Item = &'a Mitigation>, now: i64) -> Rate {
        let mut by_protection = BTreeMap::<&str, Totals>::new();
        for record in records {
            let totals = by_protection.entry(&record.protection_uid).or_default();
            totals.sampled = totals.sampled.plus(self.rate(record, now));
            totals.reported = totals.reported.plus(self.armed.rate(&record.name, now));
        }
        by_protection
            .into_values()
            .fold(Rate::default(), |highest, totals| highest.max(totals.sampled).max(totals.reported))
    }

    /// Stores the attack in a record. The figures of a running attack are committed with the next renewal.
    fn set_attack(&mut self, position: usize, attack: &Attack) {
        let Some(old) = &self.records[position].attack else { return };
        if old == attack {
            return;
        }
        let must_commit = old.is_over
            || attack.is_over
            || old.id != attack.id
            || old.silent_node != attack.silent_node
            || old.outcome() != attack.outcome()
            || old.notified != attack.notified;
        let record =
            if must_commit { self.edit(position) } else { Arc::make_mut(&mut self.records[position]) };
        record.attack = Some(attack.clone());
    }
}

/// Whether two records belong to the same attack.
fn share_attack(first: &Mitigation, second: &Mitigation, now: i64) -> bool {
    let (Some(first_attack), Some(second_attack)) = (&first.attack, &second.attack) else { return false };
    if first_attack.id == second_attack.id {
        return true;
    }
    let targets_overlap = first_attack.target.contains(&second_attack.target)
        || second_attack.target.contains(&first_attack.target);
    let lasts_until = |record: &Mitigation, began: i64| began < record.ended.unwrap_or(now) + PAUSE_MS;
    let times_overlap = lasts_until(first, second_attack.began) && lasts_until(second, first_attack.began);
    let may_be_clients = |record: &Mitigation| record.is_in_doubt() || record.is_overload();
    targets_overlap && times_overlap && !may_be_clients(first) && !may_be_clients(second)
}

/// Returns the value from which an attack's peak is measured. That is zero for a new attack, whose peak is only an estimate.
fn initial_peak(attack: &Attack, now: i64) -> Peak {
    let mut peak = Peak::default();
    if attack.is_over || now - attack.began > PAUSE_MS {
        peak.raise(attack.peak);
    }
    peak
}

fn merge(first: Attack, other: Attack) -> Attack {
    Attack {
        target: if other.target.contains(&first.target) { other.target } else { first.target },
        began: first.began.min(other.began),
        last_seen: first.last_seen.max(other.last_seen),
        peak: first.peak.max(other.peak),
        ..first
    }
}
