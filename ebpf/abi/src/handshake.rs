//! A group of the map `HANDSHAKES`, which records the opening and closing connections of backends without an agent.
//!
//! An entry is a connection's key with the time of its last use. Bits 32 to 47 of the key select the group, so the entry of a closing
//! connection reuses them for the client's last sequence number. That tells the connection from the next one with the same ports.

/// One cache line. An empty entry is 0.
pub type Group = [u64; WAYS];

pub const WAYS: usize = 8;
pub const GROUPS: u32 = 1 << 16;
/// This bit is clear in every key.
pub const CLOSING: u64 = 1;
const TIME: u64 = 0xffff << 1;
const INDEX: u64 = (GROUPS as u64 - 1) << 32;
/// A client may repeat data from this many blocks of 64 KiB before its FIN. That is four times Linux's largest default send buffer.
const REPEATED_BLOCKS: u16 = 256;

/// Times are in ticks of 2^27 ns, or 134 ms.
pub const TICK_SHIFT: u32 = 27;
/// No other connection displaces an entry for 1.07 s, which exceeds a client's round trip.
const PROTECTED_TICKS: u16 = 8;
/// A SYN counts for 4.3 s, because TCP repeats a SYN-ACK after 1 and 3 s. By then another backend may have answered the client.
const SYN_TICKS: u16 = 32;

/// Returns the number of the key's group.
#[inline(always)]
pub const fn index(key: u64) -> u32 {
    ((key & INDEX) >> 32) as u32
}

/// Returns the position of the key's entry among those of its group.
#[inline(always)]
pub fn find(group: impl IntoIterator<Item = u64>, key: u64) -> Option<usize> {
    group.into_iter().position(|entry| (entry ^ key) & !(INDEX | TIME | CLOSING) == 0)
}

/// Returns the position for a new entry: an empty one, or else the oldest. Returns `None` if all entries are protected.
#[inline(always)]
pub fn vacancy(group: impl IntoIterator<Item = u64>, now: u16) -> Option<usize> {
    let mut oldest_age = PROTECTED_TICKS;
    let mut oldest_position = WAYS;
    for (position, entry) in group.into_iter().enumerate() {
        if entry == 0 {
            return Some(position);
        }
        if age(entry, now) > oldest_age {
            oldest_age = age(entry, now);
            oldest_position = position;
        }
    }
    (oldest_position < WAYS).then_some(oldest_position)
}

/// Returns the entry with this time of use. The entry of a SYN is the key itself.
#[inline(always)]
pub const fn stamped(entry: u64, now: u16) -> u64 {
    entry & !TIME | (now as u64) << 1
}

/// Returns the entry of a connection whose client sends no sequence number after `end`.
#[inline(always)]
pub const fn closing(key: u64, end: u32) -> u64 {
    // The high 16 bits of `end` go into the bits of the index. `admits` recovers them by another XOR with the key.
    (key | CLOSING) ^ ((end >> 16) as u64) << 32
}

/// Whether the entry is that of a SYN that still counts.
#[inline(always)]
pub const fn is_opening(entry: u64, now: u16) -> bool {
    entry & CLOSING == 0 && age(entry, now) <= SYN_TICKS
}

/// Whether a segment may belong to the closing connection.
#[inline(always)]
pub const fn admits(entry: u64, key: u64, sequence: u32) -> bool {
    let last_block = ((entry ^ key) >> 32) as u16;
    last_block.wrapping_sub((sequence >> 16) as u16) <= REPEATED_BLOCKS
}

/// Returns the ticks since the last use of the entry.
#[inline(always)]
const fn age(entry: u64, now: u16) -> u16 {
    now.wrapping_sub((entry >> 1) as u16)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: u64 = 0x1234_5678_9abc_def0;

    #[test]
    fn an_entry_is_found_in_any_state() {
        for entry in [stamped(KEY, 7), stamped(closing(KEY, 0xfedc_ba98), u16::MAX)] {
            let group = [0, 0, entry, 0, 0, 0, 0, 0];
            assert_eq!([KEY, KEY + (1 << 17)].map(|key| find(group, key)), [Some(2), None]);
        }
    }

    #[test]
    fn only_the_oldest_unprotected_entry_is_displaced() {
        let mut group = [3, 2, u16::MAX, 4, 5, 1, 6, 7].map(|time| stamped(KEY, time));
        assert_eq!([7, 8, 100].map(|now| vacancy(group, now)), [None, Some(2), Some(2)]);
        group[5] = 0;
        assert_eq!([7, 100].map(|now| vacancy(group, now)), [Some(5); 2]);
    }

    #[test]
    fn a_closing_entry_admits_only_the_sequence_numbers_before_its_end() {
        for end in [5_000, 0x4321_0000] {
            let entry = stamped(closing(KEY, end), 9);
            assert!(admits(entry, KEY, end));
            assert!(admits(entry, KEY, end.wrapping_sub(1 << 20)));
            assert!(!admits(entry, KEY, end + (1 << 20)));
        }
    }
}
