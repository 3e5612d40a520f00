//! Remembers how much of a service's capacity each source and network has got. `ebpf/abi/src/limiter.rs` describes the table.
//!
//! The words have no lock. Two CPUs that race for a word count one packet less.

use sluice_abi::Feature;
use sluice_abi::limiter::{HEAVIEST_SOURCES, NETWORKS, ROW_WORDS, SOURCES, Usage};

use crate::barrier::opaque;
use crate::clock::coarse_ns;
use crate::constants::enabled;
use crate::maps::USAGE;

/// Returns the level of a source's effective [`Usage`]. The arguments are hashes that include the service.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn usage_level(network: u64, source: u64) -> u64 {
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Standby) {
        return 0;
    }

    let now = coarse_ns();
    let of_network = Usage { level: sketched_level(NETWORKS, network, now) };
    let of_source = Usage { level: sketched_level(SOURCES, source, now) };
    let heaviest = Usage::read(read(first_index(HEAVIEST_SOURCES, network)), now);
    of_network.for_source(of_source, heaviest).level
}

/// Charges an admitted packet to its source and its network. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn charge_usage(network: u64, source: u64, cost: u32) -> u32 {
    if !enabled(Feature::Standby) {
        return 0;
    }
    let now = coarse_ns();
    opaque(charge_sketch(NETWORKS, network, cost, now));
    let of_source = Usage { level: charge_sketch(SOURCES, source, cost, now) };
    let index = first_index(HEAVIEST_SOURCES, network);
    write(index, Usage::read(read(index), now).after_admitting(of_source).to_word(now));
    1
}

/// Returns a key's usage level.
///
/// Other keys can only raise a word, so the lower of a key's two words is the better estimate.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn sketched_level(part: u32, hash: u64, now: u64) -> u64 {
    if !enabled(Feature::Standby) {
        return 0;
    }
    let lower = read(first_index(part, hash)).min(read(second_index(part, hash)));
    Usage::read(lower, now).level
}

/// Adds a packet to both of a key's words, and returns the level before that.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn charge_sketch(part: u32, hash: u64, cost: u32, now: u64) -> u64 {
    if !enabled(Feature::Standby) {
        return 0;
    }
    let before = Usage { level: sketched_level(part, hash, now) };
    let word = before.plus(cost).to_word(now);
    for index in [first_index(part, hash), second_index(part, hash)] {
        if read(index) < word {
            write(index, word);
        }
    }
    before.level
}

#[inline(always)]
fn first_index(part: u32, hash: u64) -> u32 {
    part + (hash >> 32) as u32 % ROW_WORDS
}

#[inline(always)]
fn second_index(part: u32, hash: u64) -> u32 {
    part + ROW_WORDS + (hash >> 48) as u32 % ROW_WORDS
}

#[inline(always)]
pub(super) fn read(index: u32) -> u64 {
    // SAFETY: an aligned word of the map, which other CPUs may overwrite.
    USAGE.get_ptr(index).map_or(0, |word| unsafe { word.read_volatile() })
}

#[inline(always)]
pub(super) fn write(index: u32, value: u64) {
    if let Some(word) = USAGE.get_ptr_mut(index) {
        // SAFETY: an aligned word of the map.
        unsafe { word.write_volatile(value) };
    }
}
