//! The SYN challenge: a source gets its SYNs through once it has shown that it receives packets at its address.
//!
//! `docs/design/syn-challenge.md` explains the method. `syn` decides about a SYN, `reply` turns it into its challenge, and `answer` trusts the
//! sources that answer. `truncation` does the same for DNS queries. The fast path and the pipeline both run this code.

pub mod answer;
pub mod permit;
pub mod reply;
pub mod segment;
pub mod syn;
pub mod truncation;
pub mod trust;
