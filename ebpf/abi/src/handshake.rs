//! An entry of the map `HANDSHAKES`: the record of a connection that opens or closes in a draining ring slot.
//!
//! The entry of a SYN is the connection's key. Bits 32 to 47 of the key select the entry, so the entry of a closing connection reuses
//! them for the client's last sequence number. That tells the connection from the next one with the same ports.

use crate::MAX_HANDSHAKES;

/// This bit is clear in every key.
pub const CLOSING: u64 = 1;
const INDEX: u64 = (MAX_HANDSHAKES as u64 - 1) << 32;
/// A client may repeat data from this many blocks of 64 KiB before its FIN. That is four times Linux's largest default send buffer.
const REPEATED_BLOCKS: u16 = 256;

#[inline(always)]
pub const fn index(key: u64) -> u32 {
    ((key & INDEX) >> 32) as u32
}

/// Returns the key of the connection whose entry is at `index`.
#[inline(always)]
pub const fn key(entry: u64, index: u32) -> u64 {
    entry & !(INDEX | CLOSING) | (index as u64) << 32
}

/// Whether the entry at the key's index is about that key.
#[inline(always)]
pub const fn is_of(entry: u64, key: u64) -> bool {
    (entry ^ key) & !(INDEX | CLOSING) == 0
}

/// Returns the entry of a connection whose client sends no sequence number after `end`.
#[inline(always)]
pub const fn closing(key: u64, end: u32) -> u64 {
    (key | CLOSING) ^ ((end >> 16) as u64) << 32
}

/// Whether a segment may belong to the closing connection. An entry of release 0.4.0 has no sequence number, and admits any segment.
#[inline(always)]
pub const fn admits(entry: u64, key: u64, sequence: u32) -> bool {
    let last = ((entry ^ key) >> 32) as u16;
    last == 0 || last.wrapping_sub((sequence >> 16) as u16) <= REPEATED_BLOCKS
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: u64 = 0x1234_5678_9abc_def0;

    #[test]
    fn a_closing_entry_still_gives_its_key() {
        let entry = closing(KEY, 0xfedc_ba98);
        assert_eq!(key(entry, index(KEY)), KEY);
        assert!(is_of(entry, KEY) && !is_of(entry, KEY + 2));
    }

    #[test]
    fn a_closing_entry_of_release_0_4_0_admits_any_segment() {
        assert!(is_of(KEY | 1, KEY));
        assert!([0, 1 << 20, 1 << 31].into_iter().all(|sequence| admits(KEY | 1, KEY, sequence)));
    }
}
