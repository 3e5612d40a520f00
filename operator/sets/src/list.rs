//! Reads address lists in the forms in which they are published, and recognises the form from the contents.

mod cells;
mod collector;
mod columns;
mod delegation;
mod entry;
mod error;
mod header;
mod ipset;
mod json;
mod lines;
mod neighbor;
mod table;

use sluice_policy::{Feed, ListFormat};

use crate::address_list::AddressList;
use crate::text::{to_utf8, with_line_feeds};
pub use error::ListError;
use lines::Line;

/// Reads a list that may have been cut short, such as a file.
///
/// # Errors
/// The first line that cannot be read or is ambiguous, or a sign that the end of the list is missing.
pub fn read_list(bytes: &[u8], format: ListFormat) -> Result<AddressList, ListError> {
    let text = with_line_feeds(to_utf8(bytes));
    match format {
        ListFormat::Plain => read_any_form(&text),
        ListFormat::SpamhausJson => json::read_spamhaus(&text),
    }
}

/// Reads a list that is known to be complete even if its last line has no line break, such as a ConfigMap value.
///
/// # Errors
/// The first line that cannot be read or is ambiguous.
pub fn read_complete_list(bytes: &[u8]) -> Result<AddressList, ListError> {
    let mut text = with_line_feeds(to_utf8(bytes)).into_owned();
    text.push(b'\n');
    read_any_form(&text)
}

/// Reads a feed's download and keeps only the feed's countries.
///
/// # Errors
/// Those of [`read_list`] and [`AddressList::check_countries`].
pub fn read_download(bytes: &[u8], feed: &Feed) -> Result<AddressList, String> {
    // A download from Spamhaus must have its closing line, whichever format the feed declares.
    let format = if json::is_spamhaus(bytes) { ListFormat::SpamhausJson } else { feed.format };
    let list = read_list(bytes, format).map_err(|error| error.to_string())?;
    list.check_countries(&feed.countries)?;
    Ok(if list.by_country.is_empty() { list } else { list.select(&feed.countries) })
}

fn read_any_form(text: &[u8]) -> Result<AddressList, ListError> {
    if text.starts_with(b"\x1f\x8b") || text.starts_with(b"PK\x03\x04") {
        return Err(ListError::Compressed);
    }
    match lines::with_content(text).next() {
        Some(Line { text: first, .. }) if first.starts_with(['{', '[']) => json::read(text),
        Some(Line { text: first, .. }) if ipset::is_command(&first) => ipset::read(text),
        Some(Line { text: first, .. }) if delegation::is_line(&first) => delegation::read(text),
        _ => table::read(text),
    }
}
