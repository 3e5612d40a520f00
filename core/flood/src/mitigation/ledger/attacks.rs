//! Groups the records of one target into attacks, and keeps the start, the end and the peak of each.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Ledger;
use crate::detect::{Peak, Rate};
use crate::mitigation::record::{Attack, Mitigation, MitigationPhase};

/// An attack is over after a pause of this length. It resumes if its flood returns while one of its records is active.
const PAUSE_MS: i64 = 3_000;
/// The vectors are added up this often.
const READING_MS: i64 = 500;

#[derive(Debug, Default)]
pub(super) struct Peaks {
    /// By the name of an active record.
    pub of_records: BTreeMap<String, Peak>,
    /// By the id of an attack that is not over.
    of_attacks: BTreeMap<String, Peak>,
    read_at: i64,
}

impl Ledger {
    /// Updates a record's peak. It is committed with the next renewal.
    pub(super) fn measure(&mut self, at: usize, update: impl FnOnce(&mut Peak)) {
        let record = Arc::make_mut(&mut self.records[at]);
        let mut known = Peak::default();
        known.raise(record.peak);
        let is_active = record.is_active();
        let peak = if is_active {
            self.peaks.of_records.entry(record.name.clone()).or_insert(known)
        } else {
            &mut known
        };
        update(peak);
        record.peak = peak.rate();
    }

    /// Notes that the record's flood was there at this time.
    pub(super) fn see(&mut self, at: usize, time: i64) {
        if let Some(attack) = &mut Arc::make_mut(&mut self.records[at]).attack {
            (attack.began, attack.last_seen) = (attack.began.min(time), attack.last_seen.max(time));
        }
    }

    /// Gives each record the figures of its whole attack.
    pub(super) fn group_attacks(&mut self, now: i64) {
        let is_due = std::mem::replace(&mut self.peaks.read_at, now) / READING_MS != now / READING_MS;
        let mut totals = std::mem::take(&mut self.peaks.of_attacks);
        for members in self.groups(now) {
            let records = || members.iter().map(|at| &*self.records[*at]);
            let Some(mut attack) = records().filter_map(|one| one.attack.clone()).reduce(merge) else {
                continue;
            };
            let mut total = totals.remove(&attack.id).unwrap_or_else(|| {
                let mut total = Peak::default();
                // A new attack's peak is only an estimate.
                total.raise(attack.peak.scaled(f64::from(attack.is_over || now - attack.began > PAUSE_MS)));
                total
            });
            if is_due {
                total.add(self.total_rate(records(), now));
            }
            attack.peak = records()
                .filter(|one| one.escalation.is_none())
                .map(|one| one.peak)
                .fold(total.rate(), Rate::max);
            attack.is_over = now - attack.last_seen > PAUSE_MS || !records().any(Mitigation::is_active);
            self.peaks.of_attacks.extend((!attack.is_over).then(|| (attack.id.clone(), total)));
            members.into_iter().for_each(|at| self.set_attack(at, &attack));
        }
    }

    /// Returns the positions of each attack's records. A record that starts before an earlier one has ended belongs to its attack.
    fn groups(&self, now: i64) -> Vec<Vec<usize>> {
        let are_one = |one: &Mitigation, other: &Mitigation| {
            let reaches =
                |record: &Mitigation, attack: &Attack| attack.began < record.ended.unwrap_or(now) + PAUSE_MS;
            one.attack.as_ref().zip(other.attack.as_ref()).is_some_and(|(a, b)| {
                let overlap = (a.target.contains(&b.target) || b.target.contains(&a.target))
                    && reaches(one, b)
                    && reaches(other, a);
                a.id == b.id || (overlap && !one.is_in_doubt() && !other.is_in_doubt())
            })
        };
        let mut groups = Vec::<Vec<usize>>::new();
        for (at, record) in self.records.iter().enumerate() {
            let joined = groups
                .extract_if(.., |group| group.iter().any(|other| are_one(record, &self.records[*other])));
            let group = joined.flatten().chain([at]).collect();
            groups.push(group);
        }
        groups
    }

    /// Counts the packets that the rules would have dropped since the last call.
    pub(super) fn count_passed(&mut self, now: i64) {
        use MitigationPhase::{AwaitingApproval, Observed};
        let seconds = (now - self.now).clamp(0, PAUSE_MS) as f64 / 1e3;
        for at in self.active(|one| matches!(one.phase, Observed | AwaitingApproval) && !one.is_in_doubt()) {
            let record = &self.records[at];
            let allowed =
                f64::from(record.limit.map_or(0, |limit| limit.per_second)) * record.armed_by.len() as f64;
            // A report is up to two seconds old.
            let is_sampled = self.readings.contains_key(&record.name);
            let rate = if is_sampled { self.rate(record, now) } else { self.armed.rate(&record.name, now) };
            let packets = (rate.packets_per_second - allowed) * seconds;
            Arc::make_mut(&mut self.records[at]).would_drop += packets.round() as u64;
        }
    }

    /// Two protections may see the same packets, so only the records of one add up. The leader gets only some of the nodes' samples,
    /// so their own reports may be higher.
    fn total_rate<'a>(&self, records: impl Iterator<Item = &'a Mitigation>, now: i64) -> Rate {
        let mut sums = BTreeMap::<&str, [Rate; 2]>::new();
        for record in records {
            let [sampled, reported] = sums.entry(&record.protection_uid).or_default();
            (*sampled, *reported) =
                (sampled.plus(self.rate(record, now)), reported.plus(self.armed.rate(&record.name, now)));
        }
        sums.into_values().flatten().fold(Rate::default(), Rate::max)
    }

    /// The figures of a running attack are committed with the next renewal.
    fn set_attack(&mut self, at: usize, attack: &Attack) {
        let Some(old) = self.records[at].attack.as_ref().filter(|old| *old != attack) else { return };
        let is_news = old.is_over || attack.is_over || old.id != attack.id;
        let record = if is_news { self.edit(at) } else { Arc::make_mut(&mut self.records[at]) };
        record.attack = Some(attack.clone());
    }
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
