//! Reads a list with one entry on each line, with optional further columns and a header.

use super::cells::{Row, Separator, closing_quote};
use super::choice;
use super::collector::Collector;
use super::columns::Columns;
use super::ends::{Field, Value};
use super::entry::{Entry, rejection};
use super::header::{Column, Header};
use super::lines::{self, Line};
use super::parsed::ParsedList;
use crate::error::{ListError, quote};
use crate::fast_parse::plain_v4;

/// The most lines of titles and column names before the first entry.
pub const MAX_PREAMBLE: usize = 6;
pub const OPEN_QUOTE: &str = "has an open quote: close it";

/// `names` are the columns that the user has chosen, if any.
pub fn read(text: &[u8], names: &[String], collector: Collector) -> Result<ParsedList, ListError> {
    let mut table = Table { collector, names, ..Table::default() };
    for (number, bytes) in lines::numbered(text) {
        // The fast parser applies only after the header, outside quotes, and if the entries are in the first column.
        let is_among_entries =
            table.column == Some(0) && table.preamble.is_empty() && table.unfinished.is_none();
        if is_among_entries && let Some(net) = plain_v4(bytes) {
            table.collector.add_prefix(net.into());
        } else {
            table.read_line(Line::new(number, bytes))?;
        }
    }
    check_last_line(text)?;
    if let Some(line) = table.unfinished {
        return Err(ListError::at(line.number, &line.text, OPEN_QUOTE));
    }
    if let Some(name) = table.missing_name {
        return Err(ListError::MissingColumn(quote(name)));
    }
    if let Some(Line { number, text, .. }) = table.preamble.first() {
        let problem = "is a header without entries: for an empty list, write the line # none";
        let is_header = (table.preamble.len() == 1 && table.has_named_columns()) || table.column.is_some();
        return Err(if is_header { ListError::at(*number, text, problem) } else { rejection(*number, text) });
    }
    if table.column.is_none() {
        check_first_column(text)?;
    }
    table.columns.finish()?;
    table.collector.finish()
}

#[derive(Default)]
struct Table<'a> {
    collector: Collector,
    columns: Columns,
    /// The column of the entries, which the first row with an entry decides.
    column: Option<usize>,
    names: &'a [String],
    /// The indexes of `names`, once they are known. `column` is then the highest of them.
    chosen: Vec<usize>,
    /// A name that no row has had so far.
    missing_name: Option<&'a str>,
    /// The lines before the first entry. They are an error unless the last of them is a header.
    preamble: Vec<Line<'a>>,
    /// A row whose quoted cell continues on the next line.
    unfinished: Option<Line<'a>>,
}

impl<'a> Table<'a> {
    fn has_named_columns(&self) -> bool {
        self.columns.header.as_ref().is_some_and(Header::names_addresses)
    }

