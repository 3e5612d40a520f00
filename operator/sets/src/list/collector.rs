//! Collects the entries of a list.

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use jiff::SignedDuration;
use sluice_address_set::{AddressSet, MAX_PREFIXES, Timetable};

use super::ends::{Ends, Field};
use super::entry::Entry;
use super::listed_prefixes::Unmerged;
use super::parsed::{ParsedList, TooWide, Warning};
use crate::address_list::AddressList;
use crate::error::ListError;

/// Limits memory use: one short line with an IPv6 range can stand for 254 prefixes.
const MAX_PREFIXES_OF_RANGES: usize = 2 * MAX_PREFIXES;

#[derive(Default)]
pub struct Collector {
    v4: Vec<Ipv4Net>,
    v6: Vec<Ipv6Net>,
    /// The prefixes that expire, each with its time in Unix milliseconds. They are in neither `v4` nor `v6`.
    timed: Vec<(i64, IpNet)>,
    /// The time from which durations count, in Unix milliseconds. Without it, no entry expires.
    downloaded_at: Option<i64>,
    entries: u64,
    normalised: u64,
    prefixes_of_ranges: usize,
    max_invalid_lines: u32,
    skipped: Occurrences,
    /// Addresses that the list has, but that are not read as entries.
    unread: Occurrences,
    /// Prefixes of IPv4-mapped IPv6 addresses.
    mapped: Occurrences,
    too_wide: Occurrences,
    ends: Ends,
    unmerged: Option<Unmerged>,
}

/// Counts one kind of doubtful input, and describes its first occurrence.
#[derive(Default)]
struct Occurrences {
    count: u64,
    first: Option<String>,
}

impl Occurrences {
    fn add(&mut self, describe: impl FnOnce() -> String) {
        self.count += 1;
        self.first.get_or_insert_with(describe);
    }

    fn warning(self) -> Option<String> {
        let first = self.first?;
        if self.count > 1 { Some(format!("{first} ({} such lines in all)", self.count)) } else { Some(first) }
    }
}

impl Collector {
    pub fn skipping(max_invalid_lines: u32) -> Collector {
        Collector { max_invalid_lines, ..Collector::default() }
    }

    /// Chooses whether the list gets [`AddressList::unmerged`].
    pub fn keeping_unmerged(self, keeps: bool) -> Collector {
        Collector { unmerged: keeps.then(Unmerged::default), ..self }
    }

    /// Sets the time from which the durations of entries count, in Unix milliseconds.
    pub fn downloaded_at(self, downloaded_at: Option<i64>) -> Collector {
        Collector { downloaded_at, ..self }
    }

    /// Returns the number of entries so far, including the skipped ones.
    pub fn entries(&self) -> u64 {
        self.entries + self.skipped.count
    }

    /// # Errors
    /// The line is invalid, and no more lines may be skipped.
    pub fn add_or_skip(&mut self, entry: Result<Entry, ListError>) -> Result<(), ListError> {
        match (entry, self.max_invalid_lines) {
            (Ok(entry), _) => self.add(entry),
            (Err(error), 0) => return Err(error),
            (Err(error), limit) if self.skipped.count == u64::from(limit) => {
                return Err(ListError::TooManyInvalid { limit, last: Box::new(error) });
            }
            (Err(error), _) => self.skipped.add(|| format!("skipped {error}")),
        }
        Ok(())
    }

    pub fn warn_of_unread(&mut self, problem: impl FnOnce() -> ListError) {
        self.unread.add(|| problem().to_string());
    }

    /// Looks in a record with single addresses for the separate parts of a range or a network. Adds a clear network at once, and
    /// leaves ranges to [`Collector::finish`].
    pub fn detect_split_entries(&mut self, fields: &[Field], line: Option<usize>) {
        if let Some(network) = self.ends.observe(fields, line) {
            self.widen(network);
        }
    }

    /// Adds a range or a network without counting it, because its address has already counted as an entry.
    fn widen(&mut self, whole: Entry) {
        let entries = self.entries;
        if let Some(unmerged) = &mut self.unmerged {
            unmerged.remove_ends(whole);
        }
        self.add(whole);
        self.entries = entries;
    }

