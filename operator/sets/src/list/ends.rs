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

    fn read_address(&self) -> Option<(IpAddr, &Field)> {
        match self.value {
            Value::Address(address) if self.is_read => Some((address, self)),
            _ => None,
        }
    }
}

#[derive(Default)]
pub struct Ends {
    /// The ranges between two addresses that were read from one record.
    ranges: Vec<Range>,
    aligned: usize,
    reversed: usize,
    /// The names of the two fields mean start and end.
    are_named: bool,
    pair_warning: Option<String>,
    /// Records with one address that was read and a value that was not, and those of them in which the two fit together.
    singles: usize,
    fitting: usize,
    single_warning: Option<String>,
}

impl Ends {
    /// Counts the vote of one record. Returns the network if a field is clearly the length or netmask of the record's address.
    pub fn observe(&mut self, fields: &[Field], line: Option<usize>) -> Option<Entry> {
        let read: Vec<_> = fields.iter().filter_map(Field::read_address).collect();
        if let [(address, field)] = read[..] {
            return self.observe_single(address, field, fields, line);
        }
        for [one, other] in read.as_chunks::<2>().0 {
            let is_backwards = (one.1.column, other.1.column) == (Column::End, Column::Start);
            self.observe_pair(if is_backwards { [*other, *one] } else { [*one, *other] }, line);
        }
        None
    }

    fn observe_pair(&mut self, [(first, start), (last, end)]: [(IpAddr, &Field); 2], line: Option<usize>) {
        let is_machine = |field: &Field| matches!(field.role, Role::Sender | Role::Bystander | Role::Host);
        let are_named = (start.column, end.column) == (Column::Start, Column::End);
        let is_complete = bits(first).abs_diff(bits(last)) < 2;
        if is_complete
            || first.is_ipv4() != last.is_ipv4()
            || !are_named && (is_machine(start) || is_machine(end))
        {
            return;
        }
        self.are_named |= are_named;
        self.pair_warning.get_or_insert_with(|| {
            format!(
                "{}{first} and {last} may be the ends of a range, but are read as two addresses: write ranges as \
                 FIRST-LAST, or in ascending columns named start and end",
                place(line)
            )
        });
        match Range::new(first, last) {
            Some(range) => {
                self.aligned += usize::from(range.is_aligned());
                self.ranges.push(range);
            }
            None => self.reversed += 1,
        }
    }

    fn observe_single(
        &mut self,
        address: IpAddr,
        field: &Field,
        fields: &[Field],
        line: Option<usize>,
    ) -> Option<Entry> {
        // Beside a host's address, a length is more likely that of a packet.
        let may_be_network = field.role == Role::Entry || bits(address) as u8 == 0;
        let full_length = u64::from(IpNet::from(address).max_prefix_len());
        let (mut votes, mut fits) = (false, false);
        for other in fields.iter().filter(|other| !other.is_read) {
            let network = match other.value {
                Value::Number(length) if length == full_length => continue,
                Value::Number(number) => {
                    let net = u8::try_from(number).ok().and_then(|length| IpNet::new(address, length).ok());
                    let is_named = net.is_some() && other.column == Column::Length;
                    fits |= may_be_network && (is_named || fits_network(address, number));
                    net.filter(|net| net.trunc() == *net)
                }
                Value::Address(second) => {
                    let net = with_mask(address, second);
                    let is_named = other.column == Column::End || field.column == Column::End;
                    let range = match field.column {
                        Column::End => Range::new(second, address),
                        _ if is_named => Range::new(address, second),
                        _ => Range::new(address.min(second), address.max(second)),
                    };
                    let is_wide = bits(address).abs_diff(bits(second)) >= 2;
                    fits |=
                        net.is_some() || is_wide && range.is_some_and(|range| is_named || range.is_aligned());
                    net
                }
            };
            if let Some(net) = network.filter(|_| may_be_network && other.column == Column::Length) {
                return Some(Entry::Prefix(net));
            }
            votes = true;
        }
        self.singles += usize::from(votes);
        if fits {
            self.fitting += 1;
            self.single_warning.get_or_insert_with(|| {
                format!(
                    "{}{address} is read as one address, but a value beside it may be the size or the other end of its \
                     network: write a prefix or FIRST-LAST, or name the columns network and length, or start and end",
                    place(line)
                )
            });
        }
        None
    }

    /// Returns the ranges that the list must gain, and the warnings.
    pub fn finish(self) -> (Vec<Range>, Vec<String>) {
        let pairs = self.ranges.len() + self.reversed;
        let are_ranges = self.reversed == 0 && (self.are_named || 2 * self.aligned > pairs);
        // Of two unrelated addresses, the first is often the higher one.
        let may_be_ranges = !are_ranges && (self.are_named || 4 * self.reversed <= pairs);
        let warnings = [
            self.pair_warning.filter(|_| may_be_ranges),
            self.single_warning.filter(|_| 2 * self.fitting >= self.singles),
        ];
        (if are_ranges { self.ranges } else { Vec::new() }, warnings.into_iter().flatten().collect())
    }
}

fn place(line: Option<usize>) -> String {
    line.map(|number| format!("line {number}: ")).unwrap_or_default()
}
