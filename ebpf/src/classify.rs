//! Finds the first matching entry of all filters. It looks up one bitmap per dimension, ANDs them and takes
//! the lowest bit.

#[cfg(not(feature = "tc"))]
pub mod ban;
mod ban_table;
mod bitmaps;
pub mod checks;
mod first;
mod inline;
pub mod limit;
mod non_terminal;
mod search;
#[cfg(not(feature = "tc"))]
mod spare;
mod tree;

use core::mem::MaybeUninit;

use sluice_abi::{Counted, Entry, EntryAction, Feature, entry_flags};

use crate::branchless::lowest;
use crate::constants::{NO_ESTABLISHED_ENTRY, enabled, established_entry, mask, words};
use crate::count::count;
use crate::established::is_exempt_from;
use crate::failsafe::yields;
use crate::frame::Context;
use crate::maps::ENTRIES;
use crate::packet::Packet;
use bitmaps::Rows;

pub use bitmaps::special;
pub use inline::classify_among_few;
pub use search::{search32, search64};
pub use tree::classify_among_many;

const PASS: u64 = 1;
const DROP: u64 = 2;
/// An earlier `allowEstablished` exempts the packet from the entry that matched. [`pass_exempt`] replaces this verdict.
const EXEMPT: u64 = 3;
const NO_ENTRY: u64 = u16::MAX as u64;
/// The bits of a decision that hold the verdict.
const VERDICT_MASK: u64 = 0xffff;

/// Returns a decision: one word with the verdict, the deciding entry and the first audited entry, in 16 bits each. [`drops`],
/// [`decided_by`] and [`audited`] read them.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn classify(context: *mut Context, packet: *mut Packet) -> u64 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }) else { return no_decision() };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Entries) {
        return no_decision();
    }

    let mut storage = MaybeUninit::uninit();
    let rows = Rows::empty(&mut storage);
    if rows.fill(packet).is_none() {
        return no_decision();
    }

    if enabled(Feature::Continuing) || yields(packet) {
        checks::begin(packet);
        return non_terminal::decide(context, packet, rows);
    }
    match first_match(rows) {
        Some(index) => decide(packet, index),
        None => no_decision(),
    }
}

/// Like [`classify`], for small plans with only terminal actions. It keeps the bitmap in registers.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn classify_by_words(packet: *mut Packet) -> u64 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return no_decision() };
    if !enabled(Feature::Entries) {
        return no_decision();
    }
    let first = match words() {
        1 => first_of::<1>(packet),
        2 => first_of::<2>(packet),
        _ => first_of::<MAX_REGISTER_WORDS>(packet),
    };
    first.map_or(no_decision(), |index| decide(packet, index))
}

/// Maximum row length in words for [`classify_by_words`].
const MAX_REGISTER_WORDS: usize = 4;

/// Returns the first matching entry of a plan whose rows have at most `COUNT` words.
#[inline(always)]
fn first_of<const COUNT: usize>(packet: &Packet) -> Option<u32> {
    let words = bitmaps::and::<COUNT>(packet)?;
    let (word, bits) = words.into_iter().enumerate().find(|(_, bits)| *bits != 0)?;
    Some(word as u32 * 64 + lowest(bits))
}

/// Whether the plan can use [`classify_by_words`].
#[inline(always)]
pub fn has_few_words() -> bool {
    !enabled(Feature::Continuing) && words() <= MAX_REGISTER_WORDS as u32
}

#[inline(always)]
pub fn drops(decision: u64) -> bool {
    decision & VERDICT_MASK == DROP
}

/// Returns the entry that decided, or `u16::MAX`.
#[inline(always)]
pub fn decided_by(decision: u64) -> u16 {
    (decision >> 16) as u16
}

/// Returns the first audited entry that would have dropped, or `u16::MAX`.
#[inline(always)]
pub fn audited(decision: u64) -> u16 {
    (decision >> 32) as u16
}

#[inline(always)]
fn no_decision() -> u64 {
    NO_ENTRY << 16 | NO_ENTRY << 32
}

#[inline(always)]
fn decision(verdict: u64, entry: u32, audited: u64) -> u64 {
    verdict | (entry as u64) << 16 | audited << 32
}

/// Returns the first entry whose bit is set in all rows.
#[inline(always)]
fn first_match(rows: &Rows) -> Option<u32> {
    let words = words();
    let mut word = 0;
    while word < words {
        let bits = rows.and(word, mask(word));
        if bits != 0 {
            return Some(word * 64 + lowest(bits));
        }
        word += 1;
    }
    None
}

/// Applies the first match of a plan that has only terminal actions.
#[inline(always)]
fn decide(packet: &Packet, index: u32) -> u64 {
    let entry = ENTRIES.get(index);
    let verdict = if effective_action(packet, entry) == EntryAction::Drop { DROP } else { PASS };
    conclude(packet, entry.slot.into(), decision(verdict, index, NO_ENTRY))
}

/// Counts and returns the decision of a terminal entry, unless the packet is exempt from it.
#[inline(always)]
fn conclude(packet: &Packet, slot: u32, decided: u64) -> u64 {
    if is_exempt_from(packet, decided_by(decided).into()) && drops(decided) {
        return decision(EXEMPT, 0, NO_ENTRY);
    }
    count(packet, slot, if drops(decided) { Counted::Drop } else { Counted::Pass });
    decided
}

/// Lets `allowEstablished` pass and count a packet that is exempt from the entry which it has reached.
#[inline(always)]
pub fn pass_exempt(packet: &Packet, decided: u64) -> u64 {
    if established_entry() == NO_ESTABLISHED_ENTRY || decided & VERDICT_MASK != EXEMPT {
        return decided;
    }
    count(packet, ENTRIES.get(established_entry()).slot.into(), Counted::Pass);
    decision(PASS, established_entry(), audited(decided).into())
}

/// Returns the entry's action for this packet.
#[inline(always)]
fn effective_action(packet: &Packet, entry: &Entry) -> EntryAction {
    if entry.action == EntryAction::Drop as u8
        || (entry.flags & entry_flags::DROP_LATER != 0 && packet.is_later_fragment())
    {
        EntryAction::Drop
    } else if entry.action == EntryAction::Pass as u8 {
        EntryAction::Pass
    } else if entry.action == EntryAction::Count as u8 {
        EntryAction::Count
    } else if entry.action == EntryAction::RateLimit as u8 {
        EntryAction::RateLimit
    } else if entry.action == EntryAction::Mark as u8 {
        EntryAction::Mark
    } else if cfg!(not(feature = "tc")) && entry.action == EntryAction::Redirect as u8 {
        EntryAction::Redirect
    } else if entry.action == EntryAction::Shape as u8 {
        EntryAction::Shape
    } else if entry.action == EntryAction::Challenge as u8 {
        // The tc program sends no challenges, so the packet continues like one of a trusted source.
        if cfg!(feature = "tc") { EntryAction::Count } else { EntryAction::Challenge }
    } else {
        EntryAction::Next
    }
}
