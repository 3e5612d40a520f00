//! The crate's integration tests, linked as one binary.

mod measurements;
mod scale;
