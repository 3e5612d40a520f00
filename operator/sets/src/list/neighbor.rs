//! Interprets the cell after an address when no header names it.
//!
//! The cell may complete the entry (`192.0.2.0 255.255.255.0`) or be unrelated (`192.0.2.7 10`, with a hit count). One row
//! often cannot tell, so the rows of a list vote.

use std::net::IpAddr;

use ipnet::IpNet;

use super::cells::Separator;
use super::entry::{Entry, Range, bits, with_netmask};
use crate::error::ListError;

pub const SEVERAL_ADDRESSES: &str = "has more than one address: choose a column with spec.columns, or write one \
    entry on each line, a range as 192.0.2.1-192.0.2.9, or a header with the columns start and end";
pub const MAYBE_LENGTH: &str = "has a number after the address that may be a prefix length or a size: write \
    192.0.2.0/24, or add a header with the columns network and length, or ip and count";
/// A smaller number does not count as the number of addresses in a block.
const MIN_BLOCK_SIZE: u64 = 64;

#[derive(Default)]
pub struct Neighbors {
    /// Suspect: the number fits the address as a prefix length or a block size.
    numbers: Vote,
    /// Suspect: the two addresses are not the ends of a network.
    pairs: Vote,
}

#[derive(Default)]
struct Vote {
    rows: u64,
    suspect: u64,
    first_suspect: Option<ListError>,
}

impl Vote {
    fn count(&mut self, is_suspect: bool, error: impl FnOnce() -> ListError) {
        self.rows += 1;
        if is_suspect {
            self.suspect += 1;
            self.first_suspect.get_or_insert_with(error);
        }
    }

    fn result(self) -> Result<(), ListError> {
        match self.first_suspect {
            Some(error) if 2 * self.suspect >= self.rows => Err(error),
            _ => Ok(()),
        }
    }
}

impl Neighbors {
    /// Returns the entry that `address` and the next cell form together, if they do.
    pub fn combine(
        &mut self,
        address: IpAddr,
        next: &str,
        separator: Separator,
        error: &dyn Fn(&str) -> ListError,
    ) -> Option<Entry> {
        if next.starts_with('/') {
            return Entry::parse(&format!("{address}{next}"));
        }
        if let Ok(number) = next.parse::<u64>() {
            // The full length means the same under both readings.
            if number != u64::from(IpNet::from(address).max_prefix_len()) {
                self.numbers.count(fits_network(address, number), || error(MAYBE_LENGTH));
            }
            return None;
        }
        let second: IpAddr = next.parse().ok()?;
        if let Some(net) = with_mask(address, second) {
            return Some(Entry::Prefix(net));
        }
        let range = Range::new(address, second)?;
        // An address in a comment is unrelated unless it ends a network.
        if separator == Separator::Comment && !range.is_aligned() {
            return None;
        }
        self.pairs.count(!range.is_aligned(), || error(SEVERAL_ADDRESSES));
        Some(Entry::Range(range))
    }

    /// # Errors
    /// At least half of the rows with a number or a second address are ambiguous.
    pub fn finish(self) -> Result<(), ListError> {
        self.numbers.result().and(self.pairs.result())
    }
}

/// Whether the number is a prefix length or a block size of a network that begins at the address.
pub fn fits_network(address: IpAddr, number: u64) -> bool {
    let net = u8::try_from(number).ok().and_then(|length| IpNet::new(address, length).ok());
    let is_size =
        number >= MIN_BLOCK_SIZE && number.is_power_of_two() && bits(address).is_multiple_of(number.into());
    is_size || net.is_some_and(|net| net.trunc() == net)
}

/// Accepts a netmask (255.255.255.0) or a Cisco wildcard mask (0.0.0.255). Neither can be a host's address.
pub fn with_mask(address: IpAddr, mask: IpAddr) -> Option<IpNet> {
    let IpAddr::V4(mask) = mask else { return None };
    // A range that ends at the last IPv4 address is not a host with a /32 netmask.
    let ends_range = mask.is_broadcast() && bits(address).trailing_zeros() >= 24;
    // No host has an address from 240.0.0.0 on, or in 0.0.0.0/8.
    match mask.octets()[0] {
        240.. if !ends_range => with_netmask(address, mask),
        0 if !address.is_unspecified() => with_netmask(address, !mask),
        _ => None,
    }
}
