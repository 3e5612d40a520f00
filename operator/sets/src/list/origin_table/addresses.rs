//! Finds and reads the columns of a table that hold its networks.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use sluice_plan::lenient_prefix;

use super::row::TableRow;
use crate::error::ListError;
use crate::list::entry::{Entry, Range, bits, rejection};
use crate::list::header::{Column, column};
use crate::list::neighbor::{MAYBE_LENGTH, SEVERAL_ADDRESSES, fits_network, with_mask};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Addresses {
    /// Addresses, prefixes or ranges.
    Whole(usize),
    /// The first address, and a prefix length or a netmask.
    WithLength(usize, usize),
    /// The first and the last address, which may be written as numbers.
    Ends(usize, usize),
}

impl Addresses {
    /// Whether the cells are those of an entry rather than a title or a header.
    pub fn are_in(cells: &[impl AsRef<str>]) -> bool {
        let has_entry = cells.iter().any(|cell| Entry::parse(cell.as_ref()).is_some());
        // Two numbers for the ends of the range, and at least one more cell for its origin.
        let has_numbered_range = || {
            cells.len() > 2
                && cells.windows(2).any(|pair| pair.iter().all(|cell| cell.as_ref().parse::<u128>().is_ok()))
        };
        has_entry || has_numbered_range()
    }

    /// `names` is the header, which may be empty. Only the `allowed` columns count.
    pub fn find(names: &[String], allowed: &[usize], row: &TableRow) -> Result<Addresses, ListError> {
        let first_row = FirstRow { names, allowed, row };
        // The end or the length belongs to a chosen column even if the user has not chosen it too.
        if let Some(start) = first_row.named(Column::Start).find(|index| allowed.contains(index))
            && let Some(end) = first_row.named(Column::End).next()
        {
            return Ok(Addresses::Ends(start, end));
        }
        if first_row.begins_with_numbered_range() {
            return Ok(Addresses::Ends(allowed[0], allowed[0] + 1));
        }

        let named_entry = first_row.entries().find(|(index, _)| first_row.meaning(*index) != Column::Other);
        match named_entry.or_else(|| first_row.entries().next()) {
            Some((at, Entry::Address(address))) => first_row.complete(at, address),
            Some((at, Entry::Prefix(_) | Entry::Range(_))) => Ok(Addresses::Whole(at)),
            None => Err(rejection(row.line.number, &row.line.text)),
        }
    }

    pub fn has(self, index: usize) -> bool {
        match self {
            Addresses::Whole(at) => index == at,
            Addresses::WithLength(first, second) | Addresses::Ends(first, second) => {
                index == first || index == second
            }
        }
    }

    pub fn read(self, row: &TableRow) -> Result<Entry, ListError> {
        let cell = |index: usize| row.cells.get(index).map_or("", String::as_str);
        let line = row.line.number;
        match self {
            Addresses::Whole(at) if cell(at).is_empty() => Err(rejection(line, &row.line.text)),
            Addresses::Whole(at) => Entry::require(line, cell(at)),
            Addresses::WithLength(at, length) => {
                let masked = match (cell(at).parse(), cell(length).parse()) {
                    (Ok(address), Ok(mask)) => with_mask(address, mask),
                    _ => None,
                };
                let text = format!("{}/{}", cell(at), cell(length).trim_start_matches('/'));
                let net = masked.or_else(|| lenient_prefix(&text)).ok_or_else(|| rejection(line, &text))?;
                if net.trunc() != net {
                    return Err(row.error(
                        "has a length that does not fit its address: write the first address of the network",
                    ));
                }
                Ok(Entry::Prefix(net))
            }
            Addresses::Ends(first, last) => {
                let first = cell(first);
                let last = cell(last);
                let ends = match (first.parse(), last.parse()) {
                    (Ok(first), Ok(last)) => Some((first, last)),
                    _ => parse_numbered_ends(first, last),
                };
                let range = ends.and_then(|(first, last)| Range::new(first, last));
                range.map(Entry::Range).ok_or_else(|| rejection(line, &format!("{first}-{last}")))
            }
        }
    }
}

/// The first row with an entry, which shows the meaning of the columns.
struct FirstRow<'a> {
    /// The header, which may be empty.
    names: &'a [String],
    allowed: &'a [usize],
    row: &'a TableRow<'a>,
}

