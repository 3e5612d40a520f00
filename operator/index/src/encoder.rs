//! Encodes the state in its stored form, which is JSON.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};

use crate::desired::ObjectKey;
use crate::entry::IndexEntry;
use crate::previous_release;
use crate::state::IndexState;

/// Remembers the JSON of each entry, so that the next state needs only that of its changed entries.
#[derive(Default)]
pub struct Encoder(BTreeMap<ObjectKey, (IndexEntry, Box<RawValue>)>);

#[derive(Serialize)]
struct Stored<'a> {
    /// Pairs of a key and an entry.
    held: Vec<&'a RawValue>,
    #[serde(flatten)]
    rest: previous_release::Index<'a, IndexState>,
}

impl Encoder {
    pub fn encode(&mut self, state: &IndexState) -> Vec<u8> {
        self.0.retain(|key, (entry, _)| state.entries.get(key) == Some(entry));
        for (key, entry) in &state.entries {
            if !self.0.contains_key(key) {
                let json = to_raw_value(&(key, entry)).expect("an entry has string keys only");
                self.0.insert(key.clone(), (entry.clone(), json));
            }
        }
        let stored = Stored {
            held: self.0.values().map(|(_, json)| &**json).collect(),
            rest: previous_release::Index::new(state, state.mass_deletion()),
        };
        serde_json::to_vec(&stored).expect("the index has string keys only")
    }
}
