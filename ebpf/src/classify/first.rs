//! Packs the first matching entry into one word, with the slot and flags of its record if it has one.

use sluice_abi::{Record, record_flags};

use crate::packet::Packet;

/// No entry matches. This value is greater than every entry's index.
pub const NONE: u64 = u16::MAX as u64;
const HAS_RECORD: u64 = 1 << 40;

/// Packs the entry (16 bits), the slot (16 bits) and the flags (8 bits), from the lowest bit.
#[inline(always)]
pub fn of_record(record: &Record) -> u64 {
    record.entry as u64 | (record.slot as u64) << 16 | (record.flags as u64) << 32 | HAS_RECORD
}

#[inline(always)]
pub fn entry(first: u64) -> u32 {
    (first & 0xffff) as u32
}

#[inline(always)]
pub fn has_record(first: u64) -> bool {
    first & HAS_RECORD != 0
}

#[inline(always)]
pub fn slot(first: u64) -> u32 {
    (first >> 16 & 0xffff) as u32
}

#[inline(always)]
pub fn drops(first: u64, packet: &Packet) -> bool {
    let drops_later = if packet.is_later_fragment() { record_flags::DROPS_LATER } else { 0 };
    first >> 32 & (record_flags::DROPS | drops_later) as u64 != 0
}
