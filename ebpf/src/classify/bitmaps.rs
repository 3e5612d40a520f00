//! Looks up the row of each dimension that the plan uses.

use core::mem::MaybeUninit;

use sluice_abi::{ABSENT, Row, dimension::*, features, kind};

use super::search::{search_v4, search32, search128};
use crate::constants::{dimension as constants, mask, used, uses_any};
use crate::maps::{
    DESTINATION_TRIE, DIRECT, DPORT, DST4, DST6, ICMP as ICMP_BOUNDS, ROWS, SOURCE_TRIE, SPORT, SRC4, SRC6,
};
use crate::packet::{Packet, SPECIAL};
use crate::scratch;

/// In a field with [`SPECIAL`], this bit holds the offset of the special row: `ABSENT` or `LATER`.
const SPECIAL_OFFSET: u32 = 1;

/// Calls `add` with the slot in [`Rows`] and the row of each dimension that the plan uses. Returns `None` if a map is missing.
#[inline(always)]
pub fn for_each_row(packet: &Packet, mut add: impl FnMut(usize, *const Row)) -> Option<()> {
    let mut add_row = |dimension, index| add(slot(dimension), ROWS.get(index));
    if used::<KIND>() {
        // This is `kind::of`, for a number instead of a `bool`.
        let kind = (packet.family * 5 + packet.fragment) * 2 + packet.malformed;
        add_row(KIND, *DIRECT.get(DIRECT_KIND + kind));
    }
    if used::<PROTOCOL>() {
        add_row(PROTOCOL, *DIRECT.get(DIRECT_PROTOCOL + packet.protocol));
    }
    if used::<SOURCE_V4>() {
        let row = match packet.family {
            kind::FAMILY_V4 => search_v4::<SOURCE_V4, _, _>(&SRC4, &SOURCE_TRIE, packet.source[1] as u32),
            kind::FAMILY_V6 => search128::<SOURCE_V6, _>(&SRC6, packet.source),
            _ => special::<SOURCE_V4>(packet, ABSENT),
        };
        add_row(SOURCE_V4, row);
    }
    if used::<DESTINATION_V4>() {
        let address = packet.destination[1] as u32;
        let row = match packet.family {
            kind::FAMILY_V4 => search_v4::<DESTINATION_V4, _, _>(&DST4, &DESTINATION_TRIE, address),
            kind::FAMILY_V6 => search128::<DESTINATION_V6, _>(&DST6, packet.destination),
            _ => special::<DESTINATION_V4>(packet, ABSENT),
        };
        add_row(DESTINATION_V4, row);
    }
    if used::<SOURCE_PORT>() {
        let row = match packet.source_port {
            field if field & SPECIAL != 0 => special::<SOURCE_PORT>(packet, field & SPECIAL_OFFSET),
            port => *SPORT.get(port),
        };
        add_row(SOURCE_PORT, row);
    }
    if used::<DESTINATION_PORT>() {
        let row = match packet.destination_port {
            field if field & SPECIAL != 0 => special::<DESTINATION_PORT>(packet, field & SPECIAL_OFFSET),
            port => *DPORT.get(port),
        };
        add_row(DESTINATION_PORT, row);
    }
    if used::<TCP_FLAGS>() {
        let row = match packet.tcp_flags {
            field if field & SPECIAL != 0 => special::<TCP_FLAGS>(packet, field & SPECIAL_OFFSET),
            flags => *DIRECT.get(DIRECT_TCP_FLAGS + flags),
        };
        add_row(TCP_FLAGS, row);
    }
    if used::<ICMP>() {
        let row = match packet.icmp {
            field if field & SPECIAL != 0 => special::<ICMP>(packet, field & SPECIAL_OFFSET),
            icmp => search32::<ICMP, _>(&ICMP_BOUNDS, icmp),
        };
        add_row(ICMP, row);
    }
    if uses_any(features::DETAILS) {
        add(DETAILS_SLOT, scratch::details()?.cast_const());
    }
    Some(())
}

/// Returns the AND of the first `WORDS` words of all rows, computed in registers.
#[inline(always)]
pub fn and<const WORDS: usize>(packet: &Packet) -> Option<[u64; WORDS]> {
    let mut bits = core::array::from_fn(|word| mask(word as u32));
    for_each_row(packet, |_, row| {
        for (word, bits) in bits.iter_mut().enumerate() {
            // SAFETY: the word is within the row.
            *bits &= unsafe { *row.cast::<u64>().add(word) };
        }
    })?;
    Some(bits)
}

/// The extended fields share one row, which takes the last slot.
const DETAILS_SLOT: usize = slot(FIRST_DETAIL);

/// Returns the place of a dimension in [`Rows`]. An address has one family, so the IPv6 dimensions use the slots of the IPv4 ones.
const fn slot(dimension: usize) -> usize {
    if dimension > DESTINATION_V6 { dimension - 2 } else { dimension }
}

/// One packet's rows. Only the slots of the dimensions that the plan uses are set.
#[repr(C)]
pub struct Rows([MaybeUninit<*const Row>; DETAILS_SLOT + 1]);

impl Rows {
    #[inline(always)]
    pub fn empty(storage: &mut MaybeUninit<Rows>) -> &mut Rows {
        // SAFETY: every slot may be uninitialised.
        unsafe { storage.assume_init_mut() }
    }

    /// Fills the slots in place: the verifier loses what it knows of a copied pointer.
    #[inline(always)]
    pub fn fill(&mut self, packet: &Packet) -> Option<()> {
        // SAFETY: the slot is this value's own. Volatile, so that the rows stay on the stack until they are used.
        for_each_row(packet, |slot, row| unsafe { self.0[slot].as_mut_ptr().write_volatile(row) })
    }

    /// Returns the AND of `bits` and one word of every row. `word` is below `WORDS`. There is no loop: the loader removes the
    /// tests and the unused dimensions, which leaves the verifier and the CPU a few instructions per row.
    #[inline(always)]
    pub fn and(&self, word: u32, bits: u64) -> u64 {
        // SAFETY: `fill` set the slot under the same condition as below, and the word is within the row.
        let word_of_row =
            |slot: usize| unsafe { *self.0[slot].as_ptr().read_volatile().cast::<u64>().add(word as usize) };
        let mut bits = bits;
        macro_rules! and {
            ($($dimension:ident),*) => { $(if used::<$dimension>() { bits &= word_of_row(slot($dimension)) })* };
        }
        and!(KIND, PROTOCOL, SOURCE_V4, DESTINATION_V4, SOURCE_PORT, DESTINATION_PORT, TCP_FLAGS, ICMP);
        if uses_any(features::DETAILS) {
            bits &= word_of_row(DETAILS_SLOT);
        }
        bits
    }
}

/// Returns the row for a packet without a value in this dimension. `offset` is `ABSENT` or `LATER`.
/// [`Packet::opaque_zero`] hides the constant from the verifier.
#[inline(always)]
pub fn special<const DIMENSION: usize>(packet: &Packet, offset: u32) -> u32 {
    (constants::<DIMENSION>().special + offset) ^ packet.opaque_zero() as u32
}
