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
pub extern "C" fn first_v4(packet: *mut Packet, matched: *mut Matched, of: u32, from: u32, best: u64) -> u64 {
    let addresses = |packet: &Packet, found: &RecordV4| {
        outside(packet.source[1] as u32, found.first_source, found.last_source)
            | outside(packet.destination[1] as u32, found.first_destination, found.last_destination)
    };
    first_in(&RECORDS4, |found| &found.record, addresses, packet, matched, Among { of, from, best })
}

/// Like [`first_v4`], for IPv6.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn first_v6(packet: *mut Packet, matched: *mut Matched, of: u32, from: u32, best: u64) -> u64 {
    let addresses = |packet: &Packet, found: &RecordV6| {
        outside_halves(&packet.source, &found.first_source, &found.last_source)
            | outside_halves(&packet.destination, &found.first_destination, &found.last_destination)
    };
    first_in(&RECORDS6, |found| &found.record, addresses, packet, matched, Among { of, from, best })
}

/// The leaf to scan, the first entry to consider, and the best match so far.
struct Among {
    of: u32,
    from: u32,
    best: u64,
}

/// `addresses` returns 1 if the packet's addresses do not match a record.
#[inline(always)]
fn first_in<T: 'static, const TABLE: usize>(
    records: &'static Table<T, TABLE>,
    record: impl Fn(&'static T) -> &'static Record,
    addresses: impl Fn(&Packet, &T) -> u64,
    packet: *mut Packet,
    matched: *mut Matched,
    Among { of, from, best }: Among,
) -> u64 {
    // SAFETY: the caller passes valid pointers. The verifier requires the null checks.
    let (Some(packet), Some(matched)) = (unsafe { (packet.as_ref(), matched.as_ref()) }) else { return best };
    if !enabled(Feature::Large) {
        return best;
    }
    let (start, count) = (leaf::start(of), leaf::count(of));
    let mut at = 0;
    while at < count && at < MAX_LEAF {
        let found = records.get(start + at);
        let record = record(found);
        let entry = record.entry as u32;
        if entry >= first::entry(best) {
            return best;
        }
        let misses = addresses(packet, found) | others(packet, record);
        if misses == 0 && entry >= from && has_column(matched, record.column as u32) {
            return first::by(record);
        }
        at += 1;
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
fn others(packet: &Packet, record: &Record) -> u64 {
    const { assert!(record_flags::ANY_PROTOCOL == 1 && record_flags::ANY_SOURCE_PORT == 2) };
    const { assert!(record_flags::ANY_DESTINATION_PORT == 4 && record_flags::LATER == 8) };
    let flags = record.flags as u64;
    let later = (packet.source_port == FIELD_LATER) as u64 & (flags >> 3);
    let protocol = outside(packet.protocol, record.protocol as u32, record.protocol as u32) & !flags;
    let from = outside(packet.source_port, record.first_source_port as u32, record.last_source_port as u32);
    let to = outside(
        packet.destination_port,
        record.first_destination_port as u32,
        record.last_destination_port as u32,
    );
    (protocol | (from & !(flags >> 1 | later)) | (to & !(flags >> 2 | later))) & 1
}

/// 1 if the value is below `first` or above `last`, else 0.
#[inline(always)]
fn outside(value: u32, first: u32, last: u32) -> u64 {
    let (value, first, last) = (value as u64, first as u64, last as u64);
    opaque(value.wrapping_sub(first) | last.wrapping_sub(value)) >> 63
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
