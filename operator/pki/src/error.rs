use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    #[error("{path}: {source}")]
    Io { path: PathBuf, source: std::io::Error },
    #[error(
        "{path}: {reason}; restore the file, or remove the whole pki directory to create a new CA (every agent must \
         then join again)"
    )]
    Damaged { path: PathBuf, reason: String },
    #[error(
        "node name {name:?}: write lower-case letters, digits, '-' and '.', at most 253, as in a DNS name"
    )]
    NodeName { name: String },
    #[error("server name {name:?} is neither a DNS name nor an IP address")]
    ServerName { name: String },
    #[error("invalid certificate request: {0}")]
    Request(String),
    #[error("cannot parse the CA's {part}: {reason}")]
    Authority { part: &'static str, reason: String },
    #[error("the CA's key does not match its certificate; use a matching pair")]
    KeyMismatch,
    #[error("the certificate has no valid Sluice identity: {0}")]
    Peer(String),
    #[error("the join token was not issued by this operator: create one with `kubectl sluice join NODE`")]
    Token,
    #[error("the join token of {node} has expired: create a new one with `kubectl sluice join {node}`")]
    TokenExpired { node: String },
}
