//! Errors from loading a plan into the kernel.

use std::io;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The plan's bytes do not match the table layout. The plan is corrupt, or was compiled for another
    /// version.
    #[error("{table} of the plan: {problem}")]
    Plan { table: &'static str, problem: String },
    /// A pinned map belongs to another version or another tool.
    #[error("{}: pinned map has {field} {actual}, expected {expected}; remove the pin (its counters are lost)", path.display())]
    Pin { path: PathBuf, field: &'static str, actual: u32, expected: u32 },
    #[error("the embedded object: {0}")]
    Object(String),
    /// The verifier rejected the program, or a capability is missing (CAP_BPF, CAP_NET_ADMIN, CAP_PERFMON).
    #[error("the kernel rejected the program: {log}")]
    Program {
        #[source]
        source: io::Error,
        /// The end of the verifier log. Empty if the load failed before verification.
        log: String,
    },
    #[error("map {name}: {action}")]
    Map {
        name: String,
        action: &'static str,
        #[source]
        source: io::Error,
    },
}
