//! TODO

pub mod identity_store;
pub mod keys;
pub mod shard_store;
