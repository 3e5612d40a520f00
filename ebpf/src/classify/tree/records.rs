//! Scans the records of a leaf in entry order. The comparisons are branchless, because the CPU cannot predict
//! which field differs.

use sluice_abi::{Feature, MAX_LEAF, Record, RecordV4, RecordV6, WORDS, leaf, record_flags};

use super::{Matched, first};
use crate::barrier::opaque;
use crate::branchless::borrow;
use crate::constants::enabled;
use crate::maps::{RECORDS4, RECORDS6};
use crate::packet::{FIELD_LATER, Packet};
use crate::table::Table;

/// Returns the leaf's first match whose entry is at or after `from` and before `best`. Returns `best` if
/// there is none.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn first_v4(
    packet: *mut Packet,
    matched: *mut Matched,
    leaf: u32,
    from: u32,
    best: u64,
) -> u64 {
    let address_miss = |packet: &Packet, candidate: &RecordV4| {
        outside(packet.source[1] as u32, candidate.first_source, candidate.last_source)
            | outside(packet.destination[1] as u32, candidate.first_destination, candidate.last_destination)
    };
    first_in(
        &RECORDS4,
        |candidate| &candidate.record,
        address_miss,
        packet,
        matched,
        Scan { leaf, from, best },
    )
}

/// Like [`first_v4`], for IPv6.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn first_v6(
    packet: *mut Packet,
    matched: *mut Matched,
    leaf: u32,
    from: u32,
    best: u64,
) -> u64 {
    let address_miss = |packet: &Packet, candidate: &RecordV6| {
        outside_halves(&packet.source, &candidate.first_source, &candidate.last_source)
            | outside_halves(&packet.destination, &candidate.first_destination, &candidate.last_destination)
    };
    first_in(
        &RECORDS6,
        |candidate| &candidate.record,
        address_miss,
        packet,
        matched,
        Scan { leaf, from, best },
    )
}

/// The leaf to scan, the first entry to consider, and the best match so far.
struct Scan {
    leaf: u32,
    from: u32,
    best: u64,
}

/// `common_fields` returns the part of a record that both families have. `address_miss` returns 1 if the packet's addresses do not
/// match a record.
#[inline(always)]
fn first_in<T: 'static, const TABLE: usize>(
    records: &'static Table<T, TABLE>,
    common_fields: impl Fn(&'static T) -> &'static Record,
    address_miss: impl Fn(&Packet, &T) -> u64,
    packet: *mut Packet,
    matched: *mut Matched,
    Scan { leaf, from, best }: Scan,
) -> u64 {
    // SAFETY: the caller passes valid pointers. The verifier requires the null checks.
    let (Some(packet), Some(matched)) = (unsafe { (packet.as_ref(), matched.as_ref()) }) else { return best };
    if !enabled(Feature::Large) {
        return best;
    }
    let start = leaf::start(leaf);
    let count = leaf::count(leaf);
    let mut position = 0;
    while position < count && position < MAX_LEAF {
        let candidate = records.get(start + position);
        let record = common_fields(candidate);
        let entry = record.entry as u32;
        if entry >= first::entry(best) {
            return best;
        }
        let misses = address_miss(packet, candidate) | protocol_or_port_miss(packet, record);
        if misses == 0 && entry >= from && has_column(matched, record.column as u32) {
            return first::of_record(record);
        }
        position += 1;
    }
    best
}

/// Whether the packet matches a record's column.
#[inline(always)]
fn has_column(matched: &Matched, column: u32) -> bool {
    // SAFETY: the index is within the array.
    let word = unsafe { *matched.as_ptr().add((column / 64) as usize & (WORDS - 1)) };
    word >> (column % 64) & 1 != 0
}

/// Returns 1 if the protocol or a port does not match and no wildcard flag covers it, else 0.
#[inline(always)]
fn protocol_or_port_miss(packet: &Packet, record: &Record) -> u64 {
    const { assert!(record_flags::ANY_PROTOCOL == 1 && record_flags::ANY_SOURCE_PORT == 2) };
    const { assert!(record_flags::ANY_DESTINATION_PORT == 4 && record_flags::LATER == 8) };
    let flags = record.flags as u64;
    // Only the lowest bit of each value counts.
    let is_accepted_fragment = (packet.source_port == FIELD_LATER) as u64 & (flags >> 3);
    let protocol_miss = outside(packet.protocol, record.protocol as u32, record.protocol as u32) & !flags;
    let source_outside =
        outside(packet.source_port, record.first_source_port as u32, record.last_source_port as u32);
    let destination_outside = outside(
        packet.destination_port,
        record.first_destination_port as u32,
        record.last_destination_port as u32,
    );
    let source_miss = source_outside & !(flags >> 1 | is_accepted_fragment);
    let destination_miss = destination_outside & !(flags >> 2 | is_accepted_fragment);
    (protocol_miss | source_miss | destination_miss) & 1
}

/// Returns 1 if the value is below `first` or above `last`, else 0.
#[inline(always)]
fn outside(value: u32, first: u32, last: u32) -> u64 {
    // One of the differences is negative if the value is outside.
    let above_first = (value as u64).wrapping_sub(first as u64);
    let below_last = (last as u64).wrapping_sub(value as u64);
    opaque(above_first | below_last) >> 63
}

/// Returns 1 if either half of an IPv6 address is outside its range, else 0.
///
/// The volatile read keeps the compiler from copying the address, and values derived from it, to the stack before the
/// loop. `first_v6` ends the deepest call chain, and Linux 6.1 rounds each frame up to 32 bytes within its limit of 512.
#[inline(always)]
fn outside_halves(address: &[u64; 2], first: &[u64; 2], last: &[u64; 2]) -> u64 {
    let half = |half: usize| {
        // SAFETY: the pointer comes from a reference.
        let value = unsafe { (&raw const address[half]).read_volatile() };
        borrow(value, first[half], 0) | borrow(last[half], value, 0)
    };
    half(0) | half(1)
}
