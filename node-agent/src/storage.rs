//! The agent's on-disk records other than the plan: client identity, address set shards and typed store keys.

pub mod identity_store;
pub mod keys;
pub mod shard_store;
#[cfg(test)]
mod tests;
