//! Parses lists of prefixes and computes the contents of address sets. The crate does no I/O.
//!
//! # Guarantees
//! A list is read whole or not at all: one invalid or ambiguous line is a [`ListError`], unless a feed allows such lines. Any part
//! of a list that has no effect causes a warning. A set keeps its contents while one of its parts is unavailable.

mod address_list;
mod contents;
mod coverage;
mod database;
mod error;
mod fast_parse;
mod feed_exceptions;
mod guard;
mod list;
mod resolve;
mod selection;
mod text;
mod unpack;

pub use address_list::{AddressList, ListState};
pub use contents::Contents;
pub use database::{Database, MAX_DATABASE_ORIGINS, MAX_DATABASE_RANGES, SelectionTooLarge, origin_of};
pub use error::ListError;
pub use feed_exceptions::FeedExceptions;
pub use guard::check_download;
pub use list::{
    UnmergedList, read_columns, read_complete_list, read_database, read_download, read_list, read_unmerged,
};
pub use resolve::{Resolution, Unresolved, resolve};
pub use selection::Selection;
pub use text::is_blank;
pub use unpack::unpack;
