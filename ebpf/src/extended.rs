//! The extended match fields, which few policies use. The parser skips them, and this stage reads only those
//! in the plan, so unused fields cost nothing.
//!
//! The stage is a global function, so that the verifier does not check it once per path through the parser or
//! the classifier. Its result is the AND of the rows of its dimensions.

mod link;
mod network;
mod options;
mod payload;
mod sets;

use sluice_abi::{Row, WORDS, dimension::*, features};

use crate::constants::{used, uses_any, words};
use crate::established::matches_entry;
use crate::frame::{Context, Frame};
use crate::maps::{DIRECT, ROWS};
use crate::packet::Packet;
use crate::scratch;

/// Stores the resulting row in the scratch map.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn look_up(context: *mut Context, packet: *mut Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !uses_any(features::DETAILS) {
        return 0;
    }

    let Some(row) = Details::with_all_bits() else { return 0 };
    // If a map lookup fails, no entry matches.
    if row.fill(Frame::new(context), packet).is_none() {
        row.clear();
        return 0;
    }
    1
}

/// A per-CPU scratch row.
struct Details(*mut Row);

impl Details {
    /// Returns the row with all bits set.
    #[inline(always)]
    fn with_all_bits() -> Option<Details> {
        let details = Details(scratch::details()?);
        details.update_words(|_, _| u64::MAX);
        Some(details)
    }

    #[inline(always)]
    fn clear(&self) {
        self.update_words(|_, _| 0);
    }

    #[inline(always)]
    fn fill(&self, frame: Frame, packet: &Packet) -> Option<()> {
        link::fill(self, frame, packet);
        network::fill(self, frame, packet);
        options::fill(self, frame, packet);
        payload::fill(self, frame, packet);
        sets::fill(self, packet)?;
        if used::<ESTABLISHED>() {
            self.and(*DIRECT.get(DIRECT_ESTABLISHED + matches_entry(packet) as u32));
        }
        Some(())
    }

    #[inline(always)]
    fn and(&self, index: u32) {
        let row: *const Row = ROWS.get(index);
        // SAFETY: the word is within the row.
        self.update_words(|word, bits| bits & unsafe { *row.cast::<u64>().add(word) });
    }

    #[inline(always)]
    fn update_words(&self, change: impl Fn(usize, u64) -> u64) {
        let words = words() as usize;
        let mut word = 0;
        while word < words && word < WORDS {
            // SAFETY: the word is within the row, which is this CPU's own while the program runs.
            unsafe {
                let bits_in_row = self.0.cast::<u64>().add(word);
                // The compiler would turn a plain store of a constant into `memset`, which writes single bytes.
                bits_in_row.write_volatile(change(word, *bits_in_row));
            }
            word += 1;
        }
    }
}
