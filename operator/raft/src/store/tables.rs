//! The tables of the redb file.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use openraft::{BasicNode, EntryPayload, Membership, StoredMembership};
use redb::{
    Database, ReadTransaction, ReadableDatabase, ReadableTable, TableDefinition, TableError, WriteTransaction,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::codec::{Error, FORMAT, decode, encode};
use super::contents::{Log, Machine, StoredSnapshot};
use crate::config::{Entry, LogId, SnapshotMeta, Vote, log_id};
use crate::state::{Plan, SetManifest};
use crate::{BlobCache, ClassKey, Command, Identity, State, Step};

pub const LOG: TableDefinition<u64, &[u8]> = TableDefinition::new("log");
const META: TableDefinition<&str, &[u8]> = TableDefinition::new("meta");
const CLASSES: TableDefinition<&str, &[u8]> = TableDefinition::new("classes");
const NODES: TableDefinition<&str, &str> = TableDefinition::new("nodes");
const BLOBS: TableDefinition<&str, &[u8]> = TableDefinition::new("blobs");
/// Stores that predate address sets lack this table and the next.
const SETS: TableDefinition<&str, &[u8]> = TableDefinition::new("sets");
const CLASS_SETS: TableDefinition<&str, &[u8]> = TableDefinition::new("class-sets");

pub struct Loaded {
    pub identity: Identity,
    pub log: Log,
    pub machine: Machine,
    pub snapshot: Option<StoredSnapshot>,
}

/// Reads the whole file. A new file is first given its identity.
pub fn load(db: &Database, expected: Option<&Identity>) -> Result<Loaded, Error> {
    let identity = identify(db, expected)?;
    let txn = db.begin_read()?;
    let meta = txn.open_table(META)?;
    let get = |key: &'static str| meta.get(key).map(|stored| stored.map(|value| value.value().to_vec()));
    let mut entries = BTreeMap::new();
    let mut bytes = 0;
    for item in txn.open_table(LOG)?.iter()? {
        let (index, value) = item?;
        bytes += value.value().len();
        let entry: Entry = decode(&format!("log entry {}", index.value()), value.value())?;
        entries.insert(index.value(), entry);
    }
    let state = State {
        epoch: decode_or(get("epoch")?, "epoch", State::default().epoch)?,
        rings: get("rings")?.unwrap_or_default().into(),
        classes: Arc::new(plans(read_table(&txn, CLASSES)?, &read_table(&txn, CLASS_SETS)?)?),
        node_class: Arc::new(nodes(&txn.open_table(NODES)?)?),
        blobs: read_table(&txn, BLOBS)?.into_iter().collect(),
        sets: Arc::new(
            read_table(&txn, SETS)?
                .into_iter()
                .map(|(name, bytes)| (name, SetManifest::new(bytes)))
                .collect(),
        ),
        step: Step::default(),
        read: BlobCache::default(),
    };
    Ok(Loaded {
        identity,
        log: Log {
            entries,
            bytes,
            vote: decode_or(get("vote")?, "vote", None)?,
            purged: decode_or(get("purged")?, "purged", None)?,
        },
        machine: Machine {
            applied: decode_or(get("applied")?, "applied", None)?,
            membership: decode_or(get("membership")?, "membership", Default::default())?,
            state: Arc::new(state),
        },
        snapshot: match (get("snapshot-meta")?, get("snapshot")?) {
            (Some(meta), Some(bytes)) => {
                Some(StoredSnapshot { meta: decode("snapshot-meta", &meta)?, bytes: bytes.into() })
            }
            _ => None,
        },
    })
}

pub fn put_vote(txn: &WriteTransaction, vote: &Vote) -> Result<(), Error> {
    put(txn, "vote", &Some(vote))
}

pub fn append(txn: &WriteTransaction, entries: &[(u64, Vec<u8>)]) -> Result<(), Error> {
    let mut log = txn.open_table(LOG)?;
    for (index, bytes) in entries {
        log.insert(index, bytes.as_slice())?;
    }
    Ok(())
}

pub fn truncate(txn: &WriteTransaction, first_removed: u64) -> Result<(), Error> {
    txn.open_table(LOG)?.retain_in(first_removed.., |_, _| false)?;
    Ok(())
}

pub fn purge(txn: &WriteTransaction, upto: LogId) -> Result<(), Error> {
    txn.open_table(LOG)?.retain_in(..=upto.index, |_, _| false)?;
    put(txn, "purged", &Some(upto))
}

/// Writes the differences between two states, comparing only the listed `blobs`. The data, position and membership share one
/// transaction.
pub fn put_machine<'k>(
    txn: &WriteTransaction,
    before: &State,
    after: &Machine,
    blobs: impl IntoIterator<Item = &'k String>,
) -> Result<(), Error> {
    put(txn, "applied", &after.applied)?;
    put(txn, "membership", &after.membership)?;
    let state = &after.state;
    put(txn, "epoch", &state.epoch)?;
    if before.rings != state.rings {
        txn.open_table(META)?.insert("rings", &*state.rings)?;
    }
    // These maps can be large and most commands leave them unchanged, so compare pointers first.
    if !Arc::ptr_eq(&before.classes, &state.classes) {
        let plans = |state: &State| -> BTreeMap<String, Bytes> {
            state.classes.iter().map(|(key, plan)| (key.0.clone(), plan.bytes.clone())).collect()
        };
        put_changed_rows(txn, CLASSES, &plans(before), &plans(state))?;
        put_changed_rows(txn, CLASS_SETS, &class_sets(before), &class_sets(state))?;
    }
    let mut blobs = blobs.into_iter().peekable();
    if blobs.peek().is_some() {
        let mut table = txn.open_table(BLOBS)?;
        for key in blobs {
            match state.blobs.get(key) {
                Some(bytes) => table.insert(key.as_str(), &**bytes)?,
                None => table.remove(key.as_str())?,
            };
        }
    }
    if !Arc::ptr_eq(&before.sets, &state.sets) {
        let sets = |state: &State| -> BTreeMap<String, Bytes> {
            state.sets.iter().map(|(name, set)| (name.clone(), set.bytes.clone())).collect()
        };
        put_changed_rows(txn, SETS, &sets(before), &sets(state))?;
    }
    if !Arc::ptr_eq(&before.node_class, &state.node_class) {
        put_nodes(txn, &before.node_class, &state.node_class)?;
    }
    Ok(())
}

