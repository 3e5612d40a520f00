//! Keeps the detectors' usual rates in the raft store for the next leader. Steady traffic causes no writes.

use std::collections::BTreeMap;

use sluice_flood::detect::UsualRates;
use sluice_raft::{Bytes, State};

const KEY: &str = "usual-rates";
/// The least time between two writes.
const INTERVAL_MS: i64 = 60_000;

/// By protection uid.
type AllRates = BTreeMap<String, Vec<UsualRates>>;

pub struct KeptRates {
    rates: AllRates,
    has_changed: bool,
    not_before: i64,
}

impl KeptRates {
    /// Reads the stored rates. If they are unreadable, the detectors learn them again.
    pub fn read(committed: &State, now: i64) -> KeptRates {
        let rates =
            committed.blobs.get(KEY).and_then(|bytes| serde_json::from_slice(bytes).ok()).unwrap_or_default();
        KeptRates { rates, has_changed: false, not_before: now + INTERVAL_MS }
    }

    pub fn of(&self, protection_uid: &str) -> Vec<UsualRates> {
        self.rates.get(protection_uid).cloned().unwrap_or_default()
    }

    pub fn update(&mut self, rates: AllRates, now: i64) {
        let is_alike = self.rates.keys().eq(rates.keys())
            && self.rates.values().zip(rates.values()).all(|(kept, new)| UsualRates::resemble(kept, new));
        if !is_alike && now >= self.not_before {
            *self = KeptRates { rates, has_changed: true, not_before: now + INTERVAL_MS };
        }
    }

    pub fn has_changed(&self) -> bool {
        self.has_changed
    }

    /// Returns what to commit, if anything.
    pub fn take_entry(&mut self) -> Option<(String, Bytes)> {
        if !self.has_changed {
            return None;
        }
        self.has_changed = false;
        let bytes = serde_json::to_vec(&self.rates).ok()?;
        Some((KEY.to_owned(), bytes.into()))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn rates(packets: u64) -> AllRates {
        let rates = vec![json!({"packetsPerSecond": packets, "bitsPerSecond": 1000 * packets}); 6];
        serde_json::from_value(json!({"uid": [{"target": "192.0.2.1/32", "rates": rates}]})).unwrap()
    }

    #[test]
    fn only_large_changes_of_usual_rates_are_stored_for_the_next_leader() {
        let (mut committed, mut writes) = (State::default(), Vec::new());
        let mut kept = KeptRates::read(&committed, 0);
        for (second, packets) in [(1, 10_000), (60, 10_000), (70, 50_000), (200, 12_000), (300, 50_000)] {
            kept.update(rates(packets), second * 1_000);
            if let Some((key, bytes)) = kept.take_entry() {
                committed.blobs.insert_mut(key, bytes);
                writes.push(second);
            }
        }
        assert_eq!(writes, [60, 300]);
        assert_eq!(KeptRates::read(&committed, 0).of("uid"), rates(50_000)["uid"]);
    }
}
