//! The action Reject. Its entries have the action Drop, and the program answers a packet after such an entry has dropped it.

use crate::{Entry, EntryAction};

/// The [`Entry::setting`] of a Drop entry that answers. The loader sets it.
pub const SETTING: u16 = 1;

/// A node sends at most this many rejections per second. A larger flood is dropped at the speed of a Drop rule.
pub const PER_SECOND: u64 = 10_000;

/// Values of [`Trace::rejection`](crate::Trace::rejection).
pub const NO_ANSWER: u32 = 0;
pub const RESET: u32 = 1;
pub const PORT_UNREACHABLE: u32 = 2;

impl Entry {
    /// Whether the loader has marked the entry as one that answers.
    #[inline(always)]
    pub const fn rejects(&self) -> bool {
        self.action == EntryAction::Drop as u8 && self.setting == SETTING
    }
}
