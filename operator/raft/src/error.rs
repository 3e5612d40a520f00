use std::path::PathBuf;

/// An error while opening a store.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("{path}: {source}; it must be a directory that this process can write")]
    Io { path: PathBuf, source: std::io::Error },
    #[error("{path}: in use by another operator; stop that one or give this one its own directory")]
    InUse { path: PathBuf },
    #[error(
        "{path}: cannot read the store: {reason}; if other replicas are running, remove this directory to rejoin \
         them; otherwise restore a backup, or move it away and run `recover`"
    )]
    Damaged { path: PathBuf, reason: String },
    #[error("{path}: {reason}: run the release that wrote it, or a later one")]
    Later { path: PathBuf, reason: String },
    #[error(
        "{dir}: identity.json of cluster {cluster_id} exists, but its raft log is missing; if other replicas are \
         running, remove the directory to rejoin them; otherwise restore raft.redb from a backup, or run \
         `recover` to create a new store with higher epochs"
    )]
    LogLost { dir: PathBuf, cluster_id: String },
    #[error(
        "{dir}: identity.json is for {actual}, but the raft log belongs to {expected}; restore the matching file"
    )]
    ForeignIdentity { dir: PathBuf, actual: String, expected: String },
    #[error("cannot start raft: {0}")]
    Start(String),
}

/// An error while committing a command.
#[derive(Debug, thiserror::Error)]
pub enum ProposeError {
    #[error(
        "the raft command has {bytes} bytes, but the limit is {limit}; select fewer nodes per class or split the \
         policy"
    )]
    TooLarge { bytes: usize, limit: usize },
    #[error("no leader within {0:?}: check that a majority of replicas is running and can reach each other")]
    NoLeader(std::time::Duration),
    /// Holds the leader's address, if it is known.
    #[error("another replica is the leader")]
    Elsewhere(Option<String>),
    #[error("leadership was lost before the commit")]
    NotLeader,
    /// The command may have been committed anyway.
    #[error("the leader at {leader} did not respond: {reason}")]
    Unreachable { leader: String, reason: String },
    #[error(
        "the store stopped: {0}; agents keep enforcing their last plan: fix the cause, such as a full disk, and \
         restart the operator"
    )]
    Stopped(String),
}
