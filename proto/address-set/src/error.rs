use sluice_plan::Hash;

/// The reason why a manifest and its shards do not form a valid set.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CorruptShard {
    #[error("cannot decode the manifest: {0}")]
    Manifest(String),
    #[error("the manifest declares {actual} prefixes, but the limit is {limit}")]
    TooLarge { actual: u64, limit: usize },
    #[error("shard {0} is missing")]
    Missing(Hash),
    #[error("shard {0} does not match its hash, or is not a list of prefixes")]
    Shard(Hash),
    #[error("the shards do not match the manifest")]
    NotCanonical,
}
