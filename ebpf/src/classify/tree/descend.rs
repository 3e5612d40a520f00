//! Descends a decision tree from its root to a leaf.

use sluice_abi::{Feature, MAX_DEPTH, leaf, word};

use crate::constants::enabled;
use crate::maps::{CHILDREN, NODES};
use crate::packet::Packet;

/// A power of two, so that a mask keeps an index in bounds.
const WORDS: usize = 8;
const _: () = assert!(word::COUNT <= WORDS);

/// Returns the packet's leaf.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn descend(packet: *mut Packet, root: u32) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return leaf::EMPTY };
    if !enabled(Feature::Large) {
        return leaf::EMPTY;
    }
    let words: [u64; WORDS] = [
        packet.source[0],
        packet.source[1],
        packet.destination[0],
        packet.destination[1],
        packet.protocol as u64,
        packet.source_port as u64,
        packet.destination_port as u64,
        0,
    ];

    let mut child = root;
    let mut depth = 0;
    while depth < MAX_DEPTH {
        if leaf::is(child) {
            return child;
        }
        let node = NODES.get(child);
        // SAFETY: the index is within the array.
        let value = unsafe { *words.as_ptr().add(node.word as usize & (WORDS - 1)) };
        let slice = value.wrapping_sub(node.low) >> (node.shift & 63);
        let last = node.last as u64;
        let slice = if slice < last { slice } else { last };
        child = *CHILDREN.get(node.children + slice as u32);
        depth += 1;
    }
    if leaf::is(child) { child } else { leaf::EMPTY }
}
