//! Finds ranges and networks of which only the ends were read, because their parts are in separate columns or JSON keys.
//!
//! One record often cannot tell, so the records of a list vote. The list then gets the whole ranges, or a warning.

use std::net::IpAddr;

use ipnet::IpNet;

use super::entry::{Entry, Range, bits};
use super::header::{Column, column};
use super::neighbor::{fits_network, with_mask};
use super::role::Role;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value {
    Address(IpAddr),
    Number(u64),
}

impl Value {
    pub fn parse(text: &str) -> Option<Value> {
        let number = || text.trim_start_matches('/').parse().map(Value::Number).ok();
        text.parse().map(Value::Address).ok().or_else(number)
    }
}

/// A cell of a row, or a value of a JSON object.
#[derive(Clone, Copy)]
pub struct Field {
    pub value: Value,
    pub column: Column,
    pub role: Role,
    /// The value is an entry of the list.
    pub is_read: bool,
}

impl Field {
    pub fn named(name: &str, value: Value, is_read: bool) -> Field {
        Field { value, column: column(name), role: Role::of(name), is_read }
    }

    fn read_address(&self) -> Option<ReadAddress<'_>> {
        match self.value {
            Value::Address(address) if self.is_read => Some(ReadAddress { address, field: self }),
            _ => None,
        }
    }

    /// Whether the field's name suggests a single machine rather than the end of a range.
    fn names_a_machine(&self) -> bool {
        matches!(self.role, Role::Sender | Role::Bystander | Role::Host)
    }
}

/// An address that is an entry of the list, with its field.
#[derive(Clone, Copy)]
struct ReadAddress<'a> {
    address: IpAddr,
    field: &'a Field,
}

impl ReadAddress<'_> {
    /// Whether the address may begin a network. Beside a host's address, a length is more likely that of a packet.
    fn may_be_network(self) -> bool {
        let last_byte = bits(self.address) as u8;
        self.field.role == Role::Entry || last_byte == 0
    }

    /// Returns the network that begins at the address, if the value is its prefix length or its netmask.
    fn network_with(self, value: Value) -> Option<IpNet> {
        match value {
            Value::Number(length) => self.with_length(length).filter(|net| net.trunc() == *net),
            Value::Address(mask) => with_mask(self.address, mask),
        }
    }

    fn with_length(self, length: u64) -> Option<IpNet> {
        IpNet::new(self.address, u8::try_from(length).ok()?).ok()
    }

    /// Whether the other field may be the size or the other end of the address's network.
    fn fits(self, other: &Field) -> bool {
        let address = self.address;
        match other.value {
            Value::Number(number) => {
                let is_named_length = other.column == Column::Length && self.with_length(number).is_some();
                self.may_be_network() && (is_named_length || fits_network(address, number))
            }
            Value::Address(second) if with_mask(address, second).is_some() => true,
            Value::Address(second) if are_adjacent(address, second) => false,
            Value::Address(second) if self.field.column == Column::End => {
                Range::new(second, address).is_some()
            }
            Value::Address(second) if other.column == Column::End => Range::new(address, second).is_some(),
            Value::Address(second) => {
                Range::new(address.min(second), address.max(second)).is_some_and(Range::is_aligned)
            }
        }
    }
}

#[derive(Default)]
pub struct Ends {
    /// The ranges between two addresses that were read from one record.
    ranges: Vec<Range>,
    /// The number of `ranges` whose ends lie on network boundaries.
    aligned: usize,
    /// The number of pairs whose first address is the higher one.
    reversed: usize,
    /// The names of the two fields mean start and end.
    are_named: bool,
    pair_warning: Option<String>,
    /// The number of records with one address that was read and a value that was not.
    singles: usize,
    /// The number of `singles` in which the two fit together.
    fitting: usize,
    single_warning: Option<String>,
}

