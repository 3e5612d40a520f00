//! The raft state machine. It is deterministic, so every replica computes the same state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};
use sluice_address_set::Manifest;
use sluice_plan::{Epoch, Hash};

use crate::command::ClassPlan;
use crate::{Blob, BlobCache, ClassKey, Command, Step};

/// The committed state. Versions share their unchanged parts, so a clone is cheap.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// `term` and `index` are those of the last change to the plans. The index is 0 before the first change.
    pub epoch: Epoch,
    pub classes: Arc<BTreeMap<ClassKey, Plan>>,
    pub node_class: Arc<BTreeMap<String, ClassKey>>,
    pub rings: Bytes,
    /// The key-value table, which includes the shards of address sets; see [`shard_key`].
    pub blobs: Blobs,
    /// Address sets in use, by name.
    pub sets: Arc<BTreeMap<String, SetManifest>>,
    #[serde(skip)]
    pub step: Step,
    #[serde(skip)]
    pub read: BlobCache,
}

/// The result of applying a command.
pub(crate) struct Outcome {
    /// The command had no effect: it was fenced to another term, lacked a chunk or reused a token.
    pub void: bool,
    /// The state changed.
    pub changed: bool,
}

/// A persistent map, so that a new version costs only its changes. It can hold a token for every node, and each token is added by
/// a separate command.
pub type Blobs = RedBlackTreeMapSync<String, Bytes>;

/// An encoded `NodePlan` and its hash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    pub hash: Hash,
    pub bytes: Bytes,
    /// Names of the address sets that the plan uses.
    pub sets: Vec<String>,
}

/// An encoded `Manifest` and its hash, which identifies the set's contents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetManifest {
    pub hash: Hash,
    pub bytes: Bytes,
}

impl State {
    /// Returns the value under the type's key, or `None` if the key is absent. Undecodable bytes give the default.
    pub fn blob<T: Blob>(&self) -> Option<Arc<T>> {
        self.blobs.get(T::KEY).map(|bytes| self.read.get(bytes))
    }

    /// Returns the node's class and plan, or `None` if it has no class yet.
    pub fn plan_of(&self, node: &str) -> Option<(&ClassKey, &Plan)> {
        let key = self.node_class.get(node)?;
        Some((key, self.classes.get(key)?))
    }