/// Replaces all state machine data. No key of the old state remains.
pub fn replace_machine(txn: &WriteTransaction, machine: &Machine) -> Result<(), Error> {
    clear_machine(txn)?;
    put_machine(txn, &State::default(), machine, machine.state.blobs.keys())
}

fn clear_machine(txn: &WriteTransaction) -> Result<(), Error> {
    txn.open_table(CLASSES)?.retain(|_, _| false)?;
    txn.open_table(NODES)?.retain(|_, _| false)?;
    for table in [BLOBS, SETS, CLASS_SETS] {
        txn.open_table(table)?.retain(|_, _| false)?;
    }
    let mut meta = txn.open_table(META)?;
    for key in ["epoch", "rings", "applied", "membership"] {
        meta.remove(key)?;
    }
    Ok(())
}

/// Installs a received snapshot that is ahead of the state machine, after a crash interrupted the installation. Returns true if
/// there was one.
pub fn install_received(db: &Database, loaded: &Loaded) -> Result<bool, Error> {
    let Some(snapshot) = &loaded.snapshot else { return Ok(false) };
    let Some(last) = snapshot.meta.last_log_id.filter(|last| Some(*last) > loaded.machine.applied) else {
        return Ok(false);
    };
    let txn = db.begin_write()?;
    // The log conflicts with the snapshot here, so none of its later entries were committed either. Remove all entries.
    if loaded.log.entries.get(&last.index).is_some_and(|entry| entry.log_id != last) {
        truncate(&txn, 0)?;
    }
    purge(&txn, last)?;
    replace_machine(&txn, &snapshot.machine()?)?;
    txn.commit()?;
    Ok(true)
}

