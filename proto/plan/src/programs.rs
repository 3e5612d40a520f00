//! The compiled `dns`, `p0f` and `pcap` matches of a plan.

use serde::{Deserialize, Serialize};

use crate::match_program::Program;

/// An entry with checks matches only if the classifier's tables accept the packet and then all checks hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MatchPrograms {
    pub programs: Vec<MatchProgram>,
    /// The entries with the flag `sluice_abi::entry_flags::CHECKED`, in order.
    pub entries: Vec<EntryChecks>,
}

impl MatchPrograms {
    pub fn checks_of(&self, entry: usize) -> &[Check] {
        match self.entries.binary_search_by_key(&entry, |checked| checked.entry.into()) {
            Ok(position) => &self.entries[position].checks,
            Err(_) => &[],
        }
    }

    /// Returns the figure that `crate::match_program::MAX_SIZE` limits.
    pub fn size(&self) -> usize {
        self.programs.iter().map(|program| program.code.size()).sum()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MatchProgram {
    pub kind: ProgramKind,
    pub code: Program,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProgramKind {
    /// The one program for all `dns` matches. The tables let only UDP reach it.
    Dns,
    /// The one program for all `p0f` matches. The tables let only TCP reach it.
    P0f,
    /// One expression.
    Pcap,
    /// One list of queues. Its first input is the receive queue, and it reads no other.
    Queues,
}

impl ProgramKind {
    /// Later fragments skip such a program, because the tables have applied `laterFragments`. At most one such program sees a
    /// packet, so its result is computed once.
    pub fn is_layer4(self) -> bool {
        matches!(self, ProgramKind::Dns | ProgramKind::P0f)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryChecks {
    pub entry: u16,
    pub checks: Vec<Check>,
}

/// Holds if the result of a program has all of the bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Hash)]
pub struct Check {
    pub program: u16,
    pub bits: u64,
}
