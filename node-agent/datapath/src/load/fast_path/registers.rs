//! Assigns the fast path's registers and stack words, and names the fields of `struct xdp_md`.

/// The context, throughout.
pub const CONTEXT: u8 = 6;
/// The start of the frame plus the length of its VLAN tag, so that the IP header is always at the same offset.
pub const FRAME: u8 = 7;
/// The end of the frame, and its length once the headers are checked.
pub const LENGTH: u8 = 8;
/// The length of the VLAN tag until the headers are checked. After that, any code may use it.
pub const SPARE: u8 = 9;

pub const DATA: i16 = 0;
pub const DATA_END: i16 = 4;
pub const INGRESS: i16 = 12;

/// Sets whose result [`Stack::sets`] can hold.
pub const CACHED_SETS: usize = 4;

/// Offsets from the frame pointer.
///
/// Small values lie at offsets that are no multiple of eight. The verifier does not track what is stored there, so it walks the
/// code behind a store once, and not once for each value.
pub struct Stack {
    /// Three words for registers that a snippet overwrites.
    pub saved: [i16; 3],
    /// The cached result of the `dns` or `p0f` program.
    pub unmatched: i16,
    /// The address of the node's packet count.
    pub statistic: i16,
    /// Four bytes for the key of a map lookup.
    pub key: i16,
    /// Four bytes for the index of the deciding rule's counter.
    pub counter: i16,
    /// Two bytes for the entry that passed the packet.
    pub entry: i16,
    /// Two bytes for the Challenge entry that has chosen the packet, or `handover::END`.
    pub chosen: i16,
    /// Two bytes for the counter slot of that entry, or of an armed rule that replies.
    pub chosen_slot: i16,
    /// One byte for the length of the VLAN tag.
    pub tag: i16,
    /// One byte for each cached set test.
    pub sets: i16,
}

impl Stack {
    /// Returns the layout below the `used` bytes of the snippets.
    pub fn below(used: u32) -> Stack {
        let word = |number: i16| -(used.next_multiple_of(8) as i16) - 8 * number;
        Stack {
            saved: [1, 2, 3].map(word),
            unmatched: word(4),
            statistic: word(5),
            key: word(6) + 4,
            counter: word(7) + 4,
            entry: word(8) + 2,
            chosen: word(7) + 2,
            chosen_slot: word(6) + 2,
            tag: word(8) + 1,
            sets: word(8) + 4,
        }
    }
}
