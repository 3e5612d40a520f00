//! Remembers which prefixes were banned or blocked during the last day. The agent and the operator each store such a history.
//!
//! The caller reports the current bans, and the history works out which have begun and ended. Times are Unix milliseconds.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// An ended ban is remembered this long.
pub const RETENTION_MS: i64 = 24 * 60 * 60 * 1000;
/// Beyond this many ended bans, the oldest are forgotten early.
pub const MAX_ENDED: usize = 10_000;

/// A ban or a block. `Cause` tells those of one prefix apart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ban<Cause> {
    pub prefix: IpNet,
    pub cause: Cause,
    pub began: i64,
    /// `None` if it lasts until somebody lifts it.
    pub expires: Option<i64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedBan<Cause> {
    pub ban: Ban<Cause>,
    pub ended: i64,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changes<Cause> {
    pub begun: Vec<Ban<Cause>>,
    pub ended: Vec<EndedBan<Cause>>,
    /// The known bans that have a new expiry.
    rescheduled: Vec<Ban<Cause>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Stored<Cause>", into = "Stored<Cause>")]
pub struct History<Cause: Clone + Ord> {
    active: BTreeMap<(IpNet, Cause), Ban<Cause>>,
    /// The oldest comes first.
    ended: VecDeque<EndedBan<Cause>>,
}

#[derive(Serialize, Deserialize)]
struct Stored<Cause> {
    active: Vec<Ban<Cause>>,
    ended: VecDeque<EndedBan<Cause>>,
}

impl<Cause: Clone + Ord> From<Stored<Cause>> for History<Cause> {
    fn from(Stored { active, ended }: Stored<Cause>) -> History<Cause> {
        History { active: active.into_iter().map(|ban| (ban.key(), ban)).collect(), ended }
    }
}

impl<Cause: Clone + Ord> From<History<Cause>> for Stored<Cause> {
    fn from(History { active, ended }: History<Cause>) -> Stored<Cause> {
        Stored { active: active.into_values().collect(), ended }
    }
}

impl<Cause> EndedBan<Cause> {
    /// Whether it has ended before its expiry.
    pub fn was_lifted(&self) -> bool {
        self.ban.expires != Some(self.ended)
    }
}

impl<Cause> Changes<Cause> {
    /// Whether no ban has begun or ended.
    pub fn is_empty(&self) -> bool {
        self.begun.is_empty() && self.ended.is_empty()
    }

    pub fn has_new_expiries(&self) -> bool {
        !self.rescheduled.is_empty()
    }
}

impl<Cause: Clone + Ord> Default for History<Cause> {
    fn default() -> Self {
        History { active: BTreeMap::new(), ended: VecDeque::new() }
    }
}

impl<Cause: Clone + Ord> History<Cause> {
    /// Replaces the active bans. A ban that was already known keeps its beginning, and takes the new expiry.
    pub fn update(&mut self, current: Vec<Ban<Cause>>, now: i64) -> Changes<Cause> {
        let all = self.active.values().cloned().collect();
        self.replace(all, current, now)
    }

    /// Like [`History::update`], but only the bans in `replaced` can end by their absence.
    pub fn replace(
        &mut self,
        replaced: Vec<Ban<Cause>>,
        current: Vec<Ban<Cause>>,
        now: i64,
    ) -> Changes<Cause> {
        let current: BTreeMap<_, _> = current.into_iter().map(|ban| (ban.key(), ban)).collect();
        let absent: BTreeSet<_> =
            replaced.iter().map(Ban::key).filter(|key| !current.contains_key(key)).collect();
        let mut changes = Changes { begun: Vec::new(), ended: Vec::new(), rescheduled: Vec::new() };
        for (key, ban) in current {
            match self.active.get(&key) {
                // The earlier ban had not expired when this one began, so both are the same ban.
                Some(earlier) if earlier.expires.is_none_or(|expires| expires > ban.began) => {
                    if earlier.expires != ban.expires {
                        changes.rescheduled.push(Ban { began: earlier.began, ..ban });
                    }
                }
                earlier => {
                    changes.ended.extend(earlier.map(|earlier| earlier.end(now)));
                    changes.begun.push(ban);
                }
            }
        }
        changes.ended.extend(absent.iter().filter_map(|key| self.active.get(key)).map(|ban| ban.end(now)));
        changes.ended.sort_by_key(|ended| ended.ended);
        self.apply(&changes);
        self.ended.retain(|ended| ended.ended > now - RETENTION_MS);
        changes
    }

    /// Repeats the changes of an update.
    pub fn apply(&mut self, changes: &Changes<Cause>) {
        for ended in &changes.ended {
            self.active.remove(&ended.ban.key());
        }
        self.active
            .extend(changes.begun.iter().chain(&changes.rescheduled).map(|ban| (ban.key(), ban.clone())));
        self.ended.extend(changes.ended.iter().cloned());
        self.ended.drain(..self.ended.len().saturating_sub(MAX_ENDED));
    }

    /// Yields the active bans of exactly this prefix. The default must be the least cause.
    pub fn active_of(&self, prefix: IpNet) -> impl Iterator<Item = &Ban<Cause>>
    where
        Cause: Default,
    {
        let from_prefix = self.active.range((prefix, Cause::default())..).map(|(_, ban)| ban);
        from_prefix.take_while(move |ban| ban.prefix == prefix)
    }

    pub fn has_active(&self) -> bool {
        !self.active.is_empty()
    }

    /// Returns the bans that have ended within the last day, the newest first.
    pub fn ended(&self, now: i64) -> impl Iterator<Item = &EndedBan<Cause>> {
        self.ended.iter().rev().filter(move |ended| ended.ended > now - RETENTION_MS)
    }
}

impl<Cause: Clone> Ban<Cause> {
    fn key(&self) -> (IpNet, Cause) {
        (self.prefix, self.cause.clone())
    }

    fn end(&self, now: i64) -> EndedBan<Cause> {
        EndedBan { ended: self.expires.map_or(now, |expires| expires.min(now)), ban: self.clone() }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use super::*;

    fn ban(host: u32, began: i64, expires: Option<i64>) -> Ban<()> {
        Ban { prefix: IpAddr::from(Ipv4Addr::from_bits(host)).into(), cause: (), began, expires }
    }

    #[test]
    fn a_ban_ends_at_its_expiry_or_when_it_is_lifted() {
        let mut history = History::default();
        assert_eq!(history.update(vec![ban(1, 10, Some(50)), ban(2, 10, None)], 10).begun.len(), 2);
        assert!(history.update(vec![ban(1, 20, Some(60)), ban(2, 20, None)], 20).is_empty());
        let ended = history.update(Vec::new(), 100).ended;
        let times =
            Vec::from_iter(ended.iter().map(|ended| (ended.ban.began, ended.ended, ended.was_lifted())));
        assert_eq!(times, [(10, 60, false), (10, 100, true)]);
        assert_eq!(history.ended(RETENTION_MS + 60).count(), 1);
    }

    #[test]
    fn a_source_that_is_banned_again_between_two_updates_has_two_bans() {
        let mut history = History::default();
        history.update(vec![ban(1, 10, Some(50))], 10);
        let changes = history.update(vec![ban(1, 55, Some(95))], 60);
        assert_eq!((changes.begun, changes.ended[0].ended), (vec![ban(1, 55, Some(95))], 50));
    }

    #[test]
    fn a_flood_of_bans_replaces_the_oldest() {
        let mut history = History::default();
        history.update(vec![ban(0, 0, Some(1))], 0);
        history.update((1..=MAX_ENDED as u32).map(|host| ban(host, 2, Some(3))).collect(), 2);
        history.update(Vec::new(), 4);
        assert_eq!(history.ended(4).filter(|ended| ended.ended == 3).count(), MAX_ENDED);
        assert_eq!(history.ended(4).count(), MAX_ENDED);
    }
}
