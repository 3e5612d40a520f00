//! Parses DNS name patterns and p0f signatures, and compiles them and classic BPF to [match programs](sluice_plan::match_program).
//!
//! All `dns` matches of a node become one program, and so do all `p0f` matches. Each packet is therefore parsed once.

pub mod classic;
pub mod dns;
mod error;
pub mod p0f;

pub use error::PatternError;

/// The maximum number of distinct `dns` or `p0f` matches in one program, whose result has a bit for each.
pub const MAX_MATCHES: usize = 64;
