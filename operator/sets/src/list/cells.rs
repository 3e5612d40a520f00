//! Splits a line into cells.
//!
//! A CSV library does not fit here: `;` is both a delimiter and a comment sign, and one list may mix delimiters.

use std::borrow::Cow;

use super::entry::Entry;
use crate::text::is_space;

const DELIMITERS: [char; 4] = ['\t', ',', ';', '|'];
/// Cells beyond this number are ignored, which limits the work for a very long line.
const MAX_CELLS: usize = 256;
/// The bytes of the opening and the closing quote of a cell.
const BOTH_QUOTES: usize = 2;

pub struct Row<'a> {
    /// Without quotes and surrounding white space.
    pub cells: Vec<Cow<'a, str>>,
    pub separator: Separator,
    /// The last cell begins with a quote that a later line closes.
    pub continues: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Separator {
    Spaces,
    Delimiter(char),
    /// A semicolon next to a space, which usually begins a comment.
    Comment,
}

impl<'a> Row<'a> {
    /// Uses the `known` delimiter of the table if the line has it, and otherwise the line's first delimiter.
    pub fn split(line: &'a str, known: Option<char>) -> Row<'a> {
        if let Some(delimiter) = known.filter(|delimiter| line.contains(*delimiter)) {
            return Row::delimited(line, delimiter).or_split_at_spaces();
        }
        // A quoted first cell may contain delimiters.
        let first_end = line.strip_prefix('"').and_then(closing_quote).map_or(0, |end| end + BOTH_QUOTES);
        let content = line[first_end..].split('#').next().unwrap_or_default();
        let Some((at, delimiter)) = content.char_indices().find(|(_, char)| DELIMITERS.contains(char)) else {
            return Row::delimited(line, ',').or_split_at_spaces();
        };
        let is_spaced = content[..at].ends_with(is_space) || content[at + 1..].starts_with(is_space);
        let mut row = Row::delimited(line, delimiter);
        if delimiter == ';' && is_spaced {
            row.separator = Separator::Comment;
        }
        row.or_split_at_spaces()
    }

    /// Splits a row of a database, where a cell such as `#REF!` is a value and not a comment.
    pub fn of_database(line: &'a str, delimiter: Option<char>) -> Row<'a> {
        match delimiter.filter(|delimiter| line.contains(*delimiter)) {
            Some(delimiter) => Row::split_until_comment(line, delimiter, false),
            None => Row::split(line, None),
        }
    }

    fn delimited(line: &'a str, delimiter: char) -> Row<'a> {
        Row::split_until_comment(line, delimiter, true)
    }

    /// Splits at the delimiter, up to a comment. `comment_may_start_cell` makes a `#` at the start of a later cell a comment too.
    fn split_until_comment(line: &'a str, delimiter: char, comment_may_start_cell: bool) -> Row<'a> {
        let mut row = Row { cells: Vec::new(), separator: Separator::Delimiter(delimiter), continues: false };
        let mut rest = line;
        while row.cells.len() < MAX_CELLS {
            rest = rest.trim_start_matches(' ');
            let mut quoted_length = 0;
            if let Some(inner) = rest.strip_prefix('"') {
                match closing_quote(inner) {
                    Some(end) => quoted_length = end + BOTH_QUOTES,
                    None => {
                        quoted_length = rest.len();
                        row.continues = true;
                    }
                }
            }

            // A `#` inside a later cell, as in a URL, is text.
            let may_begin_comment = |at: usize| {
                row.cells.is_empty() || (at == 0 && comment_may_start_cell) || rest[..at].ends_with(is_space)
            };
            let ends_cell = |&(at, char): &(usize, char)| {
                at >= quoted_length && (char == delimiter || (char == '#' && may_begin_comment(at)))
            };
            let end = rest.char_indices().find(ends_cell);
            let length = end.map_or(rest.len(), |(at, _)| at);
            row.cells.push(unquoted(&rest[..length]).into());

            match end {
                Some((at, char)) if char == delimiter => rest = &rest[at + 1..],
                _ => break,
            }
        }
        row
    }

    /// Splits the first cell at spaces instead if it is an entry followed by other words.
    fn or_split_at_spaces(self) -> Row<'a> {
        let first = &self.cells[0];
        let mut words: Vec<&str> =
            first.split(is_space).filter(|word| !word.is_empty()).take(MAX_CELLS).collect();
        if words.len() < 2 || Entry::parse(first).is_some() {
            return self;
        }
        let (entry, entry_words) = leading_entry(&words);
        let looks_like_address = entry.contains(['.', ':'])
            && entry.starts_with(|char: char| char.is_ascii_hexdigit() || char == ':');
        if !looks_like_address {
            return self;
        }
        words.drain(..entry_words);
        let cells = [entry].into_iter().chain(words.into_iter().map(str::to_owned)).map(Cow::Owned).collect();
        Row { cells, separator: Separator::Spaces, continues: false }
    }
}

/// Joins the words of an entry such as `192.0.2.1 - 192.0.2.9`. Returns the entry's text and its number of words.
fn leading_entry(words: &[&str]) -> (String, usize) {
    let is_address = |word: &str| word.parse::<std::net::IpAddr>().is_ok();
    match *words {
        [first, "-" | "\u{2013}" | "to", last, ..] if is_address(first) && is_address(last) => {
            (format!("{first}-{last}"), 3)
        }
        // The short form of a range, which is rejected later.
        [first, "-" | "\u{2013}", last] if is_address(first) && last.parse::<u8>().is_ok() => {
            (format!("{first}-{last}"), 3)
        }
        [address, "/" | "mask" | "netmask", length, ..] if is_address(address) => {
            (format!("{address}/{length}"), 3)
        }
        [address, length, ..]
            if is_address(address) && length.starts_with('/') && !length.starts_with("//") =>
        {
            (format!("{address}{length}"), 2)
        }
        _ => (words[0].to_owned(), 1),
    }
}

/// Finds the quote that ends a quoted cell. Two quotes in a row stand for a single quote inside the cell.
pub fn closing_quote(text: &str) -> Option<usize> {
    let mut from = 0;
    loop {
        let at = from + text[from..].find('"')?;
        if !text[at + 1..].starts_with('"') {
            return Some(at);
        }
        from = at + 2;
    }
}

fn unquoted(cell: &str) -> &str {
    let cell = cell.trim_matches(is_space);
    let inside = |quote| cell.strip_circumfix(quote, quote);
    inside('"').or_else(|| inside('\'')).unwrap_or(cell).trim_matches(is_space)
}
