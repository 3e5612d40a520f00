//! Allocates counter slots and rate limit regions to rules.
//!
//! A rule keeps its slot for its whole lifetime, so its counters survive every program swap and agent restart. The same holds for
//! the region of a rate-limiting rule.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The owner of a slot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SlotKey {
    /// The object's `metadata.uid`, so that a recreated object starts with new counters.
    pub policy: String,
    /// A rule's name, `_default`, `_malformed`, `_established`, `VIP`, `VIP:PORT/PROTO` or `VIP:PORT/PROTO>BACKEND`.
    pub name: String,
}

/// Maps each owner to its slot in an array. The caller persists it after each apply.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotTable {
    slots: BTreeMap<SlotKey, u32>,
}

impl SlotTable {
    pub fn get(&self, key: &SlotKey) -> Option<u32> {
        self.slots.get(key).copied()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&SlotKey, u32)> {
        self.slots.iter().map(|(key, slot)| (key, *slot))
    }

    pub fn len(&self) -> usize {
        self.slots.len()
    }

    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Slots that have an owner.
    pub(crate) fn taken(&self) -> impl Iterator<Item = u32> {
        self.slots.values().copied()
    }

    /// Reserves a slot that is already in use, so that it is not allocated again.
    pub(crate) fn claim(&mut self, key: SlotKey, slot: u32) {
        self.slots.insert(key, slot);
    }

    /// Allocates a slot for each key that has none, and returns the new slots. If the capacity is too small,
    /// changes nothing and returns the required number as the error.
    pub(crate) fn allocate(&mut self, keys: &BTreeSet<SlotKey>, capacity: u32) -> Result<Vec<u32>, usize> {
        let new_keys: Vec<_> = keys.iter().filter(|key| !self.slots.contains_key(key)).collect();
        let wanted = self.slots.len() + new_keys.len();
        if wanted > capacity as usize {
            return Err(wanted);
        }
        let used: BTreeSet<u32> = self.taken().collect();
        let new_slots: Vec<u32> =
            (0..capacity).filter(|slot| !used.contains(slot)).take(new_keys.len()).collect();
        self.slots.extend(new_keys.into_iter().cloned().zip(new_slots.iter().copied()));
        Ok(new_slots)
    }

    /// Frees and returns the slots of all keys not in `keys`, except the slots in `used`.
    pub(crate) fn retain(&mut self, keys: &BTreeSet<SlotKey>, used: &BTreeSet<u32>) -> Vec<u32> {
        let freed = self.slots.extract_if(.., |key, slot| !keys.contains(key) && !used.contains(slot));
        freed.map(|(_, slot)| slot).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(names: impl IntoIterator<Item = usize>) -> BTreeSet<SlotKey> {
        names.into_iter().map(|name| SlotKey { policy: "uid".into(), name: name.to_string() }).collect()
    }

    fn slot(table: &SlotTable, name: usize) -> Option<u32> {
        table.get(&SlotKey { policy: "uid".into(), name: name.to_string() })
    }

    #[test]
    fn a_rule_keeps_its_slot_while_others_come_and_go() {
        let mut table = SlotTable::default();
        assert_eq!(table.allocate(&keys([1, 2, 3]), 9).expect("enough slots"), [0, 1, 2]);
        assert_eq!(table.retain(&keys([3]), &BTreeSet::from([1])), [0]);
        assert_eq!(table.retain(&keys([3]), &BTreeSet::new()), [1]);
        assert_eq!(table.allocate(&keys([0, 3]), 9).expect("enough slots"), [0]);
        assert_eq!((slot(&table, 0), slot(&table, 3), slot(&table, 1)), (Some(0), Some(2), None));
    }

    #[test]
    fn one_name_in_two_policies_is_two_counters() {
        let mut table = SlotTable::default();
        let both = ["a", "b"].map(|policy| SlotKey { policy: policy.into(), name: "web".into() });
        table.allocate(&both.clone().into(), 9).expect("enough slots");
        assert_ne!(table.get(&both[0]), table.get(&both[1]));
    }

    #[test]
    fn a_failed_allocation_leaves_the_table_unchanged() {
        let mut table = SlotTable::default();
        table.allocate(&keys(0..9), 9).expect("enough slots");
        let before = table.clone();
        assert_eq!(table.allocate(&keys([usize::MAX]), 9), Err(10));
        assert_eq!(table, before);
    }
}
