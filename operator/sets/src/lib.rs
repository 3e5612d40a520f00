//! From lists of prefixes to the contents of sets. Pure.
//!
//! # Guarantees
//! A list is read whole or not at all: one line that is no prefix, and the reading is a [`ListError`] with that line. A set
//! whose parts cannot all be had keeps the contents that it has; half a set is never made.

mod address_list;
mod contents;
mod fast_parse;
mod guard;
mod list;
mod resolve;
mod text;

pub use address_list::{AddressList, ListState};
pub use contents::Contents;
pub use guard::check_reading;
pub use list::{ListError, read_complete_list, read_download, read_list};
pub use resolve::{Resolution, Unresolved, resolve};
pub use text::{is_blank, to_utf8};
