//! Boxes of intervals, one for each word of a packet.

use sluice_abi::{family, word};

/// The values from `first` to `last`, both included.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Span<T> {
    pub first: T,
    pub last: T,
}

/// The value of an absent port, which is above all real ports.
const ABSENT_PORT: u64 = u32::MAX as u64;
/// The port space outside all slices of a node. A region that restricts the port matches here only if it
/// accepts later fragments.
pub const OUTSIDE: Span<u64> = Span { first: ABSENT_PORT, last: ABSENT_PORT };
/// Stands for the part of `OUTSIDE` that such a region matches.
const ONLY_LATER: Span<u64> = Span { first: 0, last: 0 };
/// The number of an unknown protocol.
const UNKNOWN_PROTOCOL: u64 = 256;
/// The prefix of an IPv4-mapped address in its low half. The high half is zero.
pub const MAPPED: u64 = 0xffff_0000_0000;

pub const ANY_PROTOCOL: Span<u64> = Span { first: 0, last: UNKNOWN_PROTOCOL };
pub const ANY_PORT: Span<u64> = Span { first: 0, last: ABSENT_PORT };
const ANY_HALF: Span<u64> = Span { first: 0, last: u64::MAX };

pub type Words = [Span<u64>; word::COUNT];

/// The packets that one record of an entry matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Region {
    pub entry: u16,
    /// Bit of its column.
    pub column: u16,
    pub words: Words,
    /// Later fragments, which have no ports, satisfy the port ranges.
    pub accepts_later_fragments: bool,
    /// A match ends the evaluation of the filter.
    pub is_terminal: bool,
}

impl Region {
    /// Whether the region accepts every value that the word has in `space`.
    pub fn covers(&self, word: usize, space: &Words) -> bool {
        self.words[word].first <= space[word].first && self.words[word].last >= space[word].last
    }

    /// Whether the region can match a packet outside all slices of the word. Only a later fragment can, because it has no ports.
    pub fn can_match_outside_slices(&self, word: usize) -> bool {
        self.accepts_later_fragments && matches!(word, word::SOURCE_PORT | word::DESTINATION_PORT)
    }

    /// Returns the intersection with `space`, which the region must overlap. Regions with equal results match
    /// the same packets there.
    pub fn part(&self, space: &Words) -> (Words, bool) {
        let mut part = *space;
        for (word, part) in part.iter_mut().enumerate().filter(|(word, _)| !self.covers(*word, space)) {
            let accepted = self.words[word];
            *part = match *part {
                OUTSIDE => ONLY_LATER,
                whole => Span { first: accepted.first.max(whole.first), last: accepted.last.min(whole.last) },
            };
        }
        (part, self.accepts_later_fragments)
    }

    /// Whether the region covers `space` in every word.
    pub fn fills(&self, space: &Words) -> bool {
        (0..word::COUNT).all(|word| self.covers(word, space))
    }
}

/// Returns the space of all packets of a family.
pub fn everything(family_index: usize) -> Words {
    let (high, low) = match family_index {
        family::V4 => {
            (Span { first: 0, last: 0 }, Span { first: MAPPED, last: MAPPED | u64::from(u32::MAX) })
        }
        _ => (ANY_HALF, ANY_HALF),
    };
    [high, low, high, low, ANY_PROTOCOL, ANY_PORT, ANY_PORT]
}
