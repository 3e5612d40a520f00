//! Builds the entry of a row from its cells.

use std::net::IpAddr;

use ipnet::IpNet;

use super::cells::{Row, Separator};
use super::entry::{Entry, Range, rejection};
use super::header::{Column, Header};
use super::lines::Line;
use super::neighbor::{Neighbors, SEVERAL_ADDRESSES};
use crate::error::ListError;
use crate::text::is_space;

const NOT_A_PREFIX_LENGTH: &str = "has a length that does not fit its address as a prefix length: write the first address of the \
    network, or rename the column if it is something else, such as a packet size";

/// The beginnings of a netmask (`255.255.255.0`), a Cisco wildcard mask (`0.0.0.255`) and a prefix length (`/24`).
const MASK_STARTS: [&str; 3] = ["255.", "0.", "/"];
const IN_COMMENT: &str =
    "has a second address that counts as a comment: move it to its own line, or begin the comment with #";
const IN_OTHER_COLUMN: &str =
    "has a second address in a column that is not read: name the columns to read in spec.columns";

#[derive(Default)]
pub struct Columns {
    pub header: Option<Header>,
    /// The user has chosen the columns, so addresses in the others do not matter.
    pub are_chosen: bool,
    /// Describes an address of the last row that was not read.
    pub unread: Option<&'static str>,
    neighbors: Neighbors,
}

impl Columns {
    /// # Errors
    /// The rows together show that a column without a name is ambiguous.
    pub fn finish(self) -> Result<(), ListError> {
        self.neighbors.finish()
    }

    /// Returns the entry of a row. `column` is the column of the entries.
    pub fn entry(&mut self, line: &Line, row: &Row, column: usize) -> Result<Entry, ListError> {
        // If the cell is missing or empty, the error quotes the whole line.
        let cell = row.cells.get(column).filter(|cell| !cell.is_empty()).unwrap_or(&line.text);
        let mut entry = Entry::require(line.number, cell)?;
        let mut completing_column = None;
        if let Entry::Address(address) = entry {
            if is_hosts_file_row(row, address) {
                let problem = "is a line of a hosts file, which blocks names: use a list of addresses";
                return Err(ListError::at(line.number, &line.text, problem));
            }
            if let Some((index, completed)) = self.complete(line, row, column, address)? {
                entry = completed;
                completing_column = Some(index);
            }
        }
        if !self.are_chosen {
            self.check_other_cells(line, row, entry, column, completing_column)?;
        }
        Ok(entry)
    }

    /// Looks for further addresses in the row. One that may be the intended entry is an error, and any other sets `unread`.
    fn check_other_cells(
        &mut self,
        line: &Line,
        row: &Row,
        entry: Entry,
        column: usize,
        completing_column: Option<usize>,
    ) -> Result<(), ListError> {
        let header = self.header.as_ref().filter(|header| header.names_addresses());
        // A spaced semicolon usually begins a comment, but in `A; B; C` it separates entries.
        let has_several_separators = row.cells.len() > 2;
        let is_all_entries =
            || has_several_separators && row.cells.iter().all(|cell| Entry::parse(cell).is_some());
        let is_ambiguous = |index: usize| match header {
            Some(header) => header.competes(index, column),
            None => row.separator != Separator::Comment || is_all_entries(),
        };

        for (index, cell) in row.cells.iter().enumerate() {
            let is_part_of_entry = index == column || Some(index) == completing_column;
            if is_part_of_entry || header.is_some_and(|header| header.is_remark(index)) {
                continue;
            }
            let is_address = self.is_other_entry(entry, cell);
            if is_address && is_ambiguous(index) {
                return Err(ListError::at(line.number, &line.text, SEVERAL_ADDRESSES));
            }
            let first_word = cell.split(is_space).next().unwrap_or_default();
            let has_several_words = first_word.len() < cell.len();
            if is_address || (has_several_words && self.is_other_entry(entry, first_word)) {
                self.unread = Some(if header.is_some() { IN_OTHER_COLUMN } else { IN_COMMENT });
            }
        }
        Ok(())
    }