    /// The sets that a plan uses, by name.
    pub fn sets_of<'a>(&'a self, plan: &'a Plan) -> impl Iterator<Item = (&'a str, &'a SetManifest)> {
        plan.sets.iter().filter_map(|name| Some((set_name(name), self.sets.get(name)?)))
    }

    /// Returns the bytes of a committed shard.
    pub fn shard(&self, hash: Hash) -> Option<&Bytes> {
        self.blobs.get(&shard_key(hash))
    }

    /// Returns the encoded `Signer`, if one has been committed.
    pub fn signer(&self) -> Option<&Bytes> {
        self.blobs.get(SIGNER)
    }

    /// Applies `command`, which was committed at `term` and `index`. Adds the keys of all written or removed blobs to `touched`.
    pub(crate) fn apply(
        &mut self,
        command: Command,
        term: u64,
        index: u64,
        touched: &mut BTreeSet<String>,
    ) -> Outcome {
        let before = self.epoch;
        let (command, had_parts) = match command {
            Command::Whole { of, parts } => self.take_whole(of, parts, touched),
            command => (Some(command), false),
        };
        let command = command.and_then(|command| command.committed_in(term));
        let Some(command) = command.filter(|command| !command.is_void(self)) else {
            return Outcome { void: true, changed: had_parts };
        };
        let changed = self.change(command, term, index, touched) || had_parts;
        if self.epoch != before {
            self.step = self.step.next();
        }
        Outcome { void: false, changed }
    }

    #[cfg(test)]
    pub(crate) fn after(&self, command: Command, term: u64, index: u64) -> State {
        let mut state = self.clone();
        let Outcome { changed, .. } = state.apply(command, term, index, &mut BTreeSet::new());
        assert_eq!(changed, state != *self);
        state
    }

    /// Applies a command that is neither fenced nor chunked. Returns true if the state changed.
    fn change(&mut self, command: Command, term: u64, index: u64, touched: &mut BTreeSet<String>) -> bool {
        match command {
            Command::PutPlans { classes, node_class, rings, blobs } => {
                let plan = |plan| ClassPlan { plan, sets: Vec::new() };
                let classes = classes.into_iter().map(|(key, bytes)| (key, plan(bytes))).collect();
                let command = Command::PutFleet { classes, node_class, rings, blobs, sets: BTreeMap::new() };
                self.change(command, term, index, touched)
            }
            Command::PutFleet { classes, node_class, rings, blobs, sets } => {
                let plan = |class: ClassPlan| Plan { sets: class.sets, ..Plan::new(class.plan) };
                let classes = classes.into_iter().map(|(key, class)| (key, plan(class))).collect();
                let sets = sets.into_iter().map(|(name, bytes)| (name, SetManifest::new(bytes))).collect();
                let classes_changed = replace(&mut self.classes, classes);
                let nodes_changed = replace(&mut self.node_class, node_class);
                let sets_changed = replace(&mut self.sets, sets);
                let rings_changed = self.rings != rings;
                self.rings = rings;

                // Unchanged plans keep their epoch, so recompiling after a restart sends no updates.
                let is_first_change = self.epoch.index == 0;
                let is_new_epoch =
                    classes_changed || nodes_changed || sets_changed || rings_changed || is_first_change;
                if is_new_epoch {
                    self.epoch = Epoch { term, index, ..self.epoch };
                }
                let blobs_changed = self.put(blobs, touched);
                let shards_dropped = self.drop_shards(touched);
                is_new_epoch || blobs_changed || shards_dropped
            }
            Command::PutBlob { key, bytes } => self.put([(key, bytes)].into(), touched),
            Command::RemoveBlob { key } => self.remove(vec![key], touched),
            Command::PutBlobs { blobs } => self.put(blobs, touched),
            Command::TermFenced { .. } | Command::Whole { .. } => {
                unreachable!("`apply` has unwrapped the command")
            }
            Command::Recover { seen_incarnation } => {
                let incarnation = self.epoch.incarnation.max(seen_incarnation).saturating_add(1);
                self.epoch = Epoch { incarnation, term, index };
                true
            }
            Command::TakeToken { number, by, until, now } => {
                // The scan for expired tokens is linear, so run it less often as the table grows.
                let is_scan_due = index.is_multiple_of(1 + self.blobs.size() as u64 / BLOBS_PER_SKIPPED_SCAN);
                let has_removed = is_scan_due && self.remove_expired_tokens(now, touched);
                let record = [until.to_be_bytes().as_slice(), &by.0].concat();
                let has_added = self.put([(token_key(&number), record.into())].into(), touched);
                has_added || has_removed
            }
        }
    }

    /// Returns true if it removed a token. `now` is in Unix seconds.
    fn remove_expired_tokens(&mut self, now: u64, touched: &mut BTreeSet<String>) -> bool {
        let is_expired =
            |record: &Bytes| record.first_chunk().is_none_or(|until| u64::from_be_bytes(*until) <= now);
        let tokens =
            self.blobs.range(TOKEN_PREFIX.to_owned()..).take_while(|(key, _)| key.starts_with(TOKEN_PREFIX));
        let expired = tokens.filter(|(_, record)| is_expired(record)).map(|(key, _)| key.clone()).collect();
        self.remove(expired, touched)
    }

    /// Returns true if any blob is new or changed.
    fn put(&mut self, mut blobs: BTreeMap<String, Bytes>, touched: &mut BTreeSet<String>) -> bool {
        blobs.retain(|key, bytes| self.blobs.get(key) != Some(bytes));
        let has_changed = !blobs.is_empty();
        for (key, bytes) in blobs {
            touched.insert(key.clone());
            self.blobs.insert_mut(key, bytes);
        }
        has_changed
    }

    /// Returns true if any of the keys existed.
    pub(crate) fn remove(&mut self, mut keys: Vec<String>, touched: &mut BTreeSet<String>) -> bool {
        keys.retain(|key| self.blobs.remove_mut(key));
        let has_changed = !keys.is_empty();
        touched.extend(keys);
        has_changed
    }

    /// Removes the shards that no manifest refers to. Returns true if there were any.
    fn drop_shards(&mut self, touched: &mut BTreeSet<String>) -> bool {
        if !self.blobs.keys().any(|key| key.starts_with(SHARD_PREFIX)) {
            return false;
        }
        let kept = self.blobs.iter().filter(|(key, _)| key.starts_with(KEPT_SET)).map(|(_, bytes)| bytes);
        let manifests = self.sets.values().map(|set| &set.bytes).chain(kept);
        let shards = manifests.filter_map(|bytes| Manifest::decode(bytes).ok()).flat_map(|set| set.shards);
        let used: BTreeSet<String> = shards.map(shard_key).collect();
        let unused = self.blobs.keys().filter(|key| key.starts_with(SHARD_PREFIX) && !used.contains(*key));
        self.remove(unused.cloned().collect(), touched)
    }
}