/// Appends two entries that make this replica the only member and raise the incarnation. Returns the new identity.
pub fn stand_alone(db: &Database, former: &Identity, own_address: &str) -> Result<Identity, Error> {
    let Loaded { identity, log, machine, .. } = load(db, Some(former))?;
    // An earlier call has already created the new cluster.
    if identity != *former {
        return Ok(identity);
    }
    // The node id can stay, because the new cluster id makes the identity unique.
    let identity = Identity { node_id: former.node_id, ..Identity::new_cluster() };
    let id = identity.node_id;
    let term = log.vote.map_or(0, |vote| vote.leader_id.term) + 1;
    let last =
        log.entries.last_key_value().map(|(_, entry)| entry.log_id).or(log.purged).max(machine.applied);
    let next = last.map_or(0, |last| last.index + 1);
    let membership = single_member(id, own_address);
    let payloads = [
        EntryPayload::Membership(membership),
        EntryPayload::Normal(Command::Recover { seen_incarnation: machine.state.epoch.incarnation }),
    ];
    let entry = |(index, payload)| (index, encode(&Entry { log_id: log_id(term, id, index), payload }));
    let entries: Vec<_> = (next..).zip(payloads).map(entry).collect();
    let txn = db.begin_write()?;
    append(&txn, &entries)?;
    put_vote(&txn, &Vote::new(term, id))?;
    put(&txn, "identity", &identity)?;
    txn.commit()?;
    Ok(identity)
}

/// Gives an empty store a snapshot of `state`, which the next start installs. Replicas that join later receive it too.
pub fn seed(db: &Database, id: u64, state: &State, own_address: &str) -> Result<(), Error> {
    let last_log_id = Some(log_id(state.epoch.term, id, state.epoch.index + 1));
    let membership = single_member(id, own_address);
    let last_membership = StoredMembership::new(last_log_id, membership);
    let meta = SnapshotMeta { last_log_id, last_membership };
    let txn = db.begin_write()?;
    put_snapshot(&txn, &StoredSnapshot { meta, bytes: super::snapshot::encode(state).into() })?;
    put_vote(&txn, &Vote::new(state.epoch.term, id))?;
    Ok(txn.commit()?)
}

fn single_member(id: u64, address: &str) -> Membership<u64, BasicNode> {
    BTreeMap::from([(id, BasicNode::new(address))]).into()
}

/// Stores the snapshot unless a later one exists, because the log may have been purged up to that one.
pub fn put_snapshot(txn: &WriteTransaction, snapshot: &StoredSnapshot) -> Result<(), Error> {
    let stored = txn.open_table(META)?.get("snapshot-meta")?.map(|value| value.value().to_vec());
    let stored: SnapshotMeta = decode_or(stored, "snapshot-meta", SnapshotMeta::default())?;
    if stored.last_log_id > snapshot.meta.last_log_id {
        return Ok(());
    }
    put(txn, "snapshot-meta", &snapshot.meta)?;
    txn.open_table(META)?.insert("snapshot", &*snapshot.bytes)?;
    Ok(())
}

/// Returns the stored identity. It writes only to a new file, so that an existing store stays readable on a full disk.
fn identify(db: &Database, expected: Option<&Identity>) -> Result<Identity, Error> {
    let txn = db.begin_read()?;
    match txn.open_table(META) {
        Ok(meta) => {
            let format = meta.get("format")?.map(|value| value.value().to_vec());
            let format = decode_or(format, "format", FORMAT)?;
            if format > FORMAT {
                return Err(Error::Later { actual: format });
            }
            let stored = meta.get("identity")?.map(|value| value.value().to_vec());
            return decode("identity", &stored.unwrap_or_default());
        }
        Err(TableError::TableDoesNotExist(_)) => {}
        Err(error) => return Err(error.into()),
    }
    let identity = expected.cloned().unwrap_or_else(Identity::new_cluster);
    let txn = db.begin_write()?;
    put(&txn, "format", &FORMAT)?;
    put(&txn, "identity", &identity)?;
    // Opening a table for writing creates it.
    txn.open_table(LOG)?;
    txn.open_table(CLASSES)?;
    txn.open_table(NODES)?;
    txn.open_table(BLOBS)?;
    txn.commit()?;
    Ok(identity)
}

