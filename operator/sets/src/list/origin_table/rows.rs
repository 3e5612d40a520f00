//! Splits a table with one delimiter into rows.

use super::addresses::Addresses;
use super::row::TableRow;
use crate::error::ListError;
use crate::list::cells::{Row, Separator};
use crate::list::entry::Entry;
use crate::list::lines::{self, Line};
use crate::list::table::{MAX_PREAMBLE, OPEN_QUOTE, is_semicolon_row};

/// The most bytes of a row that spans several lines.
const MAX_ROW: usize = 4096;

/// Yields the rows that are neither empty nor comments.
pub struct Rows<'a> {
    lines: Box<dyn Iterator<Item = Line<'a>> + 'a>,
    /// `None` stands for spaces.
    delimiter: Option<char>,
}

impl<'a> Rows<'a> {
    pub fn new(text: &'a [u8]) -> Rows<'a> {
        let lines = Box::new(lines::numbered(text).map(|(number, bytes)| Line::new(number, bytes)));
        let found = lines::with_content(text).take(MAX_PREAMBLE + 2).find_map(|line| separator(&line.text));
        Rows {
            lines,
            delimiter: if let Some(Separator::Delimiter(delimiter)) = found { Some(delimiter) } else { None },
        }
    }

    /// Appends lines until the quoted cell ends. An address among them shows that the quote is a mistake.
    fn complete(&mut self, line: &mut Line<'a>) -> Result<(), ListError> {
        while Row::of_database(&line.text, self.delimiter).continues {
            let is_text = |next: &Line| {
                let quoted =
                    Row::split(next.text.split('"').next().unwrap_or_default(), self.delimiter).cells;
                quoted.len() < 2
                    || !quoted.iter().any(|cell| Entry::parse(cell).is_some() || cell.parse::<u128>().is_ok())
            };
            let next = self.lines.next().filter(|next| line.text.len() < MAX_ROW && is_text(next));
            let next = next.ok_or_else(|| ListError::at(line.number, &line.text, OPEN_QUOTE))?;
            line.text.to_mut().extend([" ", &next.text]);
        }
        Ok(())
    }
}

impl<'a> Iterator for Rows<'a> {
    type Item = Result<TableRow<'a>, ListError>;

    fn next(&mut self) -> Option<Self::Item> {
        let (has_tabs, has_semicolons) = (self.delimiter == Some('\t'), self.delimiter == Some(';'));
        loop {
            let mut line =
                self.lines.find(|line| line.has_content() || has_semicolons && is_semicolon_row(line))?;
            // Tab-separated databases do not quote, and some AS names in them begin with a quote.
            if !has_tabs
                && line.text.contains('"')
                && let Err(error) = self.complete(&mut line)
            {
                return Some(Err(error));
            }
            let mut cells = vec![String::new(); if has_tabs { line.leading_tabs } else { 0 }];
            cells.extend(
                Row::of_database(&line.text, self.delimiter)
                    .cells
                    .iter()
                    .map(|cell| cell.replace("\"\"", "\"")),
            );
            cells.resize(cells.len() + if has_tabs { line.trailing_tabs } else { 0 }, String::new());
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