/// Replaces the value only if it differs, and returns whether it did. The store skips writing values that are pointer-equal.
fn replace<T: PartialEq>(shared: &mut Arc<T>, value: T) -> bool {
    let differs = **shared != value;
    if differs {
        *shared = Arc::new(value);
    }
    differs
}

/// Returns the blob key of a shard.
pub fn shard_key(hash: Hash) -> String {
    format!("{SHARD_PREFIX}{}", hash.to_hex())
}

/// Returns the key in [`State::sets`] for earlier contents of a set, which some nodes keep.
pub fn earlier_set_key(name: &str, contents: Hash) -> String {
    format!("{name}#{}", contents.short())
}

/// Returns the name of the set that a key in [`State::sets`] belongs to.
pub fn set_name(key: &str) -> &str {
    key.split_once('#').map_or(key, |(name, _)| name)
}

/// Returns the blob key of a used token. The value is the expiry time in big-endian Unix seconds, followed by the request's hash.
fn token_key(number: &[u8; 16]) -> String {
    format!("{TOKEN_PREFIX}{}", hex::encode(number))
}

const TOKEN_PREFIX: &str = "token/";
/// The interval between two scans for expired tokens grows by one log entry for this many blobs.
const BLOBS_PER_SKIPPED_SCAN: u64 = 32;

/// The key prefix for manifests of sets that no plan uses, but whose shards must be retained.
pub const KEPT_SET: &str = "kept-set/";

/// The blob key of the plan signing key, which all replicas share. Only the permissions of the store's file protect it.
pub const SIGNER: &str = "signer";

const SHARD_PREFIX: &str = "shard/";

impl Command {
    /// Whether the command uses a token that a different request has already used.
    fn is_void(&self, state: &State) -> bool {
        match self {
            Command::TakeToken { number, by, .. } => {
                let taken = state.blobs.get(&token_key(number));
                taken.is_some_and(|taken| !taken.ends_with(&by.0))
            }
            _ => false,
        }
    }
}

impl Plan {
    pub fn new(bytes: Bytes) -> Plan {
        Plan { hash: Hash::of(&bytes), bytes, sets: Vec::new() }
    }
}

impl SetManifest {
    pub fn new(bytes: Bytes) -> SetManifest {
        SetManifest { hash: Hash::of(&bytes), bytes }
    }
}

impl Default for State {
    fn default() -> Self {
        State {
            epoch: Epoch { incarnation: 1, term: 0, index: 0 },
            classes: Arc::default(),
            node_class: Arc::default(),
            rings: Bytes::new(),
            blobs: Blobs::default(),
            sets: Arc::default(),
            step: Step::default(),
            read: BlobCache::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_single_use_and_removed_after_expiry() {
        let take = |number, by, now| Command::TakeToken {
            number: [number; 16],
            by: Hash([by; 32]),
            until: now / 1000 * 1000 + 1000,
            now,
        };
        let before = State::default();
        assert!(!take(1, 7, 10).is_void(&before));
        let taken = before.after(take(1, 7, 10), 1, 1);
        assert!(take(1, 8, 20).is_void(&taken) && !take(2, 8, 20).is_void(&taken));
        assert!(!take(1, 7, 20).is_void(&taken), "whoever took it asks again");
        assert_eq!(taken.after(take(1, 8, 20), 1, 2), taken);
        assert_eq!(taken.after(take(1, 8, 20).fenced_to(1), 1, 2), taken);
        let later = taken.after(take(3, 7, 1000), 1, 3);
        assert_eq!(later.blobs.keys().collect::<Vec<_>>(), [&token_key(&[3; 16])]);
    }

    #[test]
    fn command_fenced_to_another_term_is_void() {
        let put = Command::PutBlob { key: "key".to_owned(), bytes: Bytes::from_static(b"value") };
        let decided = |term| put.clone().fenced_to(term);
        let before = State::default();
        assert_eq!(before.after(decided(3), 4, 10), before);
        assert_eq!(before.after(decided(4), 4, 10), before.after(put.clone(), 4, 10));
        assert_eq!(before.after(decided(4).fenced_to(4), 4, 10), before, "none holds another");
    }
}
