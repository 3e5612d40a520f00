//! A directory of YAML or JSON files, watched.
//!
//! # Guarantees
//! A file that cannot be read or parsed leaves the objects of its last good reading in force and is reported with line
//! and column; so is an object that another file already names. A list is read once whoever writes it has closed it.

mod file;
mod lists;
mod parse;
mod partial_writes;
mod scan;
mod schema;
mod skipped;
mod watch;

pub use file::{MAX_FILE_BYTES, read_limited};
pub use lists::Lists;
pub use parse::{Document, parse_documents, parse_fleet};
pub use scan::{Directory, FLEET_FILE};
pub use watch::{WatchError, watch};