    /// Finds the cell that turns an address into a network or a range. Returns its index and the entry.
    fn complete(
        &mut self,
        line: &Line,
        row: &Row,
        column: usize,
        address: IpAddr,
    ) -> Result<Option<(usize, Entry)>, ListError> {
        if let Some(completed) = self.complete_by_header(line, row, column, address)? {
            return Ok(Some(completed));
        }

        let header = self.header.as_ref();
        let is_mask = |cell: &str| MASK_STARTS.iter().any(|start| cell.starts_with(start));
        let next_may_complete = row.cells.get(column + 1).is_some_and(|cell| is_mask(cell))
            || header.is_some_and(|header| header.may_complete(column + 1));
        // If the user or the header names the column of the entries, the next cell is unrelated unless it looks like a mask or a size.
        let is_named_entry_column =
            self.are_chosen || header.is_some_and(|header| header.column(column) == Column::Address);
        if is_named_entry_column && !next_may_complete {
            return Ok(None);
        }

        let mut later_cells = row.cells.iter().enumerate().skip(column + 1);
        let Some((index, next)) = later_cells.find(|(_, cell)| !cell.is_empty()) else { return Ok(None) };
        let error = |problem: &str| ListError::at(line.number, &line.text, problem);
        let entry = self.neighbors.combine(address, next, row.separator, &error);
        Ok(entry.map(|entry| (index, entry)))
    }

    /// Like [`Columns::complete`], but uses only a column that the header names as an end or a length.
    fn complete_by_header(
        &self,
        line: &Line,
        row: &Row,
        column: usize,
        address: IpAddr,
    ) -> Result<Option<(usize, Entry)>, ListError> {
        let Some(header) = &self.header else { return Ok(None) };
        let named_cell = |wanted| {
            let index = header.find(wanted, column)?;
            Some((index, row.cells.get(index).filter(|cell| !cell.is_empty())?))
        };

        // A column that the user has chosen begins a range only if the header names it as a start.
        let may_begin_range = !self.are_chosen || header.column(column) == Column::Start;
        if let Some((index, last)) = named_cell(Column::End)
            && may_begin_range
            && let Ok(last) = last.parse()
        {
            let range = Range::new(address, last)
                .ok_or_else(|| rejection(line.number, &format!("{address}-{last}")))?;
            return Ok(Some((index, Entry::Range(range))));
        }

        // A column named "prefix" may also hold the network that announces the address.
        if let Some((index, length)) = named_cell(Column::Length)
            && !matches!(Entry::parse(length), Some(Entry::Prefix(_)))
        {
            let text = format!("{address}/{}", length.trim_start_matches('/'));
            let is_network = text.parse::<IpNet>().is_ok_and(|net| net.trunc() == net);
            if length.parse::<u64>().is_ok() && !is_network {
                return Err(ListError::at(line.number, &line.text, NOT_A_PREFIX_LENGTH));
            }
            return Ok(Some((index, Entry::require(line.number, &text)?)));
        }
        Ok(None)
    }

    /// Whether `text` holds addresses that do more than repeat `entry`.
    fn is_other_entry(&self, entry: Entry, text: &str) -> bool {
        let repeats_entry = |other| match (entry, other) {
            (Entry::Prefix(net), Entry::Address(address)) => {
                net.contains(&address) || net.netmask() == address
            }
            (Entry::Range(range), Entry::Prefix(net)) => range.prefixes().any(|part| part == net),
            (Entry::Address(address), Entry::Prefix(net)) => self.header.is_some() && net.contains(&address),
            _ => entry == other,
        };
        Entry::parse(text.trim_matches(['-', '(', ')', ';', ','])).is_some_and(|other| !repeats_entry(other))
    }
}

/// Whether the row maps a host name to a sink address, as in `0.0.0.0 ads.example.com`.
fn is_hosts_file_row(row: &Row, address: IpAddr) -> bool {
    let is_sink = address.is_unspecified() || address.is_loopback();
    let is_spaced = matches!(row.separator, Separator::Spaces | Separator::Delimiter('\t'));
    is_sink && is_spaced && row.cells.get(1).is_some_and(|word| word.contains(char::is_alphabetic))
}
