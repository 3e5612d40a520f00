//! Remembers from which backends the standbys of a detour were chosen. No I/O.
//!
//! The standby of a slot is a hash over those backends. They change with the plan, and the standby's connections stay.

use std::collections::BTreeMap;
use std::net::IpAddr;

use sluice_datapath::Detours;

use super::Key;

/// A slot cannot ask more standbys than this.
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

    /// Notes the sets of a balancer's running detours, and gives `detours` those of all.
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
