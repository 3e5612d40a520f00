//! Splits a table with one delimiter into rows.

use super::addresses::Addresses;
use super::row::TableRow;
use crate::error::ListError;
use crate::list::cells::{Row, Separator};
use crate::list::entry::Entry;
use crate::list::lines::{self, Line};
use crate::list::table::{MAX_PREAMBLE, OPEN_QUOTE, is_semicolon_row};

/// The most bytes of a row that spans several lines.
const MAX_ROW_BYTES: usize = 4096;

/// Yields the rows that are neither empty nor comments.
pub struct Rows<'a> {
    lines: Box<dyn Iterator<Item = Line<'a>> + 'a>,
    /// `None` stands for spaces.
    delimiter: Option<char>,
}

impl<'a> Rows<'a> {
    pub fn new(text: &'a [u8]) -> Rows<'a> {
        let lines = Box::new(lines::numbered(text).map(|(number, bytes)| Line::new(number, bytes)));
        let first_separator =
            lines::with_content(text).take(MAX_PREAMBLE + 2).find_map(|line| separator(&line.text));
        let delimiter = match first_separator {
            Some(Separator::Delimiter(delimiter)) => Some(delimiter),
            _ => None,
        };
        Rows { lines, delimiter }
    }

    /// Appends lines until the quoted cell ends. An address among them shows that the quote is a mistake.
    fn join_quoted_lines(&mut self, line: &mut Line<'a>) -> Result<(), ListError> {
        while Row::of_database(&line.text, self.delimiter).continues {
            match self.lines.next() {
                Some(next) if line.text.len() < MAX_ROW_BYTES && !self.looks_like_row(&next) => {
                    line.text.to_mut().extend([" ", &next.text]);
                }
                _ => return Err(ListError::at(line.number, &line.text, OPEN_QUOTE)),
            }
        }
        Ok(())
    }

    /// Whether the text before the line's first quote has several cells, and an address or a number among them.
    fn looks_like_row(&self, line: &Line) -> bool {
        let before_quote = line.text.split('"').next().unwrap_or_default();
        let cells = Row::split(before_quote, self.delimiter).cells;
        cells.len() >= 2
            && cells.iter().any(|cell| Entry::parse(cell).is_some() || cell.parse::<u128>().is_ok())
    }

    /// Splits a line. In a tab-separated table, this restores the empty cells that trimming has removed.
    fn cells(&self, line: &Line) -> Vec<String> {
        let has_tabs = self.delimiter == Some('\t');
        let mut cells = Vec::new();
        if has_tabs {
            cells.resize(line.leading_tabs, String::new());
        }
        let row = Row::of_database(&line.text, self.delimiter);
        cells.extend(row.cells.iter().map(|cell| cell.replace("\"\"", "\"")));
        if has_tabs {
            cells.resize(cells.len() + line.trailing_tabs, String::new());
        }
        cells
    }
}

impl<'a> Iterator for Rows<'a> {
    type Item = Result<TableRow<'a>, ListError>;

    fn next(&mut self) -> Option<Self::Item> {
        let has_tabs = self.delimiter == Some('\t');
        let has_semicolons = self.delimiter == Some(';');
        loop {
            let mut line =
                self.lines.find(|line| line.has_content() || (has_semicolons && is_semicolon_row(line)))?;
            // Tab-separated databases do not quote, and some AS names in them begin with a quote.
            if !has_tabs
                && line.text.contains('"')
                && let Err(error) = self.join_quoted_lines(&mut line)
            {
                return Some(Err(error));
            }
            let cells = self.cells(&line);
            if cells.iter().any(|cell| !cell.is_empty()) {
                return Some(Ok(TableRow { line, cells }));
            }
        }
    }
}

/// Returns the separator that divides a line with addresses into most cells.
fn separator(line: &str) -> Option<Separator> {
    let rows = [',', '|', ';', '\t'].map(|delimiter| Row::split(line, Some(delimiter)));
    let with_addresses = rows.iter().filter(|row| Addresses::are_in(&row.cells));
    with_addresses
        .max_by_key(|row| (matches!(row.separator, Separator::Delimiter(_)), row.cells.len()))
        .map(|row| row.separator)
}
