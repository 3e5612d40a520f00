//! The attempt log, which remembers far more senders than the retry table, with less precision.
//!
//! A hash of the sender selects a bucket. Each new entry pushes the bucket's oldest one out, so an entry lasts until the log has taken
//! about as many others as it holds. That is much less variable than the life of a slot that any collision overwrites.

use crate::retry::Retry;

/// The number of buckets. They take 56 MiB.
pub const LOG_BUCKETS: u32 = 14 << 16;
/// The buckets for TCP segments follow the others. TCP retransmits those soon, so 1 MiB suffices, which stays in the CPU's cache.
pub const SEGMENT_BUCKETS: u32 = 1 << 14;
pub const LOG_WAYS: usize = 16;

/// The newest entry is the first. The entries fill one cache line.
pub type LogBucket = [u32; LOG_WAYS];

/// A [`Retry`] in 32 bits: 14 for the sender, 8 for the flow, 8 for the time and 2 for the phase. The time wraps after 17 s.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEntry(pub u32);

impl LogEntry {
    pub const SENDER: u32 = 0xfffc_0000;
    pub const FLOW: u32 = 0x0003_fc00;
    const TIME_AND_PHASE: u32 = 0x3ff;
    const FLOW_SHIFT: u32 = 10;
    const TIME_SHIFT: u32 = 2;
    /// The bits of the time, after the shift.
    const TIME_MASK: u32 = 0xff;
    const PHASE: u32 = 3;

    #[inline(always)]
    pub const fn of(retry: Retry) -> LogEntry {
        // This scales the flow from 16 bits to 8. The flow 0 stays 0, and hardly any other flow becomes 0.
        let flow = (((retry.tag() & Retry::FLOW) + 256) * 255) >> 16;
        LogEntry(
            retry.tag() & LogEntry::SENDER
                | flow << LogEntry::FLOW_SHIFT
                | retry.0 as u32 & LogEntry::TIME_AND_PHASE,
        )
    }

    /// Expands an entry that has the sender of `tag`.
    #[inline(always)]
    pub const fn to_retry(self, tag: u32, now: u32) -> Retry {
        let is_other_flow = (self.0 ^ LogEntry::of(Retry::first(tag, 0)).0) & LogEntry::FLOW != 0;
        // Multiplying by 257 repeats the byte. That restores the flows 0 and 0xffff, which count denials.
        let tag_of_other_flow =
            tag & !Retry::FLOW | (((self.0 & LogEntry::FLOW) >> LogEntry::FLOW_SHIFT) * 257);
        let stored_tag = if is_other_flow { tag_of_other_flow } else { tag };

        let age = now.wrapping_sub(self.0 >> LogEntry::TIME_SHIFT) & LogEntry::TIME_MASK;
        let phase = self.0 & LogEntry::PHASE;
        Retry::new(stored_tag, now.wrapping_sub(age), phase)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_entry_gives_the_same_steps_as_the_retry_that_it_stores() {
        let tag = 0x1234_5678;
        for (stored, start) in
            [(tag, 1_000), (tag + 0x400, 250), (tag & !Retry::FLOW, u32::MAX - 3), (tag | Retry::FLOW, 7)]
        {
            for (phase, age) in (0..4).flat_map(|phase| (0..255).map(move |age| (phase, age))) {
                let (retry, now) = (Retry::new(stored, start, phase), start.wrapping_add(age));
                let expanded = LogEntry::of(retry).to_retry(tag, now);
                assert_eq!(expanded.step(tag, now, 2), retry.step(tag, now, 2), "{retry:x?} after {age}");
                assert_eq!(expanded.denials(), retry.denials());
                assert_eq!(expanded.rank(tag, now), retry.rank(tag, now), "{retry:x?} after {age}");
            }
        }
    }
}