    pub fn add_prefix(&mut self, net: IpNet) {
        self.entries += 1;
        if net.trunc() != net {
            self.normalised += 1;
            // Such a length has probably lost a digit, as /2 for /24 or /12 for /128.
            let shortest_plausible = if net.addr().is_ipv4() { 8 } else { 16 };
            if net.prefix_len() < shortest_plausible {
                self.too_wide.add(|| format!("{net} covers all of {}: check the prefix length", net.trunc()));
            }
        }
        self.push(net);
    }

    /// Once the ranges exceed their limit, further ones are ignored and [`Collector::finish`] fails.
    pub fn add(&mut self, entry: Entry) {
        match entry {
            Entry::Address(address) => self.add_prefix(address.into()),
            Entry::Prefix(net) => self.add_prefix(net),
            Entry::Range(_) if self.prefixes_of_ranges > MAX_PREFIXES_OF_RANGES => {}
            Entry::Range(range) => {
                self.entries += 1;
                for net in range.prefixes() {
                    self.prefixes_of_ranges += 1;
                    self.push(net);
                }
            }
        }
    }

    /// Adds an entry that expires this long after the download.
    pub fn add_timed(&mut self, entry: Entry, duration: SignedDuration) {
        let lasting_v4 = self.v4.len();
        let lasting_v6 = self.v6.len();
        self.add(entry);
        let Some(downloaded_at) = self.downloaded_at else { return };

        // An entry that has already expired gets a fixed time, so that it does not change the list with every download.
        let expiry = if duration.is_positive() {
            downloaded_at.saturating_add(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX))
        } else {
            0
        };
        let added =
            self.v4.drain(lasting_v4..).map(IpNet::V4).chain(self.v6.drain(lasting_v6..).map(IpNet::V6));
        self.timed.extend(added.map(|prefix| (expiry, prefix.trunc())));
    }

    /// A dual-stack server logs IPv4 clients as `::ffff:192.0.2.7`, so such an address counts as IPv4. Mapped prefixes stay IPv6:
    /// lists of IPv6 bogons contain them, and `::ffff:0:0/96` must not block all of IPv4.
    fn push(&mut self, net: IpNet) {
        if let Some(unmerged) = &mut self.unmerged {
            unmerged.push(net);
        }
        match net {
            IpNet::V4(net) => self.v4.push(net),
            IpNet::V6(net) => {
                match (net.addr().to_ipv4_mapped(), net.prefix_len()) {
                    (Some(address), 128) => self.v4.push(address.into()),
                    (Some(address), length @ 97..) => {
                        let ipv4_length = length - 96;
                        self.mapped.add(|| {
                        format!("{net} matches no IPv4 packet: if IPv4 is meant, write {address}/{ipv4_length}")
                    });
                        self.v6.push(net);
                    }
                    _ => self.v6.push(net),
                }
            }
        }
    }

    pub fn finish(mut self) -> Result<ParsedList, ListError> {
        let (ranges, end_warnings) = std::mem::take(&mut self.ends).finish();
        for range in ranges {
            self.widen(Entry::Range(range));
        }
        if self.prefixes_of_ranges > MAX_PREFIXES_OF_RANGES {
            return Err(ListError::TooManyRanges { limit: MAX_PREFIXES_OF_RANGES });
        }
        let mut addresses = AddressSet::of_families(self.v4, self.v6);
        let timetable = Timetable::new(&self.timed, &addresses);
        if !self.timed.is_empty() {
            addresses = addresses.iter().chain(self.timed.iter().map(|(_, prefix)| *prefix)).collect();
        }
        let list = AddressList {
            addresses,
            timetable,
            entries: self.entries,
            unmerged: self.unmerged.map_or_default(Unmerged::finish),
            normalised: self.normalised,
            skipped: self.skipped.count,
            ..AddressList::default()
        };

        let mut warnings = Vec::new();
        for occurrences in [self.skipped, self.unread, self.mapped] {
            if let Some(text) = occurrences.warning() {
                warnings.push(Warning::Other(text));
            }
        }
        if let Some(text) = self.too_wide.warning() {
            warnings.push(Warning::TooWide(TooWide::ShortPrefix(text)));
        }
        warnings.extend(end_warnings.into_iter().map(Warning::Other));
        Ok(ParsedList { list, warnings })
    }
}
