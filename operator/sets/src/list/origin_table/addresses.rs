//! Finds and reads the columns of a table that hold its networks.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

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
        cells.iter().any(|cell| Entry::parse(cell.as_ref()).is_some())
            || cells.len() > 2
                && cells.windows(2).any(|pair| pair.iter().all(|cell| cell.as_ref().parse::<u128>().is_ok()))
    }

    /// `names` is the header, which may be empty. Only the `allowed` columns count.
    pub fn find(names: &[String], allowed: &[usize], row: &TableRow) -> Result<Addresses, ListError> {
        let meaning = |index: usize| names.get(index).map_or(Column::Other, |name| column(name));
        let entry = |index: usize| Entry::parse(row.cells.get(index)?);
        let number = |index: usize| row.cells.get(index)?.parse::<u128>().ok();
        // The end or the length belongs to a chosen column even if the user has not chosen it too.
        let named = |wanted| (0..names.len()).filter(move |index| meaning(*index) == wanted);
        let start = named(Column::Start).find(|index| allowed.contains(index));
        if let (Some(start), Some(end)) = (start, named(Column::End).next()) {
            return Ok(Addresses::Ends(start, end));
        }
        let entries: Vec<(usize, Entry)> =
            allowed.iter().filter_map(|index| Some((*index, entry(*index)?))).collect();
        let first = allowed[0];
        if let (Some(low), Some(high)) = (number(first), number(first + 1))
            && low <= high
            && entries.iter().all(|(_, entry)| bits(entry.ends().0.to_canonical()) == low & mask(*entry))
        {
            return Ok(Addresses::Ends(first, first + 1));
        }
        let preferred =
            entries.iter().find(|(index, _)| meaning(*index) != Column::Other).or(entries.first());
        let &(at, found) = preferred.ok_or_else(|| rejection(row.line.number, &row.line.text))?;
        let Entry::Address(address) = found else { return Ok(Addresses::Whole(at)) };
        let is_length = |index: &usize| *index != at && !matches!(entry(*index), Some(Entry::Prefix(_)));
        if let Some(length) = named(Column::Length).find(is_length) {
            return Ok(Addresses::WithLength(at, length));
        }
        if let Some(end) = named(Column::End).find(|index| *index != at) {
            return Ok(Addresses::Ends(at, end));
        }
        let is_chosen_alone = allowed.len() == 1;
        match (entry(at + 1), number(at + 1).and_then(|number| u64::try_from(number).ok())) {
            (Some(Entry::Address(next)), _) if with_mask(address, next).is_some() => {
                Ok(Addresses::WithLength(at, at + 1))
            }
            (Some(Entry::Address(next)), _) => {
                let is_aligned = Range::new(address, next).is_some_and(Range::is_aligned);
                match (is_aligned, is_chosen_alone) {
                    (true, _) => Ok(Addresses::Ends(at, at + 1)),
                    (false, true) => Ok(Addresses::Whole(at)),
                    (false, false) if names.is_empty() => Ok(Addresses::Ends(at, at + 1)),
                    (false, false) => Err(row.error(SEVERAL_ADDRESSES)),
                }
            }
            _ if entries.len() > 1 && meaning(at) == Column::Other => Err(row.error(SEVERAL_ADDRESSES)),
            // A routing table has the length, and then the AS number.
            (_, Some(length @ ..=128))
                if names.is_empty() && row.cells.len() > 2 && fits_network(address, length) =>
            {
                Ok(Addresses::WithLength(at, at + 1))
            }
            (_, Some(size)) if bits(address) as u8 == 0 && fits_network(address, size) => {
                Err(row.error(MAYBE_LENGTH))
            }
            _ => Ok(Addresses::Whole(at)),
        }
    }

    pub fn has(self, index: usize) -> bool {
        match self {
            Addresses::Whole(at) => index == at,
            Addresses::WithLength(one, other) | Addresses::Ends(one, other) => index == one || index == other,
        }
    }

    pub fn read(self, row: &TableRow) -> Result<Entry, ListError> {
        let cell = |index: usize| row.cells.get(index).map_or("", String::as_str);
        let line = row.line.number;
        match self {
            Addresses::Whole(at) if cell(at).is_empty() => Err(rejection(line, &row.line.text)),
            Addresses::Whole(at) => Entry::require(line, cell(at)),
            Addresses::WithLength(at, length) => {
                let masked = cell(at)
                    .parse()
                    .ok()
                    .zip(cell(length).parse().ok())
                    .and_then(|(address, mask)| with_mask(address, mask));
                let text = format!("{}/{}", cell(at), cell(length).trim_start_matches('/'));
                let net =
                    masked.or_else(|| text.parse::<IpNet>().ok()).ok_or_else(|| rejection(line, &text))?;
                if net.trunc() != net {
                    return Err(row.error(
                        "has a length that does not fit its address: write the first address of the network",
                    ));
                }
                Ok(Entry::Prefix(net))
            }
            Addresses::Ends(first, last) => {
                let (first, last) = (cell(first), cell(last));
                let ends = first.parse().ok().zip(last.parse().ok()).or_else(|| numbered(first, last));
                let range = ends.and_then(|(first, last)| Range::new(first, last));
                range.map(Entry::Range).ok_or_else(|| rejection(line, &format!("{first}-{last}")))
            }
        }
    }
}

/// The bits of a number that an entry's family has. IP2Location's IPv6 files number IPv4 addresses as mapped ones.
fn mask(entry: Entry) -> u128 {
    if entry.ends().0.to_canonical().is_ipv4() { u32::MAX.into() } else { u128::MAX }
}

fn numbered(first: &str, last: &str) -> Option<(IpAddr, IpAddr)> {
    let (first, last): (u128, u128) = (first.parse().ok()?, last.parse().ok()?);
    Some(match (u32::try_from(first), u32::try_from(last)) {
        (Ok(first), Ok(last)) => (Ipv4Addr::from_bits(first).into(), Ipv4Addr::from_bits(last).into()),
        _ => (Ipv6Addr::from_bits(first).into(), Ipv6Addr::from_bits(last).into()),
    })
}
