//! Reads and watches a directory of YAML or JSON files.
//!
//! # Guarantees
//! A file that is unreadable, invalid or empty keeps the objects of its last valid version, and the status reports it. A file is
//! read only after its writer has closed it.

mod file;
mod history;
mod lists;
mod parse;
mod partial_writes;
mod scan;
mod schema;
mod skipped;
#[cfg(target_os = "linux")]
mod watch;
#[cfg(target_os = "linux")]
mod watch_list;

pub use file::{MAX_FILE_BYTES, read_limited};
pub use lists::Lists;
pub(crate) use parse::take_items;
pub use parse::{Document, lists_failsafe_ports, parse_documents, parse_fleet};
pub use scan::{Directory, FLEET_FILE};
pub use skipped::manifest_files;
#[cfg(target_os = "linux")]
pub use watch::{WatchError, watch};

/// The file in the operator's data directory that holds the path of the policy directory, for `kubectl sluice block`.
pub const POLICY_DIRECTORY_FILE: &str = "policy-directory";
