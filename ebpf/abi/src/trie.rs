//! A trie of up to three levels that maps IPv4 addresses to rows. The upper 16 bits index the root. An
//! element with [`BLOCK`] points to 256 elements for the next eight bits. The loader builds the trie from the
//! intervals, unless it would exceed [`MAX`].

pub const ROOT: usize = 1 << 16;
pub const BLOCK: u32 = 1 << 31;
pub const BLOCK_LEN: usize = 256;
/// Maximum number of elements.
pub const MAX: usize = 1 << 20;
