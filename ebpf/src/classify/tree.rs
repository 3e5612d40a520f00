//! The decision-tree classifier. It finds the first match among the wide entries and one leaf of each tree.
//! See `ebpf/abi/src/large.rs`.
//!
//! Each step is a global function. Otherwise the verifier would check all subsequent code once for each
//! record of each leaf.

mod descend;
mod records;

use core::mem::MaybeUninit;

use sluice_abi::{Feature, TREES, WORDS, kind, leaf};

use super::bitmaps::{self, Rows};
use super::{DROP, NO_ENTRY, PASS, checks, conclude, decide, decision, first, no_decision, non_terminal};
use crate::branchless::lowest;
use crate::constants::{enabled, mask, root, wide_words, words};
use crate::failsafe::yields;
use crate::frame::Context;
use crate::maps::{BITS, RANKS};
use crate::packet::Packet;
use crate::scratch;
use crate::tree_scratch::{Candidates, Matched};
use descend::descend;
use records::{first_v4, first_v6};

/// Like [`super::classify`], for plans with decision trees.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn classify_among_many(context: *mut Context, packet: *mut Packet) -> u64 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }) else { return no_decision() };
    if !enabled(Feature::Large) {
        return no_decision();
    }
    let Some(candidates) = scratch::candidates() else { return no_decision() };
    // SAFETY: the element is this CPU's own while the program runs.
    let candidates = unsafe { &mut *candidates };

    candidates.leaves = [leaf::EMPTY; TREES];
    if match_bits(packet, &mut candidates.matched) == 0 {
        return no_decision();
    }
    if packet.family != kind::FAMILY_NONE {
        candidates.descend(packet);
    }

    if enabled(Feature::Continuing) || yields(packet) {
        checks::begin(packet);
        return non_terminal::decide_among_many(context, packet, candidates);
    }
    let first = candidates.first(packet, 0);
    decide_first(packet, first)
}

/// Like [`decide`], but takes the action from the record if there is one.
#[inline(always)]
fn decide_first(packet: &Packet, first: u64) -> u64 {
    if !first::has_record(first) {
        return if first == first::NONE { no_decision() } else { decide(packet, first::entry(first)) };
    }
    let verdict = if first::drops(first, packet) { DROP } else { PASS };
    conclude(packet, first::slot(first), decision(verdict, first::entry(first), NO_ENTRY))
}

/// Stores the AND of the packet's rows in `matched`. Returns 0 if a map lookup fails.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn match_bits(packet: *mut Packet, matched: *mut Matched) -> u64 {
    // SAFETY: the caller passes valid pointers. The verifier requires the null checks.
    let (Some(packet), Some(matched)) = (unsafe { (packet.as_ref(), matched.as_mut()) }) else { return 0 };
    if !enabled(Feature::Large) {
        return 0;
    }
    let stored = match words() {
        1 => store_few_words::<1>(packet, matched),
        2 => store_few_words::<2>(packet, matched),
        3 | 4 => store_few_words::<4>(packet, matched),
        _ => store_all_words(packet, matched),
    };
    stored.is_some() as u64
}

#[inline(always)]
fn store_few_words<const COUNT: usize>(packet: &Packet, matched: &mut Matched) -> Option<()> {
    let words = bitmaps::and::<COUNT>(packet)?;
    for (word, bits) in matched.iter_mut().zip(words) {
        *word = bits;
    }
    Some(())
}

#[inline(always)]
fn store_all_words(packet: &Packet, matched: &mut Matched) -> Option<()> {
    let mut storage = MaybeUninit::uninit();
    let rows = Rows::empty(&mut storage);
    rows.fill(packet)?;
    let mut word = 0;
    while word < words() && word < WORDS as u32 {
        // SAFETY: the index is within the array.
        unsafe { *matched.as_mut_ptr().add(word as usize) = rows.and(word, mask(word)) };
        word += 1;
    }
    Some(())
}

impl Candidates {
    /// Finds the packet's leaf in each tree of its family.
    #[inline(always)]
    fn descend(&mut self, packet: &mut Packet) {
        let mut tree = 0;
        while tree < TREES {
            let root = root(packet.family - kind::FAMILY_V4, tree);
            if root == leaf::EMPTY {
                return;
            }
            // SAFETY: the index is within the array.
            unsafe { *self.leaves.as_mut_ptr().add(tree) = descend(packet, root) };
            tree += 1;
        }
    }

    /// Returns the first matching entry at or after `from`, in the encoding of [`first`].
    #[inline(always)]
    pub fn first(&mut self, packet: *mut Packet, from: u32) -> u64 {
        let mut best = self.first_wide(from);
        let mut tree = 0;
        while tree < TREES {
            // SAFETY: the index is within the array.
            let leaf = unsafe { *self.leaves.as_ptr().add(tree) };
            if leaf != leaf::EMPTY {
                // SAFETY: the caller passes a valid packet.
                best = match unsafe { (*packet).family } {
                    kind::FAMILY_V4 => first_v4(packet, &mut self.matched, leaf, from, best),
                    _ => first_v6(packet, &mut self.matched, leaf, from, best),
                };
            }
            tree += 1;
        }
        best
    }

    /// Returns the first matching entry at or after `from` that is in no tree (a wide entry), or [`first::NONE`].
    #[inline(always)]
    fn first_wide(&self, from: u32) -> u64 {
        let rank = match from {
            0 => 0,
            from => *RANKS.get(from),
        };
        let mut word = 0;
        while word < wide_words() && word < WORDS as u32 {
            // SAFETY: the index is within the array.
            let bits = unsafe { *self.matched.as_ptr().add(word as usize) } & from_rank(rank, word);
            if bits != 0 {
                return BITS.get(word * 64 + lowest(bits)).entry as u64;
            }
            word += 1;
        }
        first::NONE
    }
}

/// Returns a mask of the bits of `word` whose position in the row is at least `rank`.
#[inline(always)]
fn from_rank(rank: u32, word: u32) -> u64 {
    let first = word * 64;
    if rank <= first {
        u64::MAX
    } else if rank >= first + 64 {
        0
    } else {
        u64::MAX << (rank - first)
    }
}
