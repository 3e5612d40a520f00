//! The stored index, which is committed together with the plans.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Map, Value};
use sluice_index::IndexState;
use sluice_raft::{Blob, Command, Leadership, Lineage, ProposeError, State};

use super::index_edits::{self, INDEX};
use super::json::{Unreadable, read_whole};

/// The key of the last index that a leader could not read.
pub const SET_ASIDE: &str = "index-set-aside";

type Fields = Map<String, Value>;

/// Returns the index with which a new leader starts. An unreadable one, as from a later release, counts as lost.
///
/// # Errors
/// The store failed, or this replica is no longer the leader.
pub async fn open(leadership: &Leadership) -> Result<IndexState, ProposeError> {
    let committed = leadership.raft().state().borrow().clone();
    match read(&committed) {
        Ok(state) => Ok(state),
        Err(error) => {
            tracing::error!(%error, "cannot read the stored index; the nodes keep their plans as after a lost store");
            set_aside(leadership, &committed).await?;
            Ok(IndexState::default())
        }
    }
}

/// Moves the index to another key. Every plan on the nodes becomes unknown, so the takeover protects it.
async fn set_aside(leadership: &Leadership, committed: &State) -> Result<(), ProposeError> {
    let mut lineage = Arc::unwrap_or_clone(committed.blob::<Lineage>().unwrap_or_default());
    lineage.forget_through(committed.epoch);
    let copy = (SET_ASIDE.to_owned(), committed.blobs[INDEX].clone());
    leadership.propose(Command::PutBlobs { blobs: BTreeMap::from([lineage.entry(), copy]) }).await?;
    leadership.propose(Command::RemoveBlob { key: INDEX.to_owned() }).await?;
    Ok(())
}

/// # Errors
/// The index is damaged, or a later release has written it.
pub fn read(committed: &State) -> Result<IndexState, Unreadable> {
    let Some(bytes) = index_edits::read(committed)? else { return Ok(IndexState::default()) };
    let mut state = decode(&bytes)?;
    // Plans from this index alone would take the kept objects off their nodes.
    super::kept::read(committed)?;
    super::surroundings::restore(&mut state, committed);
    Ok(state)
}

/// # Errors
/// See [`read`].
pub fn decode(bytes: &[u8]) -> Result<IndexState, Unreadable> {
    let mut fields: Fields = serde_json::from_slice(bytes)?;
    join_entry_lists(&mut fields);
    list_held_deletions(&mut fields);
    mark_local_services(&mut fields);
    remove_plan_formats(&mut fields);

    read_whole(Value::Object(fields))
}

/// Releases 0.3.0 to 0.8.0 list the objects of the kinds that 0.2.0 lacks under `newer`.
fn join_entry_lists(fields: &mut Fields) {
    if let Some(Value::Array(newer)) = fields.remove("newer")
        && let Some(Value::Array(entries)) = fields.get_mut("held")
    {
        entries.extend(newer);
    }
}

/// Up to release 0.4.0, a mass deletion has only a number, and holds every absent object.
///
/// The list therefore starts with all objects. The first read of the source removes those that still exist.
fn list_held_deletions(fields: &mut Fields) {
    let has_mass_deletion = fields.remove("mass_deletion").is_some_and(|count| !count.is_null());
    if !has_mass_deletion || fields.contains_key("held_deletions") {
        return;
    }
    let entries = fields.get("held").and_then(Value::as_array).into_iter().flatten();
    let existing = entries.filter(|pair| pair[1]["gone"] != true);
    let keys = existing.map(|pair| pair[0].clone()).collect();
    fields.insert("held_deletions".to_owned(), Value::Array(keys));
}

/// Up to release 0.7.0, only its health port shows that a Service has the policy Local.
fn mark_local_services(fields: &mut Fields) {
    for facts in objects_in(fields, "service_facts") {
        if facts.get("health_port").is_some_and(|port| *port != 0) {
            facts.insert("is_local".to_owned(), Value::Bool(true));
        }
    }
}

/// Up to release 0.8.0, the operator chose each node's plan format by these fields.
fn remove_plan_formats(fields: &mut Fields) {
    for node in objects_in(fields, "nodes") {
        if let Some(Value::Object(capabilities)) = node.get_mut("takes") {
            capabilities.remove("schema");
            capabilities.remove("sections");
        }
    }
}

/// Returns the values of the map in the field `name`.
fn objects_in<'a>(fields: &'a mut Fields, name: &str) -> impl Iterator<Item = &'a mut Fields> {
    let map = fields.get_mut(name).and_then(Value::as_object_mut);
    map.into_iter().flat_map(Map::values_mut).filter_map(Value::as_object_mut)
}
