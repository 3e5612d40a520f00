//! Remembers from which backends the standbys of a detour were chosen.
//!
//! A hash over those backends selects a slot's standby. They change with the plan, but open connections stay on the old standby.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::Key;
use crate::forwarding::Detours;

/// The maximum number of standbys that are queried for one slot.
const MAX_SETS: usize = sluice_abi::MAX_PREVIOUS;

/// The newest set comes first.
#[derive(Default)]
pub struct StandbySets(BTreeMap<Key, Vec<Vec<IpAddr>>>);

impl StandbySets {
    pub fn note(&mut self, key: &Key, usable: impl Iterator<Item = IpAddr>) {
        let (set, sets) =
            (Vec::from_iter(usable.filter(|other| *other != key.1)), self.0.entry(key.clone()).or_default());
        sets.retain(|known| *known != set);
        sets.insert(0, set);
        sets.truncate(MAX_SETS);
    }

    /// Records the standby sets of a balancer's active detours. Then copies the sets of all its detours into `detours`.
    pub fn update(&mut self, uid: &str, with_slots: &[IpAddr], detours: &mut Detours) {
        for (&backend, detour) in &detours.backends {
            let key = (uid.to_owned(), backend);
            if !detour.is_over && with_slots.contains(&backend) {
                self.note(&key, with_slots.iter().copied().filter(|other| detours.allows(*other)));
            }
            detours.standby_sets.extend(self.0.get(&key).map(|sets| (backend, sets.clone())));
        }
    }

    pub fn retain(&mut self, is_needed: impl Fn(&Key) -> bool) {
        self.0.retain(|key, _| is_needed(key));
    }
}
