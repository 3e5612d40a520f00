//! Stores an edit of a large index as its difference from the previous version, so that it costs what it changes.
//!
//! The key `index` always has a whole index, which the previous release reads after a rollback. It may lack recent edits of filters
//! and sets, which that release then takes from the source. Every other change replaces it.

use serde::{Deserialize, Serialize};
use sluice_checkpoint::delta;
use sluice_index::{Encoder, IndexState};
use sluice_plan::{Hash, decode, encode};
use sluice_raft::{Blob, Bytes, State};

use super::json::Unreadable;

pub const INDEX: &str = "index";
/// An index up to this size is always stored whole. So is one whose edit is larger.
const MAX_EDIT_BYTES: usize = 16 << 10;
const MAX_EDITS: u32 = 256;
/// The versions are compared in blocks of this size.
const BLOCK_BYTES: usize = 1024;

/// Says which edits are valid. Their keys are reused, so those beyond `count` have the edits of an earlier index.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Edits {
    /// The hash of the whole index. The previous release replaces that index without resetting the count.
    base: Hash,
    count: u32,
}

impl Blob for Edits {
    const KEY: &'static str = "index-edits";
}

/// Replaces the bytes between an unchanged start and an unchanged end.
#[derive(Serialize, Deserialize)]
struct Edit {
    start_bytes: usize,
    end_bytes: usize,
    /// The new bytes, compressed against those that they replace.
    delta: Bytes,
}

/// The version that this leader has committed last.
struct Written {
    state: IndexState,
    bytes: Bytes,
    edits: Edits,
}

#[derive(Default)]
pub struct IndexWriter {
    encoder: Encoder,
    written: Option<Written>,
}

impl IndexWriter {
    /// Returns the keys and bytes that store this state. The caller must commit them before the next call.
    pub fn entries(&mut self, state: &IndexState, committed: &State) -> Vec<(String, Bytes)> {
        if self.written.as_ref().is_some_and(|written| written.state == *state) {
            return Vec::new();
        }
        let bytes = Bytes::from(self.encoder.encode(state));
        let mut entries = Vec::new();
        let edits = if let Some(written) = &self.written
            && let Some(edit) = written.edit_to(state, &bytes)
        {
            entries.push((edit_key(written.edits.count), edit));
            Edits { count: written.edits.count + 1, ..written.edits }
        } else {
            entries.push((INDEX.to_owned(), bytes.clone()));
            Edits { base: Hash::of(&bytes), count: 0 }
        };
        if edits.count != 0 || committed.blob::<Edits>().is_some_and(|stored| stored.count != 0) {
            entries.push(edits.entry());
        }
        self.written = Some(Written { state: state.clone(), bytes, edits });
        entries
    }
}

impl Written {
    /// Returns `None` if the new version must be stored whole.
    fn edit_to(&self, state: &IndexState, bytes: &[u8]) -> Option<Bytes> {
        if bytes.len() <= MAX_EDIT_BYTES || self.edits.count == MAX_EDITS || !state.only_edits(&self.state) {
            return None;
        }
        let edit = encode(&Edit::between(&self.bytes, bytes).ok()?);
        (edit.len() <= MAX_EDIT_BYTES).then(|| edit.into())
    }
}

impl Edit {
    fn between(old: &[u8], new: &[u8]) -> std::io::Result<Edit> {
        let start_bytes = equal_bytes(old.chunks(BLOCK_BYTES).zip(new.chunks(BLOCK_BYTES)));
        let [old, new] = [old, new].map(|bytes| &bytes[start_bytes..]);
        let end_bytes = equal_bytes(old.rchunks(BLOCK_BYTES).zip(new.rchunks(BLOCK_BYTES)));
        let [old, new] = [old, new].map(|bytes| &bytes[..bytes.len() - end_bytes]);
        Ok(Edit { start_bytes, end_bytes, delta: delta::encode(old, new)?.into() })
    }

    fn apply(&self, bytes: &mut Vec<u8>) -> Option<()> {
        let replaced = self.start_bytes..bytes.len().checked_sub(self.end_bytes)?;
        let replacement = delta::decode(bytes.get(replaced.clone())?, &self.delta).ok()?;
        bytes.splice(replaced, replacement);
        Some(())
    }
}

/// Returns the length of the blocks before the first pair that differs.
fn equal_bytes<'a>(pairs: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> usize {
    pairs.take_while(|(old, new)| old == new).map(|(block, _)| block.len()).sum()
}

fn edit_key(number: u32) -> String {
    format!("index-edit/{number}")
}

