//! Works out how the entries of one set of the block list change. It does no I/O.

use std::collections::{HashMap, HashSet};

use anyhow::ensure;
use ipnet::IpNet;
use jiff::Timestamp;
use sluice_crds::{MAX_SET_ENTRIES, SetEntry};
use sluice_proto::v1::KeptBlock;

use crate::rate_bans;

/// One entry of the block list.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Ban {
    pub prefix: IpNet,
    pub expires: Option<Timestamp>,
    pub reason: Option<String>,
}

impl Ban {
    /// Returns `None` for an entry that somebody has edited into an invalid one. Edits leave such entries alone.
    pub fn parse(entry: &SetEntry) -> Option<Ban> {
        Some(Ban {
            prefix: sluice_admit::parse_prefix(entry.cidr.as_str()).ok()?,
            expires: entry.expires_at.as_ref().and_then(|expires| expires.as_str().parse().ok()),
            reason: entry.comment.clone(),
        })
    }

    /// Returns `None` if the operator has sent an invalid prefix.
    pub fn of_kept(block: &KeptBlock) -> Option<Ban> {
        Some(Ban {
            prefix: block.prefix.parse().ok()?,
            expires: block.expires.and_then(|expires| Timestamp::from_millisecond(expires).ok()),
            reason: Some(rate_bans::kept_reason(block)),
        })
    }

    pub fn entry(&self) -> SetEntry {
        SetEntry {
            cidr: self.prefix.to_string().as_str().into(),
            comment: self.reason.clone(),
            expires_at: self.expires.map(|expires| expires.to_string().as_str().into()),
        }
    }

    pub fn has_expired(&self, now: Timestamp) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }

    pub fn seconds_left(&self, now: Timestamp) -> Option<i64> {
        self.expires.map(|expires| expires.duration_since(now).as_secs().max(0))
    }
}

/// The error of an edit for which a set has no room.
#[derive(Debug)]
pub struct Full;

impl std::fmt::Display for Full {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(
            "the block list is full, so not every address was saved: unblock some, or put long lists into an \
             XdpAddressSet with files, configMaps or feeds",
        )
    }
}

impl std::error::Error for Full {}

/// Computes an edit from the current entries. A store calls it again if they have changed meanwhile.
pub type Editor<'a> = &'a dyn Fn(&[Option<Ban>]) -> anyhow::Result<Edit>;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Edit {
    /// Indexes in ascending order.
    pub remove: Vec<usize>,
    pub add: Vec<Ban>,
}

/// The entries that an edit has removed, and all valid entries after it.
#[derive(Default)]
pub struct Outcome {
    pub removed: Vec<Ban>,
    pub after: Vec<Ban>,
}

impl Outcome {
    /// Returns the active blocks that an edit has removed and not added again unchanged.
    pub fn replaced(&self, now: Timestamp) -> Vec<&Ban> {
        let mut gone: HashSet<&Ban> = self.removed.iter().filter(|ban| !ban.has_expired(now)).collect();
        for ban in &self.after {
            gone.remove(ban);
        }
        self.removed.iter().filter(|ban| gone.contains(ban)).collect()
    }

    pub fn merge(mut self, other: Outcome) -> Outcome {
        self.removed.extend(other.removed);
        self.after.extend(other.after);
        self
    }
}

impl Edit {
    /// Replaces the blocks of `addresses` that have this reason. Blocks with other reasons stay, so that a short ban by
    /// fail2ban cannot replace an administrator's permanent one. Without a reason, one block replaces all.
    pub fn block(
        bans: &[Option<Ban>],
        addresses: &[IpNet],
        expires: Option<Timestamp>,
        reason: Option<&str>,
        now: Timestamp,
    ) -> anyhow::Result<Edit> {
        let mut edit = Edit::unblock(bans, addresses, reason, now)?;
        let mut seen = HashSet::new();
        for &prefix in addresses {
            if seen.insert(prefix) {
                edit.add.push(Ban { prefix, expires, reason: reason.map(str::to_owned) });
            }
        }
        edit.inherit_reasons(bans, now);
        let entries_after = bans.len() - edit.remove.len() + edit.add.len();
        ensure!(entries_after <= MAX_SET_ENTRIES, Full);
        Ok(edit)
    }

    /// A new block without a reason takes the reason of the first active block of its address in `bans`.
    pub fn inherit_reasons(&mut self, bans: &[Option<Ban>], now: Timestamp) {
        let active = bans.iter().flatten().filter(|ban| !ban.has_expired(now));
        // A later insertion replaces an earlier one, so the reversed order keeps the first block.
        let first_by_prefix: HashMap<IpNet, &Ban> = active.rev().map(|ban| (ban.prefix, ban)).collect();
        for ban in self.add.iter_mut().filter(|ban| ban.reason.is_none()) {
            ban.reason = first_by_prefix.get(&ban.prefix).and_then(|earlier| earlier.reason.clone());
        }
    }

