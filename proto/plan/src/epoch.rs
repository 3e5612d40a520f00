//! The version number of the fleet's committed state.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A greater epoch is newer. `incarnation` grows when a new store takes over from a lost one. `term` and `index` are those of
/// raft.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Epoch {
    pub incarnation: u64,
    pub term: u64,
    pub index: u64,
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.incarnation, self.term, self.index)
    }
}
