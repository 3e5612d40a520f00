//! Reads address lists in the forms in which they are published, and recognises the form from the contents.

mod cells;
mod choice;
mod collector;
mod columns;
mod delegation;
mod ends;
mod entry;
mod header;
mod ipset;
mod json;
mod lines;
mod listed_prefixes;
mod mmdb;
mod neighbor;
mod origin;
mod origin_table;
mod parsed;
mod role;
mod table;
mod unmerged;
mod unselected;

use sluice_crds::MAX_FEED_BYTES;
use sluice_policy::{Feed, ListFormat};
use sluice_text::to_utf8;

use crate::address_list::AddressList;
use crate::error::ListError;
use crate::selection::Selection;
use crate::text::with_line_feeds;
use crate::unpack::unpack;
use collector::Collector;
use lines::Line;
pub(crate) use parsed::EVERY_ROW;
use parsed::{ParsedList, TooWide, Warning};
pub use unmerged::{UnmergedList, read_unmerged};

/// The signatures of gzip inside gzip, zip, xz, zstd, bzip2 and 7z.
const PACKED: [&[u8]; 6] =
    [b"\x1f\x8b", b"PK\x03\x04", b"\xfd7zXZ", b"\x28\xb5\x2f\xfd", b"BZh9", b"7z\xbc\xaf"];

/// The settings with which a list is read.
#[derive(Clone, Copy, Default)]
struct Options<'a> {
    /// The columns or JSON keys that hold the addresses.
    columns: &'a [String],
    max_invalid_lines: u32,
    /// A table is read with its countries and AS numbers. Otherwise they are remarks, as in many block lists.
    is_database: bool,
    keeps_unmerged: bool,
    /// The time from which the durations of entries count, in Unix milliseconds.
    downloaded_at: Option<i64>,
}

/// Reads a list that may have been cut short.
///
/// # Errors
/// The first line that cannot be read or is ambiguous, or a sign that the end of the list is missing.
pub fn read_list(bytes: &[u8], format: ListFormat) -> Result<AddressList, ListError> {
    read(&unpack(bytes, MAX_FEED_BYTES)?, format, Options::default()).map(ParsedList::into_list)
}

/// Like [`read_list`], but takes the addresses from these columns or JSON keys, if any are given.
///
/// # Errors
/// Those of [`read_list`], or a missing column.
pub fn read_columns(bytes: &[u8], columns: &[String]) -> Result<AddressList, ListError> {
    let options = Options { columns, ..Options::default() };
    read(&unpack(bytes, MAX_FEED_BYTES)?, ListFormat::Plain, options).map(ParsedList::into_list)
}

/// Reads a list that is known to be complete even if its last line has no line break, such as a ConfigMap value.
///
/// # Errors
/// The first line that cannot be read or is ambiguous, or a missing column.
pub fn read_complete_list(bytes: &[u8], columns: &[String]) -> Result<AddressList, ListError> {
    let bytes = unpack(bytes, MAX_FEED_BYTES)?;
    if mmdb::is_database(&bytes) {
        return read_columns(&bytes, columns);
    }
    let mut text = with_line_feeds(to_utf8(&bytes)).into_owned();
    text.push(b'\n');
    read_any_form(&text, Options { columns, ..Options::default() }).map(ParsedList::into_list)
}

/// Reads a list with its countries and AS numbers. `columns` are those that hold the addresses, if any are given.
///
/// # Errors
/// Those of [`read_columns`], or the list has neither countries nor AS numbers.
pub fn read_database(bytes: &[u8], columns: &[String]) -> Result<AddressList, ListError> {
    let options = Options { columns, is_database: true, ..Options::default() };
    read(&unpack(bytes, MAX_FEED_BYTES)?, ListFormat::Plain, options).map(ParsedList::into_list)
}

/// Reads a feed's download, and selects the feed's countries and AS numbers. `now` is in Unix milliseconds.
///
/// # Errors
/// Those of [`read_columns`], [`AddressList::check_selection`] and [`AddressList::select`].
pub fn read_download(bytes: &[u8], feed: &Feed, now: i64) -> Result<AddressList, String> {
    let bytes = &*unpack(bytes, feed.max_bytes).map_err(|error| error.to_string())?;
    // A download from Spamhaus must have its closing line, whichever format the feed declares.
    let format = if json::is_spamhaus(bytes) { ListFormat::SpamhausJson } else { feed.format };
    let selection = Selection::from(feed);
    let options = Options {
        columns: &feed.columns,
        max_invalid_lines: feed.max_invalid_lines.unwrap_or(0),
        is_database: !selection.is_empty(),
        keeps_unmerged: false,
        downloaded_at: Some(now),
    };
    let list = read(bytes, format, options).map_err(|error| error.to_string())?.into_list();
    list.check_selection(&selection).map_err(|error| error.to_string())?;
    list.select(&selection).map_err(|error| error.to_string())
}

fn read(bytes: &[u8], format: ListFormat, options: Options) -> Result<ParsedList, ListError> {
    if mmdb::is_database(bytes) {
        if !options.columns.is_empty() {
            return Err(ListError::NoColumns);
        }
        return mmdb::read(bytes).map(ParsedList::from);
    }
    let text = with_line_feeds(to_utf8(bytes));
    match format {
        ListFormat::Plain => read_any_form(&text, options),
        ListFormat::SpamhausJson if options.columns.is_empty() => {
            json::read_spamhaus(&text, options.max_invalid_lines)
        }
        ListFormat::SpamhausJson => Err(ListError::NoColumns),
    }
}

fn read_any_form(text: &[u8], options: Options) -> Result<ParsedList, ListError> {
    let Options { columns, max_invalid_lines, is_database, keeps_unmerged, downloaded_at } = options;
    if PACKED.iter().any(|signature| text.starts_with(signature)) {
        return Err(ListError::Compressed);
    }
    if is_database && mmdb::may_be_cut_short(text) {
        return Err(ListError::Damaged("it is neither text nor a whole MMDB file".to_owned()));
    }
    let collector =
        Collector::skipping(max_invalid_lines).keeping_unmerged(keeps_unmerged).downloaded_at(downloaded_at);
    if json::is_empty(text) {
        return collector.finish();
    }

    let form = Form::of(text);
    let warn_of_database = |mut parsed: ParsedList| {
        if unselected::is_database(text, form == Form::Json, columns, &parsed.list.addresses) {
            parsed.warnings.push(Warning::TooWide(TooWide::EveryRow));
        }
        parsed
    };
    match form {
        Form::Json => json::read(text, columns, collector).map(warn_of_database),
        Form::Table if is_database => origin_table::read(text, columns, max_invalid_lines),
        Form::Table => table::read(text, columns, collector).map(warn_of_database),
        Form::Ipset | Form::Delegation if !columns.is_empty() => Err(ListError::NoColumns),
        Form::Ipset => ipset::read(text, collector),
        Form::Delegation => delegation::read(text).map(ParsedList::from),
    }
}

/// The form of a text list.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Json,
    Ipset,
    Delegation,
    /// One entry on each line, with optional further columns.
    Table,
}

impl Form {
    /// The first line with contents decides.
    fn of(text: &[u8]) -> Form {
        let first = lines::with_content(text).next().map_or_default(|Line { text, .. }| text);
        if first.starts_with(['{', '[']) {
            Form::Json
        } else if ipset::is_command(&first) {
            Form::Ipset
        } else if delegation::is_line(&first) {
            Form::Delegation
        } else {
            Form::Table
        }
    }
}
