//! Decodes the stored index piece by piece, so that an unreadable entry or field does not affect the others.

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::{IndexState, PlainFields, STRING_KEYS};
use crate::desired::ObjectKey;
use crate::entry::{IndexEntry, uid_by_name};
use crate::node::Node;

impl IndexState {
    /// Returns the state and a message for each piece that this release cannot read. [`IndexState::encode`] writes such
    /// pieces back unchanged.
    pub fn decode(bytes: &[u8]) -> (IndexState, Vec<String>) {
        let mut problems = Vec::new();
        let mut fields: Map<String, Value> = serde_json::from_slice(bytes)
            .unwrap_or_else(|_| Map::from_iter([("unreadable".to_owned(), json!(hex::encode(bytes)))]));
        let entries = [take_list(&mut fields, "held"), take_list(&mut fields, "newer")].concat();
        let deleted = take_list(&mut fields, "deleted");
        if let Some(Value::Object(nodes)) = fields.get_mut("nodes") {
            nodes.values_mut().for_each(reset_if_unreadable);
        }
        let mut foreign = Map::new();
        fields.retain(|name, value| {
            let result = read_whole::<PlainFields>(&json!({name: value}));
            if let Err(error) = &result {
                problems.push(format!("field {name}: {error}"));
                foreign.insert(name.clone(), value.take());
            }
            result.is_ok()
        });
        let mut state = IndexState::deserialize(Value::Object(fields)).unwrap_or_default();
        state.foreign.fields = foreign;
        for pair in entries {
            if let Err(problem) = state.add_entry(pair) {
                problems.push(problem);
            }
        }
        for pair in deleted {
            match Deserialize::deserialize(&pair) {
                Ok(known) => state.deleted.push(known),
                Err(_) => state.foreign.deleted.push(pair),
            }
        }
        (state, problems)
    }

    /// Adds a stored `[key, entry]` pair. Returns a message if the pair is unreadable.
    fn add_entry(&mut self, pair: Value) -> Result<(), String> {
        let Ok(key) = ObjectKey::deserialize(&pair[0]) else {
            let problem = format!("entry {}: unknown kind", pair[0]);
            self.foreign.entries.push(pair);
            return Err(problem);
        };
        match read_whole(&pair[1]) {
            Ok(entry) => {
                self.entries.insert(key, entry);
                Ok(())
            }
            Err(error) => {
                let problem = format!("{key}: {error}");
                let entry = placeholder(&key, &pair[1], &error);
                self.entries.insert(key, entry);
                Err(problem)
            }
        }
    }
}

/// Removes a field and returns its items. A value that is not a list becomes one item, which is then carried along like
/// any other unreadable item.
fn take_list(fields: &mut Map<String, Value>, name: &str) -> Vec<Value> {
    match fields.remove(name) {
        Some(Value::Array(items)) => items,
        other => other.into_iter().collect(),
    }
}

/// Resets the record of a node that this release cannot read.
///
/// The node's agent reports its facts again when it connects. Its labels are kept, so that policies still select it.
fn reset_if_unreadable(node: &mut Value) {
    let readable = Node::deserialize(&*node).unwrap_or_else(|_| Node {
        labels: Deserialize::deserialize(&node["labels"]).unwrap_or_default(),
        ..Node::default()
    });
    *node = serde_json::to_value(readable).expect(STRING_KEYS);
}

/// Deserializes a stored value, and fails if it has an unknown field that is not empty.
///
/// A rule read without one of its conditions would match too much.
fn read_whole<T: DeserializeOwned + serde::Serialize>(stored: &Value) -> Result<T, String> {
    let read = T::deserialize(stored).map_err(|error| error.to_string())?;
    match lost_field(stored, &serde_json::to_value(&read).expect(STRING_KEYS)) {
        Some(name) => Err(format!("unknown field `{name}`")),
        None => Ok(read),
    }
}

/// Returns the name of a non-empty field that `stored` has and `read` lacks.
fn lost_field<'a>(stored: &'a Value, read: &Value) -> Option<&'a str> {
    match stored {
        Value::Object(fields) => fields.iter().find_map(|(name, value)| match read.get(name) {
            Some(read) => lost_field(value, read),
            None if is_empty(value) => None,
            None => Some(name.as_str()),
        }),
        Value::Array(items) => {
            items.iter().enumerate().find_map(|(index, item)| lost_field(item, &read[index]))
        }
        _ => None,
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        _ => false,
    }
}

/// Keeps the identity of an unreadable entry, so that generations go on counting and nodes keep what they enforce.
fn placeholder(key: &ObjectKey, stored: &Value, error: &str) -> IndexEntry {
    IndexEntry {
        uid: stored["uid"].as_str().map_or_else(|| uid_by_name(key), str::to_owned),
        generation: stored["generation"].as_i64().unwrap_or_default(),
        spec: Deserialize::deserialize(&stored["spec"]).unwrap_or_default(),
        first_seen: stored["since"].as_i64().unwrap_or_default(),
        errors: vec![format!(
            "this release cannot read the stored copy ({error}): change its spec, or delete it"
        )],
        unreadable: Some(stored.clone()),
        ..IndexEntry::default()
    }
}
