//! The commands of the raft log.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sluice_plan::{Epoch, Hash, encode};

/// A change of the [`State`](crate::State).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Like [`Command::PutFleet`], without address sets. It occurs in the logs of older stores.
    PutPlans {
        /// Encoded `NodePlan` of each class.
        classes: BTreeMap<ClassKey, Bytes>,
        /// Class of each node.
        node_class: BTreeMap<String, ClassKey>,
        /// The ring of each VIP, opaque to this crate. The next rebalance starts from them.
        rings: Bytes,
        /// Values that must be committed atomically with the plans, such as the index from which they were compiled.
        blobs: BTreeMap<String, Bytes>,
    },
    /// Sets a value without changing the epoch.
    PutBlob {
        key: String,
        bytes: Bytes,
    },
    RemoveBlob {
        key: String,
    },
    /// Raises the incarnation, so that all later epochs exceed those of a lost store.
    Recover {
        seen_incarnation: u64,
    },
    /// Replaces the plans of the whole fleet and the address sets that they use. Also removes unreferenced shards.
    PutFleet {
        classes: BTreeMap<ClassKey, ClassPlan>,
        node_class: BTreeMap<String, ClassKey>,
        rings: Bytes,
        blobs: BTreeMap<String, Bytes>,
        /// The encoded manifest of each set that a class uses. Its shards must already be committed.
        sets: BTreeMap<String, Bytes>,
    },
    /// Sets many values, such as shards, without changing the epoch.
    PutBlobs {
        blobs: BTreeMap<String, Bytes>,
    },
    /// Applies the inner command only if it enters the log in `term`. In any other term it has no effect, because another leader
    /// may have committed in between.
    TermFenced {
        term: u64,
        /// The encoded command. It must not contain further commands, because deep nesting could overflow the stack.
        command: Bytes,
    },
    /// Marks a join token as used. It has no effect if a different request has used the token, but the same request may be
    /// retried. Also removes expired tokens.
    TakeToken {
        number: [u8; 16],
        /// The hash of the request that uses the token.
        by: Hash,
        /// The token's expiry time in Unix seconds.
        until: u64,
        now: u64,
    },
    /// Applies the command whose encoding has the hash `of` and was committed in `parts` chunks, and removes the chunks. Only
    /// a command above [`Command::MAX_BYTES`] needs it.
    Whole {
        of: Hash,
        parts: u32,
    },
}

/// The plan of one node class.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClassPlan {
    /// Encoded `NodePlan`.
    pub plan: Bytes,
    /// Names of the address sets that the plan uses.
    pub sets: Vec<String>,
}

impl Command {
    /// The size limit of a log entry, because entries are held in memory and replicated whole. Larger commands are chunked.
    pub const MAX_BYTES: usize = 16 << 20;

    /// Wraps the command so that it takes effect only in `term`.
    pub(crate) fn fenced_to(self, term: u64) -> Command {
        Command::TermFenced { term, command: encode(&self).into() }
    }

    /// Unwraps a fenced command that was committed in `committed_term`. Returns `None` if it was fenced to another term.
    pub(crate) fn committed_in(self, committed_term: u64) -> Option<Command> {
        let Command::TermFenced { term, command } = self else { return Some(self) };
        if term != committed_term {
            return None;
        }
        match postcard::from_bytes(&command).ok()? {
            Command::TermFenced { .. } | Command::Whole { .. } => None,
            inner => Some(inner),
        }
    }

    /// Returns the approximate payload size in bytes.
    pub(crate) fn size(&self) -> usize {
        let nodes = |nodes: &BTreeMap<String, ClassKey>| {
            nodes.iter().map(|(node, class)| node.len() + class.0.len()).sum::<usize>()
        };
        let values = |values: &BTreeMap<String, Bytes>| {
            values.iter().map(|(key, bytes)| key.len() + bytes.len()).sum::<usize>()
        };
        match self {
            Command::PutPlans { classes, node_class, rings, blobs } => {
                let plans: usize = classes.iter().map(|(key, bytes)| key.0.len() + bytes.len()).sum();
                plans + nodes(node_class) + rings.len() + values(blobs)
            }
            Command::PutFleet { classes, node_class, rings, blobs, sets } => {
                let names = |class: &ClassPlan| class.sets.iter().map(String::len).sum::<usize>();
                let plan =
                    |(key, class): (&ClassKey, &ClassPlan)| key.0.len() + class.plan.len() + names(class);
                let plans: usize = classes.iter().map(plan).sum();
                plans + nodes(node_class) + rings.len() + values(blobs) + values(sets)
            }
            Command::PutBlobs { blobs } => values(blobs),
            Command::PutBlob { key, bytes } => key.len() + bytes.len(),
            Command::RemoveBlob { key } => key.len(),
            Command::Recover { .. } | Command::TakeToken { .. } | Command::Whole { .. } => 0,
            Command::TermFenced { command, .. } => command.len(),
        }
    }
}

/// openraft logs commands with this. It shows only the size, because a command can hold the signing key.
impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "command of {} bytes", self.size())
    }
}

/// Identifies the nodes that share one plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClassKey(pub String);

impl fmt::Display for ClassKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<&str> for ClassKey {
    fn from(key: &str) -> Self {
        ClassKey(key.to_owned())
    }
}

/// The result of a command that is committed and on disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied {
    pub epoch: Epoch,
    /// The command had no effect: it was fenced to another term, lacked a chunk or reused a token.
    pub void: bool,
}
