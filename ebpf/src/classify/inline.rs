//! Evaluates inlined rules: a short sequence of comparisons with constants.

use core::mem::offset_of;
use core::ptr::read_volatile;

use sluice_abi::{EntryAction, Feature, MAX_STRAIGHT, Straight, kind, tests};

use super::{DROP, NO_ENTRY, PASS, conclude, decision, nothing};
use crate::barrier::computed;
use crate::constants::{enabled, straight};
use crate::established::matches_entry;
use crate::packet::{FIELD_LATER, Packet};

/// Like `classify`, for inlined rules. This is a global function, so that the verifier checks it once instead
/// of once per path.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn classify_among_few(packet: *mut Packet) -> u64 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return nothing() };
    if !enabled(Feature::Straight) {
        return nothing();
    }
    let Some((slot, decision)) = decide(packet) else { return nothing() };
    conclude(packet, slot as u32, decision)
}

/// Returns the counter slot and the decision of the first entry that matches.
#[inline(always)]
fn decide(packet: &Packet) -> Option<(u64, u64)> {
    macro_rules! first_of {
        ($($index:literal)*) => { $(
            let entry = straight::<$index>();
            if matches(packet, entry) {
                return Some(decided(entry));
            }
        )* };
    }
    const { assert!(MAX_STRAIGHT == 32) };
    first_of!(0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23 24 25 26 27 28 29 30 31);
    None
}

/// Reads a field of the entry so that the verifier knows its value and the compiler does not.
macro_rules! constant {
    ($entry:expr, $($field:tt)+) => {
        // SAFETY: the entry points into `CONFIG`.
        unsafe { read_volatile(&raw const (*$entry).$($field)+) }
    };
}

#[inline(always)]
fn matches(packet: &Packet, entry: *const Straight) -> bool {
    let asks = |test: u16| constant!(entry, tests) & test != 0;
    if !asks(tests::APPLIES)
        || (asks(tests::MALFORMED) && packet.malformed == 0)
        || (asks(tests::ESTABLISHED) && !matches_entry(packet))
        || (asks(tests::FAMILY_V4) && packet.family != kind::FAMILY_V4)
        || (asks(tests::FAMILY_V6) && packet.family != kind::FAMILY_V6)
        || (asks(tests::PROTOCOL) && packet.protocol != constant!(entry, protocol) as u32)
    {
        return false;
    }
    // The set masks are constants, so each test takes one instruction.
    if (asks(tests::SOURCE_SETS) && packet.source_sets & constant!(entry, source_sets) == 0)
        || (asks(tests::DESTINATION_SETS)
            && packet.destination_sets & constant!(entry, destination_sets) == 0)
    {
        return false;
    }
    if asks(tests::DESTINATION_PORT) {
        let (first, last) =
            (constant!(entry, destination_ports[0]) as u32, constant!(entry, destination_ports[1]) as u32);
        if !is_between(packet.destination_port, first, last, asks(tests::LATER)) {
            return false;
        }
    }
    if asks(tests::SOURCE_PORT) {
        let (first, last) =
            (constant!(entry, source_ports[0]) as u32, constant!(entry, source_ports[1]) as u32);
        if !is_between(packet.source_port, first, last, asks(tests::LATER)) {
            return false;
        }
    }
    let prefixes = |offset: usize| (entry as usize + offset) as *const Words;
    const { assert!(cfg!(target_endian = "little")) };
    (!asks(tests::SOURCE)
        || is_in(
            packet.source,
            prefixes(offset_of!(Straight, source)),
            prefixes(offset_of!(Straight, source_mask)),
        ))
        && (!asks(tests::DESTINATION)
            || is_in(
                packet.destination,
                prefixes(offset_of!(Straight, destination)),
                prefixes(offset_of!(Straight, destination_mask)),
            ))
}

/// An address as 32-bit words, with the low word of each half first.
type Words = [u32; 4];

/// Compares 32 bits at a time, because such constants fit in an instruction. IPv4 needs only one comparison.
#[inline(always)]
fn is_in([high, low]: [u64; 2], prefix: *const Words, mask: *const Words) -> bool {
    let is_same = |word: usize, bits: u32| {
        // SAFETY: both pointers point into `CONFIG`.
        let [prefix, mask] =
            unsafe { [prefix, mask].map(|words| read_volatile(words.cast::<u32>().add(word))) };
        mask == 0 || bits & mask == prefix
    };
    is_same(2, low as u32)
        && is_same(3, (low >> 32) as u32)
        && is_same(0, high as u32)
        && is_same(1, (high >> 32) as u32)
}

/// An absent port has a value above 65535, so no range contains it.
#[inline(always)]
fn is_between(port: u32, first: u32, last: u32, later: bool) -> bool {
    (port >= first && port <= last) || (later && port == FIELD_LATER)
}

/// The barriers keep the reads with their entry, where the loader can replace them with constants.
#[inline(always)]
fn decided(entry: *const Straight) -> (u64, u64) {
    let verdict = if constant!(entry, action) == EntryAction::Drop as u8 { DROP } else { PASS };
    let decision = decision(verdict, constant!(entry, entry) as u32, NO_ENTRY);
    (computed(constant!(entry, slot) as u64), computed(decision))
}