    /// Appends the line to a row with an open quote, if there is one. Returns `None` while the quote stays open.
    fn join_unfinished(&mut self, line: Line<'a>) -> Result<Option<Line<'a>>, ListError> {
        let Some(mut start) = self.unfinished.take() else { return Ok(Some(line)) };
        let row = Row::split(&line.text, None);
        let entry = row.cells.get(self.column.unwrap_or(0)).and_then(|cell| Entry::parse(cell));
        let looks_like_new_row = entry.is_some() && row.cells.len() > 1 && row.separator != Separator::Spaces;
        // After a closing quote, a later column belongs to the row that is being continued.
        let ends_row = self.column.is_some_and(|column| column > 0) && line.text.contains('"');
        if looks_like_new_row && !ends_row {
            return Err(ListError::at(start.number, &start.text, OPEN_QUOTE));
        }

        start.text.to_mut().extend([" ", &line.text]);
        if closing_quote(&line.text).is_none() {
            self.unfinished = Some(start);
            return Ok(None);
        }
        Ok(Some(start))
    }

    fn read_line(&mut self, line: Line<'a>) -> Result<(), ListError> {
        let Some(line) = self.join_unfinished(line)? else { return Ok(()) };
        let header = self.columns.header.as_ref();
        let delimiter = header.and_then(|header| header.delimiter);
        // If the entries are in a later column, `;192.0.2.7` is a row with an empty first cell, and so is a leading tab.
        let is_later_column = self.column.map_or(header.is_some(), |column| column > 0);
        let has_empty_first_cell = is_later_column && delimiter == Some(';') && is_semicolon_row(&line);
        if !line.has_content() && !has_empty_first_cell {
            return Ok(());
        }

        let mut row = Row::split(&line.text, delimiter);
        if is_later_column {
            row.cells.splice(..0, std::iter::repeat_n("".into(), line.leading_tabs));
        }
        let may_be_comment = matches!(row.separator, Separator::Comment | Separator::Delimiter(';'));
        if row.continues && (header.is_some() || !may_be_comment) {
            self.unfinished = Some(line);
            return Ok(());
        }
        if row.cells.iter().all(|cell| cell.is_empty()) {
            return Ok(());
        }
        if self.column.is_none() && !self.find_columns(&line, &row)? {
            self.preamble.push(line);
            return Ok(());
        }
        self.add_row(&line, &row)
    }

    fn add_row(&mut self, line: &Line, row: &Row) -> Result<(), ListError> {
        // `find_columns` has already counted this row as invalid.
        if self.column.is_none() {
            return Ok(());
        }
        self.preamble.clear();
        let is_filled = |column: &usize| row.cells.get(*column).is_some_and(|cell| !cell.is_empty());
        // Of several chosen columns, such as one for each address family, a row needs only one.
        let has_filled_choice = self.chosen.iter().any(is_filled);
        let fallback = if has_filled_choice { None } else { self.column };
        let mut are_addresses = true;
        for column in self.chosen.iter().copied().filter(is_filled).chain(fallback) {
            let entry = self.columns.entry(line, row, column);
            are_addresses &= matches!(entry, Ok(Entry::Address(_)));
            self.collector.add_or_skip(entry)?;
        }
        if are_addresses && row.cells.len() > 1 && row.separator != Separator::Comment {
            let fields = self.fields(row);
            self.collector.detect_split_entries(&fields, Some(line.number));
        }
        if let Some(problem) = self.columns.unread.take() {
            self.collector.warn_of_unread(|| ListError::at(line.number, &line.text, problem));
        }
        Ok(())
    }

    /// Returns the cells that hold an address or a number.
    fn fields(&self, row: &Row) -> Vec<Field> {
        let header = self.columns.header.as_ref();
        let field = |index: usize| {
            Some(Field {
                value: Value::parse(&row.cells[index])?,
                column: header.map_or(Column::Other, |header| header.column(index)),
                role: header.map_or_default(|header| header.role(index)),
                is_read: self.column == Some(index) || self.chosen.contains(&index),
            })
        };
        (0..row.cells.len()).filter_map(field).collect()
    }

    /// Looks for the columns of the entries. Returns false if the row is a title or a header.
    fn find_columns(&mut self, line: &Line, row: &Row) -> Result<bool, ListError> {
        if !self.names.is_empty() {
            return Ok(self.find_chosen(row));
        }
        let header = self.columns.header.as_ref();
        self.column = entry_column(row, header);
        let has_broken_entry = row.cells.iter().any(|cell| looks_like_entry(cell));
        if self.column.is_some() {
            // Without a known column name, only the number of columns shows that the previous line was a header.
            let follows_header =
                header.is_some_and(|header| header.names_addresses() || header.width() == row.cells.len());
            if !follows_header {
                self.reject_preamble()?;
            }
        } else if self.has_named_columns() || (header.is_some() && has_broken_entry) {
            self.collector.add_or_skip(Err(rejection(line.number, &line.text)))?;
        } else if self.preamble.len() == MAX_PREAMBLE || has_broken_entry {
            self.reject_preamble()?;
            self.collector.add_or_skip(Err(rejection(line.number, &line.text)))?;
        } else {
            self.columns.header = Header::parse(row);
            return Ok(false);
        }
        Ok(true)
    }

    /// Looks for the columns that the user has chosen. Returns false if the row is a title or a header.
    fn find_chosen(&mut self, row: &Row) -> bool {
        match choice::indexes(self.names, row) {
            Ok(indexes) => {
                self.chosen = indexes;
                self.missing_name = None;
            }
            Err(name) => {
                // A long list without this header would otherwise fill the preamble.
                self.preamble.clear();
                self.missing_name.get_or_insert(name);
                return false;
            }
        }
        self.column = self.chosen.iter().copied().max();
        self.columns.are_chosen = true;

        let is_data = |cell: &str| Entry::parse(cell).is_some() || looks_like_entry(cell);
        let is_header = choice::needs_header(self.names) || !row.cells.iter().any(|cell| is_data(cell));
        self.columns.header = is_header.then(|| Header::of(row));
        !is_header
    }

    /// Counts the lines before the first entry as invalid, because no header ends them.
    fn reject_preamble(&mut self) -> Result<(), ListError> {
        self.columns.header = None;
        for line in self.preamble.drain(..) {
            self.collector.add_or_skip(Err(rejection(line.number, &line.text)))?;
        }
        Ok(())
    }
}

/// Whether the line may be a row with an empty first cell. A comment has a space after its semicolon.
pub fn is_semicolon_row(line: &Line) -> bool {
    line.text.starts_with(';') && !line.text.starts_with("; ")
}

/// Prefers a column that the header names. Words in a sentence never count, so an error page is not taken for a list.
fn entry_column(row: &Row, header: Option<&Header>) -> Option<usize> {
    let entries = (0..row.cells.len()).filter(|index| Entry::parse(&row.cells[*index]).is_some());
    let rank = |index: &usize| match header.map(|header| header.column(*index)) {
        Some(Column::Address | Column::Start | Column::Length) => 0,
        Some(Column::Other) | None => 1,
        Some(Column::End) => 2,
    };
    let is_table = matches!(row.separator, Separator::Delimiter(_)) || header.is_some();
    let follows_broken_entry = header.is_none() && looks_like_entry(&row.cells[0]);
    entries.min_by_key(rank).filter(|column| *column == 0 || (is_table && !follows_broken_entry))
}

/// Whether the cell resembles an IPv4 address, valid or not.
pub fn looks_like_entry(cell: &str) -> bool {
    cell.matches('.').count() >= 3 && cell.starts_with(char::is_numeric)
}

/// Rejects a last line without a line break if another digit would change its prefix: `/2` may be the start of `/24`.
pub fn check_last_line(text: &[u8]) -> Result<(), ListError> {
    let last = String::from_utf8_lossy(text.rsplit(|byte| *byte == b'\n').next().unwrap_or_default());
    let cell = last.rsplit([' ', '\t', ',', ';', '|']).next().unwrap_or_default();
    let is_comment = last.contains('#') || last.contains("; ") || last.starts_with(';');
    let has_room_for_digit = |net: ipnet::IpNet| (1..=net.max_prefix_len() / 10).contains(&net.prefix_len());
    match sluice_plan::lenient_prefix(cell) {
        Some(net) if !is_comment && has_room_for_digit(net) => {
            Err(ListError::CutShort { text: cell.to_owned() })
        }
        _ => Ok(()),
    }
}

/// Rejects a list without entries if it looks like a spreadsheet whose first column is empty.
fn check_first_column(text: &[u8]) -> Result<(), ListError> {
    for (number, bytes) in lines::numbered(text) {
        let Line { text, .. } = Line::new(number, bytes);
        let is_entry = |cell: &str| Entry::parse(cell.trim_matches('"')).is_some();
        if text.starts_with(';') && text.split(';').any(is_entry) {
            let problem = "begins with ; and is therefore a comment, like every other line: remove the empty first \
                           column, or begin comments with #";
            return Err(ListError::at(number, &text, problem));
        }
    }
    Ok(())
}