    /// Removes the blocks of `addresses`, or only those with `reason`. Also removes all expired entries.
    pub fn unblock(
        bans: &[Option<Ban>],
        addresses: &[IpNet],
        reason: Option<&str>,
        now: Timestamp,
    ) -> anyhow::Result<Edit> {
        let addresses: HashSet<&IpNet> = addresses.iter().collect();
        Ok(Edit::remove_where(bans, |prefix| addresses.contains(prefix), reason, now))
    }

    /// Removes the blocks of every address, or only those with `reason`. Also removes all expired entries.
    pub fn unblock_all(bans: &[Option<Ban>], reason: Option<&str>, now: Timestamp) -> Edit {
        Edit::remove_where(bans, |_| true, reason, now)
    }

    fn remove_where(
        bans: &[Option<Ban>],
        is_chosen: impl Fn(&IpNet) -> bool,
        reason: Option<&str>,
        now: Timestamp,
    ) -> Edit {
        let is_removed = |ban: &Ban| {
            let has_reason = reason.is_none_or(|reason| ban.reason.as_deref() == Some(reason));
            ban.has_expired(now) || (has_reason && is_chosen(&ban.prefix))
        };
        let remove = (0..bans.len()).filter(|index| bans[*index].as_ref().is_some_and(is_removed)).collect();
        Edit { remove, add: Vec::new() }
    }

    pub fn is_empty(&self) -> bool {
        self.remove.is_empty() && self.add.is_empty()
    }

    pub fn apply(&self, entries: &mut Vec<SetEntry>) {
        let mut index = 0;
        entries.retain(|_| {
            let is_kept = !self.removes(index);
            index += 1;
            is_kept
        });
        entries.extend(self.add.iter().map(Ban::entry));
    }

    /// Returns the result of applying the edit to the entries `before`.
    pub fn outcome(self, before: Vec<Option<Ban>>) -> Outcome {
        let mut outcome = Outcome { removed: Vec::new(), after: Vec::new() };
        for (index, ban) in before.into_iter().enumerate() {
            let Some(ban) = ban else { continue };
            if self.removes(index) {
                outcome.removed.push(ban);
            } else {
                outcome.after.push(ban);
            }
        }
        outcome.after.extend(self.add);
        outcome
    }

    fn removes(&self, index: usize) -> bool {
        self.remove.binary_search(&index).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp::constant(100, 0);

    fn ban(host: u8, expires: Option<i64>, reason: &str) -> Ban {
        let expires = expires.map(|second| Timestamp::constant(second, 0));
        Ban {
            prefix: std::net::IpAddr::from([192, 0, 2, host]).into(),
            expires,
            reason: Some(reason.to_owned()),
        }
    }

    #[test]
    fn a_block_replaces_entries_with_the_same_reason_and_removes_expired_ones() {
        let bans = [
            Some(ban(7, None, "manual")),
            None,
            Some(ban(7, Some(150), "jail")),
            Some(ban(9, Some(100), "old")),
        ];
        let new = ban(7, Some(200), "jail");
        let block = |reason| Edit::block(&bans, &[new.prefix; 2], new.expires, reason, NOW).unwrap();
        assert_eq!(block(Some("jail")), Edit { remove: vec![2, 3], add: vec![new.clone()] });
        assert_eq!(block(None), Edit { remove: vec![0, 2, 3], add: vec![ban(7, Some(200), "manual")] });
        let unblock =
            |reason| Edit::unblock(&bans, &[new.prefix], reason, NOW).unwrap().outcome(bans.to_vec()).after;
        assert_eq!((unblock(Some("jail")), unblock(None)), (vec![ban(7, None, "manual")], Vec::new()));
        assert_eq!(Ban::parse(&new.entry()), Some(new));
    }

    #[test]
    fn unblocking_all_spares_other_reasons_and_invalid_entries() {
        let bans =
            [Some(ban(7, None, "manual")), None, Some(ban(8, None, "jail")), Some(ban(9, Some(100), "old"))];
        assert_eq!(Edit::unblock_all(&bans, Some("jail"), NOW).remove, [2, 3]);
        assert_eq!(Edit::unblock_all(&bans, None, NOW).remove, [0, 2, 3]);
    }

    #[test]
    fn a_full_set_takes_no_new_address() {
        let bans = vec![Some(ban(7, None, "a")); MAX_SET_ENTRIES];
        let error = Edit::block(&bans, &[ban(9, None, "").prefix], None, None, NOW).unwrap_err();
        assert!(error.is::<Full>(), "{error}");
    }

    #[test]
    fn the_outcome_names_the_blocks_that_were_replaced() {
        let bans = vec![Some(ban(7, None, "manual")), Some(ban(9, Some(100), "old"))];
        let block = |expires| {
            Edit::block(&bans, &[ban(7, None, "").prefix], expires, None, NOW).unwrap().outcome(bans.clone())
        };
        assert_eq!(block(Some(Timestamp::constant(103, 0))).replaced(NOW), [&ban(7, None, "manual")]);
        assert!(block(None).replaced(NOW).is_empty());
    }
}