impl FirstRow<'_> {
    fn meaning(&self, index: usize) -> Column {
        self.names.get(index).map_or(Column::Other, |name| column(name))
    }

    /// Returns the columns whose names have this meaning.
    fn named(&self, wanted: Column) -> impl Iterator<Item = usize> {
        (0..self.names.len()).filter(move |index| self.meaning(*index) == wanted)
    }

    fn entry(&self, index: usize) -> Option<Entry> {
        Entry::parse(self.row.cells.get(index)?)
    }

    fn number(&self, index: usize) -> Option<u128> {
        self.row.cells.get(index)?.parse().ok()
    }

    /// Returns the entries in the allowed columns, each with its column.
    fn entries(&self) -> impl Iterator<Item = (usize, Entry)> {
        self.allowed.iter().filter_map(|&index| Some((index, self.entry(index)?)))
    }

    /// Whether the first allowed column and the next have ascending numbers, and every entry in the row begins at the lower one.
    fn begins_with_numbered_range(&self) -> bool {
        let first = self.allowed[0];
        let Some(low) = self.number(first) else { return false };
        let Some(high) = self.number(first + 1) else { return false };
        let begins_at_low = |entry: Entry| {
            let (start, _) = entry.ends();
            bits(start.to_canonical()) == low & family_mask(entry)
        };
        low <= high && self.entries().all(|(_, entry)| begins_at_low(entry))
    }

    /// Finds the column that turns the address in column `at` into a network or a range, if there is one.
    fn complete(&self, at: usize, address: IpAddr) -> Result<Addresses, ListError> {
        let is_length = |index: &usize| *index != at && !matches!(self.entry(*index), Some(Entry::Prefix(_)));
        if let Some(length) = self.named(Column::Length).find(is_length) {
            return Ok(Addresses::WithLength(at, length));
        }
        if let Some(end) = self.named(Column::End).find(|index| *index != at) {
            return Ok(Addresses::Ends(at, end));
        }
        if let Some(Entry::Address(next)) = self.entry(at + 1) {
            return self.complete_with_address(at, address, next);
        }
        if self.entries().count() > 1 && self.meaning(at) == Column::Other {
            return Err(self.row.error(SEVERAL_ADDRESSES));
        }

        if let Some(number) = self.number(at + 1).and_then(|number| u64::try_from(number).ok())
            && fits_network(address, number)
        {
            // A routing table has the length, and then the AS number.
            let may_be_length = number <= 128;
            let may_have_asn_column = self.row.cells.len() > 2;
            if may_be_length && self.names.is_empty() && may_have_asn_column {
                return Ok(Addresses::WithLength(at, at + 1));
            }
            let last_byte = bits(address) as u8;
            if last_byte == 0 {
                return Err(self.row.error(MAYBE_LENGTH));
            }
        }
        Ok(Addresses::Whole(at))
    }

    /// `next` is the address in the column after `at`.
    fn complete_with_address(
        &self,
        at: usize,
        address: IpAddr,
        next: IpAddr,
    ) -> Result<Addresses, ListError> {
        let is_chosen_alone = self.allowed.len() == 1;
        if with_mask(address, next).is_some() {
            Ok(Addresses::WithLength(at, at + 1))
        } else if Range::new(address, next).is_some_and(Range::is_aligned) {
            Ok(Addresses::Ends(at, at + 1))
        } else if is_chosen_alone {
            Ok(Addresses::Whole(at))
        } else if self.names.is_empty() {
            Ok(Addresses::Ends(at, at + 1))
        } else {
            Err(self.row.error(SEVERAL_ADDRESSES))
        }
    }
}

/// The bits of a number that an entry's family has. IP2Location's IPv6 files number IPv4 addresses as mapped ones.
fn family_mask(entry: Entry) -> u128 {
    if entry.ends().0.to_canonical().is_ipv4() { u32::MAX.into() } else { u128::MAX }
}

/// Parses the ends of a range that are written as numbers.
fn parse_numbered_ends(first: &str, last: &str) -> Option<(IpAddr, IpAddr)> {
    let first: u128 = first.parse().ok()?;
    let last: u128 = last.parse().ok()?;
    Some(match (u32::try_from(first), u32::try_from(last)) {
        (Ok(first), Ok(last)) => (Ipv4Addr::from_bits(first).into(), Ipv4Addr::from_bits(last).into()),
        _ => (Ipv6Addr::from_bits(first).into(), Ipv6Addr::from_bits(last).into()),
    })
}
