//! TCP options as p0f reads them.

use std::ops::RangeInclusive;

use sluice_policy::pattern::P0fLayout;

pub const END_OF_LIST: u8 = 0;
pub const NO_OPERATION: u8 = 1;
pub const MSS: u8 = 2;
pub const WINDOW_SCALE: u8 = 3;
const SACK_PERMITTED: u8 = 4;
const SACK: u8 = 5;
pub const TIMESTAMPS: u8 = 8;

/// The bytes of each header without options.
pub const IPV4_HEADER: u8 = 20;
pub const IPV6_HEADER: u8 = 40;
pub const TCP_HEADER: u8 = 20;
/// The maximum number of bytes of options in a TCP or IPv4 header.
pub const MAX_BYTES: u8 = 40;
/// A larger window scale is the quirk `exws`.
pub const MAX_SCALE: u8 = 14;

/// The bytes that an option takes, including its kind.
pub enum Size {
    /// p0f assumes this size. A length byte that disagrees is the quirk `bad`, and reading goes on.
    Fixed(u8),
    /// p0f uses the length byte. A length outside the range is the quirk `bad`, and reading stops.
    Declared(RangeInclusive<u8>),
}

pub fn size(kind: u8) -> Size {
    match kind {
        NO_OPERATION => Size::Fixed(1),
        MSS => Size::Fixed(4),
        WINDOW_SCALE => Size::Fixed(3),
        SACK_PERMITTED => Size::Fixed(2),
        TIMESTAMPS => Size::Fixed(10),
        SACK => Size::Declared(10..=34),
        _ => Size::Declared(2..=MAX_BYTES),
    }
}

/// Returns the bytes that well-formed options with this layout take, unless an option has a variable size.
pub fn fixed_length(layout: &P0fLayout) -> Option<usize> {
    let sizes = layout.kinds.iter().map(|kind| match size(*kind) {
        Size::Fixed(bytes) => Some(usize::from(bytes)),
        Size::Declared(_) => None,
    });
    Some(sizes.sum::<Option<usize>>()? + layout.padding.map_or(0, |padding| 1 + usize::from(padding)))
}

pub fn has_value(kind: u8) -> bool {
    [MSS, WINDOW_SCALE, TIMESTAMPS].contains(&kind)
}
