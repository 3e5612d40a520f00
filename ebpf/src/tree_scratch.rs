//! Per-CPU scratch space of the decision-tree classifier.

use sluice_abi::{TREES, WORDS};

/// Bits of the rows that match, columns included.
pub type Matched = [u64; WORDS];

/// Lookup results that all evaluation steps of a packet reuse. They are in a per-CPU map, because stack space
/// is scarce.
#[repr(C)]
pub struct Candidates {
    pub matched: Matched,
    /// The packet's leaf in each tree.
    pub leaves: [u32; TREES],
}
