//! Builds the entry of a row from its cells.

use std::net::IpAddr;

use ipnet::IpNet;

use super::cells::{Row, Separator};
use super::entry::{Entry, Range, rejection};
use super::error::ListError;
use super::header::{Column, Header};
use super::lines::Line;
use super::neighbor::{Neighbors, SEVERAL_ADDRESSES};

const NOT_A_PREFIX_LENGTH: &str = "has a length that does not fit its address as a prefix length: write the first address of the \
    network, or rename the column if it is something else, such as a packet size";

#[derive(Default)]
pub struct Columns {
    pub header: Option<Header>,
    neighbors: Neighbors,
}

impl Columns {
    /// # Errors
    /// The rows together show that a column without a name is ambiguous.
    pub fn finish(self) -> Result<(), ListError> {
        self.neighbors.finish()
    }

    /// `column` is the column of the entries.
    pub fn entry(&mut self, line: &Line, row: &Row, column: usize) -> Result<Entry, ListError> {
        let error = |problem: &str| ListError::at(line.number, &line.text, problem);
        let cell = row.cells.get(column).filter(|cell| !cell.is_empty()).unwrap_or(&line.text);
        let mut entry = Entry::require(line.number, cell)?;
        let mut used = None;
        if let Entry::Address(address) = entry {
            let is_host_name = |word: &str| word.contains(char::is_alphabetic);
            let is_sink = address.is_unspecified() || address.is_loopback();
            let is_spaced = matches!(row.separator, Separator::Spaces | Separator::Delimiter('\t'));
            if is_sink && is_spaced && row.cells.get(1).is_some_and(|word| is_host_name(word)) {
                return Err(error("is a line of a hosts file, which blocks names: use a list of addresses"));
            }
            if let Some((index, completed)) = self.complete(line, row, (column, address))? {
                (entry, used) = (completed, Some(index));
            }
        }
        if self.has_other_entry(row, entry, |index| index == column || Some(index) == used) {
            return Err(error(SEVERAL_ADDRESSES));
        }
        Ok(entry)
    }

    /// Finds the cell that turns an address into a network or a range. Returns its index and the entry.
    fn complete(
        &mut self,
        line: &Line,
        row: &Row,
        (column, address): (usize, IpAddr),
    ) -> Result<Option<(usize, Entry)>, ListError> {
        if let Some(header) = &self.header {
            let named = |wanted| {
                let index = header.find(wanted, column)?;
                Some((index, row.cells.get(index).filter(|cell| !cell.is_empty())?))
            };
            if let Some((index, last)) = named(Column::End)
                && let Ok(last) = last.parse()
            {
                let range = Range::new(address, last).map(Entry::Range);
                return Ok(Some((
                    index,
                    range.ok_or_else(|| rejection(line.number, &format!("{address}-{last}")))?,
                )));
            }
            // A column named "prefix" may also hold the network that announces the address.
            if let Some((index, length)) = named(Column::Length)
                && !matches!(Entry::parse(length), Some(Entry::Prefix(_)))
            {
                let text = format!("{address}/{}", length.trim_start_matches('/'));
                let is_network = text.parse::<IpNet>().is_ok_and(|net| net.trunc() == net);
                if length.parse::<u64>().is_ok() && !is_network {
                    return Err(ListError::at(line.number, &line.text, NOT_A_PREFIX_LENGTH));
                }
                return Ok(Some((index, Entry::require(line.number, &text)?)));
            }
            let is_mask = |cell: &str| ["255.", "0.", "/"].iter().any(|start| cell.starts_with(start));
            let may_complete = header.may_complete(column + 1)
                || row.cells.get(column + 1).is_some_and(|cell| is_mask(cell));
            if header.column(column) == Column::Address && !may_complete {
                return Ok(None);
            }
        }
        let Some((index, next)) =
            row.cells.iter().enumerate().skip(column + 1).find(|(_, cell)| !cell.is_empty())
        else {
            return Ok(None);
        };
        let error = |problem: &str| ListError::at(line.number, &line.text, problem);
        Ok(self.neighbors.combine(address, (next, row.separator), &error).map(|entry| (index, entry)))
    }

    /// Whether another cell holds addresses that the author may have meant to list too.
    fn has_other_entry(&self, row: &Row, entry: Entry, is_used: impl Fn(usize) -> bool) -> bool {
        let is_all_entries = row.cells.len() > 2 && row.cells.iter().all(|cell| Entry::parse(cell).is_some());
        let is_meant = |index| match &self.header {
            Some(header) if header.names_addresses() => header.column(index) != Column::Other,
            _ => row.separator != Separator::Comment || is_all_entries,
        };
        let repeats_entry = |other| match (entry, other) {
            (Entry::Prefix(net), Entry::Address(address)) => {
                net.contains(&address) || net.netmask() == address
            }
            (Entry::Range(range), Entry::Prefix(net)) => range.prefixes().any(|part| part == net),
            (Entry::Address(address), Entry::Prefix(net)) => self.header.is_some() && net.contains(&address),
            _ => entry == other,
        };
        let others = row.cells.iter().enumerate().filter(|(index, _)| !is_used(*index) && is_meant(*index));
        let mut others = others.filter_map(|(_, cell)| Entry::parse(cell.trim_matches(['-', '(', ')', ';'])));
        others.any(|other| !repeats_entry(other))
    }
}
