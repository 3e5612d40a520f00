//! Per-CPU scratch space of the decision-tree classifier.

use sluice_abi::{TREES, WORDS};

/// Bits of the rows that match, columns included.
pub type Matched = [u64; WORDS];

/// What is looked up once for a packet, wherever evaluation goes on. Each CPU has one, because the stack is short.
#[repr(C)]
pub struct Found {
    pub matched: Matched,
    pub leaves: [u32; TREES],
}