impl Ends {
    /// Counts the vote of one record. Returns the network if a field is clearly the length or netmask of the record's address.
    pub fn observe(&mut self, fields: &[Field], line: Option<usize>) -> Option<Entry> {
        let read: Vec<_> = fields.iter().filter_map(Field::read_address).collect();
        if let [single] = read[..] {
            return self.observe_single(single, fields, line);
        }
        let (pairs, _) = read.as_chunks::<2>();
        for &[left, right] in pairs {
            let is_backwards = left.field.column == Column::End && right.field.column == Column::Start;
            if is_backwards {
                self.observe_pair(right, left, line);
            } else {
                self.observe_pair(left, right, line);
            }
        }
        None
    }

    fn observe_pair(&mut self, start: ReadAddress, end: ReadAddress, line: Option<usize>) {
        let first = start.address;
        let last = end.address;
        if are_adjacent(first, last) || first.is_ipv4() != last.is_ipv4() {
            return;
        }
        if start.field.column == Column::Start && end.field.column == Column::End {
            self.are_named = true;
        } else if start.field.names_a_machine() || end.field.names_a_machine() {
            return;
        }

        self.pair_warning.get_or_insert_with(|| {
            format!(
                "{}{first} and {last} may be the ends of a range, but are read as two addresses: write ranges as \
                 FIRST-LAST, or in ascending columns named start and end",
                line_prefix(line)
            )
        });
        match Range::new(first, last) {
            Some(range) => {
                if range.is_aligned() {
                    self.aligned += 1;
                }
                self.ranges.push(range);
            }
            None => self.reversed += 1,
        }
    }

    fn observe_single(
        &mut self,
        single: ReadAddress,
        fields: &[Field],
        line: Option<usize>,
    ) -> Option<Entry> {
        let address = single.address;
        // The full length means the same under both readings.
        let full_length = Value::Number(IpNet::from(address).max_prefix_len().into());
        let mut has_other_value = false;
        let mut fits = false;
        for other in fields.iter().filter(|other| !other.is_read && other.value != full_length) {
            if other.column == Column::Length
                && single.may_be_network()
                && let Some(net) = single.network_with(other.value)
            {
                return Some(Entry::Prefix(net));
            }
            has_other_value = true;
            if single.fits(other) {
                fits = true;
            }
        }

        if has_other_value {
            self.singles += 1;
        }
        if fits {
            self.fitting += 1;
            self.single_warning.get_or_insert_with(|| {
                format!(
                    "{}{address} is read as one address, but a value beside it may be the size or the other end of its \
                     network: write a prefix or FIRST-LAST, or name the columns network and length, or start and end",
                    line_prefix(line)
                )
            });
        }
        None
    }

    /// Returns the ranges that the list must gain, and the warnings.
    pub fn finish(self) -> (Vec<Range>, Vec<String>) {
        let pairs = self.ranges.len() + self.reversed;
        let most_are_aligned = 2 * self.aligned > pairs;
        let are_ranges = self.reversed == 0 && (self.are_named || most_are_aligned);
        // Of two unrelated addresses, the first is often the higher one.
        let few_are_reversed = 4 * self.reversed <= pairs;
        let may_be_ranges = !are_ranges && (self.are_named || few_are_reversed);

        let mut warnings = Vec::new();
        if may_be_ranges {
            warnings.extend(self.pair_warning);
        }
        let at_least_half_fit = 2 * self.fitting >= self.singles;
        if at_least_half_fit {
            warnings.extend(self.single_warning);
        }
        let ranges = if are_ranges { self.ranges } else { Vec::new() };
        (ranges, warnings)
    }
}

/// Whether no address lies between the two, so that reading them as a range would add nothing.
fn are_adjacent(left: IpAddr, right: IpAddr) -> bool {
    bits(left).abs_diff(bits(right)) < 2
}

fn line_prefix(line: Option<usize>) -> String {
    line.map_or_default(|number| format!("line {number}: "))
}