fn decode_or<T: DeserializeOwned>(bytes: Option<Vec<u8>>, key: &str, absent: T) -> Result<T, Error> {
    bytes.map_or(Ok(absent), |bytes| decode(key, &bytes))
}

fn put<T: Serialize>(txn: &WriteTransaction, key: &str, value: &T) -> Result<(), Error> {
    txn.open_table(META)?.insert(key, encode(value).as_slice())?;
    Ok(())
}

/// Changes a table that holds `before` so that it holds `after`.
fn put_changed_rows(
    txn: &WriteTransaction,
    definition: TableDefinition<&str, &[u8]>,
    before: &BTreeMap<String, Bytes>,
    after: &BTreeMap<String, Bytes>,
) -> Result<(), Error> {
    let mut table = txn.open_table(definition)?;
    // Both maps are sorted, so merge them in one pass.
    let mut old_rows = before.iter().peekable();
    for (key, bytes) in after {
        while let Some((removed, _)) = old_rows.next_if(|(other, _)| *other < key) {
            table.remove(removed.as_str())?;
        }
        let old = old_rows.next_if(|(other, _)| *other == key);
        if old.is_none_or(|(_, old)| old != bytes) {
            table.insert(key.as_str(), &**bytes)?;
        }
    }
    for (removed, _) in old_rows {
        table.remove(removed.as_str())?;
    }
    Ok(())
}

fn put_nodes(
    txn: &WriteTransaction,
    before: &BTreeMap<String, ClassKey>,
    after: &BTreeMap<String, ClassKey>,
) -> Result<(), Error> {
    let mut table = txn.open_table(NODES)?;
    for node in before.keys().filter(|node| !after.contains_key(*node)) {
        table.remove(node.as_str())?;
    }
    for (node, class) in after.iter().filter(|(node, class)| before.get(*node) != Some(*class)) {
        table.insert(node.as_str(), class.0.as_str())?;
    }
    Ok(())
}

/// Returns an empty map if the table does not exist.
fn read_table(
    txn: &ReadTransaction,
    definition: TableDefinition<&'static str, &'static [u8]>,
) -> Result<BTreeMap<String, Bytes>, Error> {
    let table = match txn.open_table(definition) {
        Err(TableError::TableDoesNotExist(_)) => return Ok(BTreeMap::new()),
        opened => opened?,
    };
    let mut rows = BTreeMap::new();
    for item in table.iter()? {
        let (key, value) = item?;
        rows.insert(key.value().to_owned(), Bytes::copy_from_slice(value.value()));
    }
    Ok(rows)
}

fn plans(
    classes: BTreeMap<String, Bytes>,
    sets: &BTreeMap<String, Bytes>,
) -> Result<BTreeMap<ClassKey, Plan>, Error> {
    let plan = |(key, bytes): (String, Bytes)| {
        let sets = sets.get(&key).map_or(Ok(Vec::new()), |names| decode(&format!("sets of {key}"), names))?;
        Ok((ClassKey(key), Plan { sets, ..Plan::new(bytes) }))
    };
    classes.into_iter().map(plan).collect()
}

fn class_sets(state: &State) -> BTreeMap<String, Bytes> {
    let used = state.classes.iter().filter(|(_, plan)| !plan.sets.is_empty());
    used.map(|(key, plan)| (key.0.clone(), encode(&plan.sets).into())).collect()
}

fn nodes(
    table: &impl ReadableTable<&'static str, &'static str>,
) -> Result<BTreeMap<String, ClassKey>, Error> {
    let mut rows = BTreeMap::new();
    for item in table.iter()? {
        let (node, class) = item?;
        rows.insert(node.value().to_owned(), ClassKey(class.value().to_owned()));
    }
    Ok(rows)
}
