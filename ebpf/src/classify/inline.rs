//! Evaluates inlined rules: a short sequence of comparisons with constants.

use core::mem::offset_of;
use core::ptr::read_volatile;

use sluice_abi::{EntryAction, Feature, MAX_STRAIGHT, Straight, kind, tests};

use super::{DROP, NO_ENTRY, PASS, conclude, decision, no_decision};
use crate::barrier::computed;
use crate::constants::{enabled, straight};
use crate::established::matches_entry;
use crate::failsafe::overrides;
use crate::packet::{FIELD_LATER, Packet};

/// Like `classify`, for inlined rules. This is a global function, so that the verifier checks it once instead
/// of once per path.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn classify_among_few(packet: *mut Packet) -> u64 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return no_decision() };
    if !enabled(Feature::Straight) {
        return no_decision();
    }
    let Some((slot, decision)) = decide(packet) else { return no_decision() };
    conclude(packet, slot as u32, decision)
}

/// Returns the counter slot and the decision of the first entry that matches.
#[inline(always)]
fn decide(packet: &Packet) -> Option<(u64, u64)> {
    macro_rules! first_of {
        ($($index:literal)*) => { $(
            let entry = straight::<$index>();
            if matches(packet, entry) {
                if !is_overridden(packet, entry) {
                    return Some(slot_and_decision(entry));
                }
                if passes(entry) {
                    return None;
                }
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

/// Whether the failsafe overrides the entry. The evaluation still ends at such an entry if it passes the packet.
#[inline(always)]
fn is_overridden(packet: &Packet, entry: *const Straight) -> bool {
    enabled(Feature::FailsafeRules)
        && overrides(
            packet,
            constant!(entry, entry).into(),
            constant!(entry, tests) & tests::AT_FAILSAFE != 0,
        )
}

#[inline(always)]
fn passes(entry: *const Straight) -> bool {
    constant!(entry, action) == EntryAction::Pass as u8
}

#[inline(always)]
fn matches(packet: &Packet, entry: *const Straight) -> bool {
    let has_test = |test: u16| constant!(entry, tests) & test != 0;
    if !has_test(tests::APPLIES)
        || (has_test(tests::MALFORMED) && packet.malformed == 0)
        || (has_test(tests::ESTABLISHED) && !matches_entry(packet))
        || (has_test(tests::FAMILY_V4) && packet.family != kind::FAMILY_V4)
        || (has_test(tests::FAMILY_V6) && packet.family != kind::FAMILY_V6)
        || (has_test(tests::PROTOCOL) && packet.protocol != constant!(entry, protocol) as u32)
    {
        return false;
    }

    // The set masks are constants, so each test takes one instruction.
    if (has_test(tests::SOURCE_SETS) && packet.source_sets & constant!(entry, source_sets) == 0)
        || (has_test(tests::DESTINATION_SETS)
            && packet.destination_sets & constant!(entry, destination_sets) == 0)
    {
        return false;
    }

    if has_test(tests::DESTINATION_PORT) {
        let first = constant!(entry, destination_ports[0]) as u32;
        let last = constant!(entry, destination_ports[1]) as u32;
        if !is_between(packet.destination_port, first, last, has_test(tests::LATER)) {
            return false;
        }
    }
    if has_test(tests::SOURCE_PORT) {
        let first = constant!(entry, source_ports[0]) as u32;
        let last = constant!(entry, source_ports[1]) as u32;
        if !is_between(packet.source_port, first, last, has_test(tests::LATER)) {
            return false;
        }
    }

    const { assert!(cfg!(target_endian = "little")) };
    let field = |offset: usize| (entry as usize + offset) as *const Words;
    if has_test(tests::SOURCE) {
        let prefix = field(offset_of!(Straight, source));
        let mask = field(offset_of!(Straight, source_mask));
        if !is_in_prefix(packet.source, prefix, mask) {
            return false;
        }
    }
    if has_test(tests::DESTINATION) {
        let prefix = field(offset_of!(Straight, destination));
        let mask = field(offset_of!(Straight, destination_mask));
        return is_in_prefix(packet.destination, prefix, mask);
    }
    true
}

/// An address as 32-bit words, with the low word of each half first.
type Words = [u32; 4];

/// Whether the address is in the prefix. It compares 32 bits at a time, because such constants fit in an instruction.
/// IPv4 needs only one comparison.
#[inline(always)]
fn is_in_prefix([high, low]: [u64; 2], prefix: *const Words, mask: *const Words) -> bool {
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
fn is_between(port: u32, first: u32, last: u32, matches_later_fragments: bool) -> bool {
    (port >= first && port <= last) || (matches_later_fragments && port == FIELD_LATER)
}

/// Returns the entry's counter slot and its decision.
///
/// The barriers keep the reads with their entry, where the loader can replace them with constants.
#[inline(always)]
fn slot_and_decision(entry: *const Straight) -> (u64, u64) {
    let verdict = if constant!(entry, action) == EntryAction::Drop as u8 { DROP } else { PASS };
    let decision = decision(verdict, constant!(entry, entry) as u32, NO_ENTRY);
    (computed(constant!(entry, slot) as u64), computed(decision))
}
