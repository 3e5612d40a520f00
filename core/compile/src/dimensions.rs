//! Builds the bitmap table of each dimension.

use sluice_abi::{Bound32, Bound64, Bound128, dimension, extension_headers, ip_options};
use sluice_policy::match_space::{Field, Header, PacketKind, value};
use sluice_policy::{LaterFragments, Match, Ranges, Rule};

use crate::bitmaps::EntrySet;
use crate::encode::Tables;
use crate::flatten::{Flat, Matcher};
use crate::split::has_prefix_condition;
use crate::sweep::{Accepted, Interval, sweep};
use crate::{kinds, payload, sets};

/// How the eBPF program finds the row of a value.
#[derive(Clone, Copy)]
enum Lookup {
    /// It reads the element `first + value` of the direct table. The values are below `count`.
    Direct {
        first: u32,
        count: u32,
    },
    /// It searches sorted intervals of numbers with this many bits.
    Search32,
    Search64,
    /// It searches the intervals of the packet's IP family. IPv6 has a second dimension.
    Addresses {
        v6_dimension: usize,
    },
}

/// The dimension and lookup of each header field. Their order determines the order of a plan's rows, so it must not change.
#[rustfmt::skip]
const FIELDS: [(Field, usize, Lookup); 17] = [
    (Field::Protocol, dimension::PROTOCOL, direct(dimension::DIRECT_PROTOCOL, value::UNKNOWN_PROTOCOL as u32 + 1)),
    (Field::Source, dimension::SOURCE_V4, Lookup::Addresses { v6_dimension: dimension::SOURCE_V6 }),
    (Field::Destination, dimension::DESTINATION_V4, Lookup::Addresses { v6_dimension: dimension::DESTINATION_V6 }),
    (Field::SourcePort, dimension::SOURCE_PORT, Lookup::Search32),
    (Field::DestinationPort, dimension::DESTINATION_PORT, Lookup::Search32),
    (Field::TcpFlags, dimension::TCP_FLAGS, direct(dimension::DIRECT_TCP_FLAGS, BYTE_VALUES)),
    (Field::Icmp, dimension::ICMP, Lookup::Search32),
    (Field::HopLimit, dimension::HOP_LIMIT, direct(dimension::DIRECT_HOP_LIMIT, BYTE_VALUES)),
    (Field::TrafficClass, dimension::TRAFFIC_CLASS, direct(dimension::DIRECT_TRAFFIC_CLASS, BYTE_VALUES)),
    (Field::Length, dimension::LENGTH, Lookup::Search32),
    (Field::SourceMac, dimension::SOURCE_MAC, Lookup::Search64),
    (Field::DestinationMac, dimension::DESTINATION_MAC, Lookup::Search64),
    (Field::OuterVlan, dimension::OUTER_VLAN, Lookup::Search32),
    (Field::InnerVlan, dimension::INNER_VLAN, Lookup::Search32),
    (Field::EtherType, dimension::ETHER_TYPE, Lookup::Search32),
    (Field::IpOptions, dimension::IP_OPTIONS, direct(dimension::DIRECT_IP_OPTIONS, ip_options::VALUES)),
    (Field::ExtensionHeaders, dimension::EXTENSION_HEADERS, direct(dimension::DIRECT_EXTENSION_HEADERS, extension_headers::VALUES)),
];

const BYTE_VALUES: u32 = 256;
/// The ICMP dimension has the messages of ICMPv6 above those of ICMP.
const FIRST_ICMPV6: u128 = 0x1_0000;

// The normal form numbers options and extension headers as the eBPF program does.
const _: () = assert!(ip_options::VALUES as u128 == value::MAX_IP_OPTIONS + 1);
const _: () = assert!(extension_headers::VALUES as u128 == value::MAX_EXTENSION_HEADERS + 1);

const fn direct(first: u32, count: u32) -> Lookup {
    Lookup::Direct { first, count }
}

/// Builds the bitmap tables of all dimensions, with one bit per entry.
pub fn bitmap_tables(flat: &Flat) -> Tables {
    let mut tables = Tables::new();
    kinds::kinds(flat, &mut tables);
    for (field, dimension, lookup) in FIELDS {
        add_field(flat, &mut tables, field, dimension, lookup);
    }
    payload::payloads(flat, &mut tables);
    sets::sources(flat, &mut tables);
    sets::destinations(flat, &mut tables);
    add_established(flat, &mut tables);
    tables
}