/// Returns the JSON of the index after its edits, or `None` if the store has no index.
///
/// # Errors
/// An edit is missing or damaged.
pub fn read(committed: &State) -> Result<Option<Vec<u8>>, Unreadable> {
    let Some(whole) = committed.blobs.get(INDEX) else { return Ok(None) };
    let mut bytes = whole.to_vec();
    let edits = committed.blob::<Edits>().filter(|edits| edits.base == Hash::of(whole));
    for key in (0..edits.map_or(0, |edits| edits.count)).map(edit_key) {
        let edit = committed.blobs.get(&key).and_then(|edit| decode::<Edit>(edit).ok());
        edit.and_then(|edit| edit.apply(&mut bytes)).ok_or(Unreadable::Damaged(key))?;
    }
    Ok(Some(bytes))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::sync::Arc;

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use sluice_crds::{Kind, SetEntry, XdpAddressSet};
    use sluice_index::{Desired, Index, Node, Object, ObjectKey};

    use super::*;
    use crate::stored::index;

    /// A leader with three sets of 300 addresses.
    struct Leader {
        random: StdRng,
        sets: Vec<Vec<SetEntry>>,
        index: Index,
        writer: IndexWriter,
        committed: State,
    }

    impl Leader {
        fn new() -> Leader {
            let mut random = StdRng::seed_from_u64(1);
            let sets = (0..3).map(|_| (0..300).map(|_| entry(&mut random)).collect()).collect();
            let mut leader = Leader {
                random,
                sets,
                index: Index::default(),
                writer: IndexWriter::default(),
                committed: State::default(),
            };
            leader.commit();
            leader
        }

        /// Adds, replaces or removes an entry of a set.
        fn edit(&mut self) {
            let entries = &mut self.sets[self.random.random_range(0..3)];
            let position = self.random.random_range(0..entries.len());
            let (removed, added) = [(0, 1), (1, 1), (1, 0)][self.random.random_range(0..3)];
            entries.splice(position..position + removed, vec![entry(&mut self.random); added]);
        }

        /// Returns the number of written bytes.
        fn commit(&mut self) -> usize {
            let object = |(number, entries): (usize, &Vec<SetEntry>)| {
                let name = format!("set-{number}");
                let mut set = XdpAddressSet::new(&name, Default::default());
                set.spec.entries = entries.clone();
                (ObjectKey::new(Kind::XdpAddressSet, "", &name), Arc::new(Object::Set(set)))
            };
            let objects = self.sets.iter().enumerate().map(object).collect();
            self.index.update(Arc::new(Desired { synced: true, objects, ..Desired::default() }));
            let entries = self.writer.entries(self.index.state(), &self.committed);
            let written = entries.iter().map(|(_, bytes)| bytes.len()).sum();
            entries.into_iter().for_each(|(key, bytes)| self.committed.blobs.insert_mut(key, bytes));
            written
        }

        fn assert_whole_index_is_current(&self) {
            assert_eq!(self.committed.blobs[INDEX], self.index.state().encode());
            assert_eq!(index::read(&self.committed).unwrap(), *self.index.state());
        }
    }

    fn entry(random: &mut StdRng) -> SetEntry {
        let address = Ipv4Addr::from_bits(random.random_range(0x0b00_0000..0x6400_0000));
        SetEntry { cidr: format!("{address}/32").as_str().into(), ..SetEntry::default() }
    }

    #[test]
    fn edits_are_small_and_a_new_leader_reads_them() {
        let mut leader = Leader::new();
        let mut large_commits = Vec::new();
        for number in 0..MAX_EDITS + 20 {
            leader.edit();
            if leader.commit() > 3_000 {
                large_commits.push(number);
            }
            if number % 25 == 0 || number + 2 > MAX_EDITS {
                assert_eq!(index::read(&leader.committed).unwrap(), *leader.index.state(), "edit {number}");
            }
        }
        assert_eq!(large_commits, [MAX_EDITS]);
        assert_eq!(leader.commit(), 0, "an unchanged index is not written");
    }

    #[test]
    fn the_previous_release_misses_nothing_that_the_source_cannot_tell_it() {
        let changes: [fn(&mut Leader); 4] = [
            |leader| leader.sets[0][0].cidr = "invalid".into(),
            |leader| leader.sets.push(Vec::new()),
            |leader| _ = leader.sets.pop(),
            |leader| _ = leader.index.set_node("edge-1", Node::default()),
        ];
        for change in changes {
            let mut leader = Leader::new();
            leader.edit();
            leader.commit();
            change(&mut leader);
            leader.commit();
            leader.assert_whole_index_is_current();
        }
    }

    #[test]
    fn an_index_from_the_previous_release_ends_the_edits() {
        let mut leader = Leader::new();
        leader.edit();
        leader.commit();
        leader.index.set_node("edge-1", Node::default());
        leader.committed.blobs.insert_mut(INDEX.to_owned(), leader.index.state().encode().into());
        leader.assert_whole_index_is_current();
    }

    #[test]
    fn a_damaged_edit_makes_the_index_unreadable() {
        let mut leader = Leader::new();
        leader.edit();
        leader.commit();
        let edit = leader.committed.blobs[&edit_key(0)].clone();
        for length in 0..edit.len() {
            leader.committed.blobs.insert_mut(edit_key(0), edit.slice(..length));
            assert!(index::read(&leader.committed).is_err(), "{length} bytes");
        }
    }
}