/// Builds the dimension of a field if any entry restricts the field.
fn add_field(flat: &Flat, tables: &mut Tables, field: Field, dimension: usize, lookup: Lookup) {
    // `users` are the entries that restrict the field. `open` has all others, which accept every value.
    let Some((users, open)) = flat.users(|rule| needs_table(field, &rule.matches)) else { return };
    let special = add_special_rows(tables, field, &users, &open);
    let accepted = accepted_by_entry(field, &users, PacketKind::V4);
    match lookup {
        Lookup::Direct { first, count } => {
            for (element, row) in (first..).zip(&direct_rows(&accepted, &open, count)) {
                tables.set_direct_row(element, row);
            }
            tables.enable_with_special_row(dimension, special);
        }
        Lookup::Search32 => {
            let bounds = sweep(&accepted, &open, u32::MAX.into(), &mut tables.rows, bound32);
            tables.set_bounds(dimension, special, &bounds);
        }
        Lookup::Search64 => {
            let bounds = sweep(&accepted, &open, u64::MAX.into(), &mut tables.rows, bound64);
            tables.set_bounds(dimension, special, &bounds);
        }
        // Both families need a table, because a rule with prefixes of one family must not match the other.
        Lookup::Addresses { v6_dimension } => {
            let bounds = sweep(&accepted, &open, u32::MAX.into(), &mut tables.rows, bound32);
            tables.set_bounds(dimension, special, &bounds);
            let accepted = accepted_by_entry(field, &users, PacketKind::V6);
            let bounds = sweep(&accepted, &open, u128::MAX, &mut tables.rows, bound128);
            tables.set_bounds(v6_dimension, special, &bounds);
        }
    }
}

/// Whether a match needs the field's table. One that only names address sets does not, because sets have their own dimensions.
fn needs_table(field: Field, matches: &Match) -> bool {
    match field {
        Field::Source => has_prefix_condition(&matches.sources),
        Field::Destination => has_prefix_condition(&matches.destinations),
        _ => field.is_restricted(matches),
    }
}

/// Stores the row for packets without the field, and returns its index. A transport field has a second row for later fragments.
fn add_special_rows(tables: &mut Tables, field: Field, users: &[(usize, &Rule)], open: &EntrySet) -> u32 {
    // A packet without a protocol has the value `UNKNOWN_PROTOCOL`, so this dimension needs no special row.
    if field == Field::Protocol {
        return 0;
    }
    if !matches!(field.header(), Header::Transport(_)) {
        return tables.rows.intern(open);
    }
    let mut later_fragments = *open;
    for (entry, rule) in users {
        if rule.later_fragments != LaterFragments::NoMatch {
            later_fragments.insert(*entry);
        }
    }
    tables.rows.intern_special(open, &later_fragments)
}

/// Returns the values of the field that each entry accepts.
///
/// `family` matters only for addresses. Every other dimension has one table for both IP families.
fn accepted_by_entry(field: Field, users: &[(usize, &Rule)], family: PacketKind) -> Vec<Accepted> {
    let values = |matches: &Match| match field {
        Field::Icmp => icmp_messages(matches),
        _ => field.accepted(matches, family).unwrap_or_default(),
    };
    users.iter().map(|(entry, rule)| Accepted { entry: *entry, values: values(&rule.matches) }).collect()
}

fn icmp_messages(matches: &Match) -> Ranges {
    let v4 = Field::Icmp.accepted(matches, PacketKind::V4).unwrap_or_default();
    let v6 = Field::Icmp.accepted(matches, PacketKind::V6).unwrap_or_default();
    let shifted_v6 = v6.spans().iter().map(|(first, last)| (FIRST_ICMPV6 + first, FIRST_ICMPV6 + last));
    v4.union(&Ranges::of(shifted_v6))
}

/// Returns the row of each value below `count`.
fn direct_rows(accepted: &[Accepted], open: &EntrySet, count: u32) -> Vec<EntrySet> {
    let mut rows = vec![*open; count as usize];
    for Accepted { entry, values } in accepted {
        for value in values.values().take_while(|value| *value < u128::from(count)) {
            rows[value as usize].insert(*entry);
        }
    }
    rows
}

fn bound32(Interval { start, row }: Interval) -> Bound32 {
    Bound32 { start: start as u32, row }
}

fn bound64(Interval { start, row }: Interval) -> Bound64 {
    Bound64 { start: start as u64, row, reserved: 0 }
}

fn bound128(Interval { start, row }: Interval) -> Bound128 {
    Bound128 { high: (start >> 64) as u64, low: start as u64, row, reserved: 0 }
}

/// Builds the dimension if an entry matches established connections. Its second element is for packets that belong to one.
fn add_established(flat: &Flat, tables: &mut Tables) {
    if !flat.matchers.iter().any(|matcher| matches!(matcher, Matcher::Established)) {
        return;
    }
    let established = EntrySet::all(flat.entries.len());
    let mut not_established = established;
    for (entry, matcher) in flat.matchers.iter().enumerate() {
        if matches!(matcher, Matcher::Established) {
            not_established.remove(entry);
        }
    }
    tables.set_direct_row(dimension::DIRECT_ESTABLISHED + 1, &established);
    tables.set_direct_row(dimension::DIRECT_ESTABLISHED, &not_established);
    tables.enable(dimension::ESTABLISHED);
}
