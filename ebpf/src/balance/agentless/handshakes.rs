//! Accesses the records of opening and closing connections. `ebpf/abi/src/handshake.rs` describes them.

use sluice_abi::Feature;
use sluice_abi::handshake::{self, Group, TICK_SHIFT, WAYS};

use crate::barrier::{opaque, range_without_unrolling};
use crate::clock::coarse_ns;
use crate::constants::enabled;
use crate::maps::HANDSHAKES;

#[inline(always)]
pub fn now() -> u16 {
    (coarse_ns() >> TICK_SHIFT) as u16
}

#[inline(always)]
pub fn entry(key: u64) -> Option<&'static mut u64> {
    let group = group(key)?;
    handshake::find(entries(group), key).map(|position| entry_at(group, position))
}

/// Writes the key's entry. Returns false if its group has no room.
#[inline(always)]
pub fn store(key: u64, entry: u64) -> bool {
    store_handshake(key, entry) != 0
}

/// Returns 1 if the group had room for the entry.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn store_handshake(key: u64, entry: u64) -> u32 {
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Balancer) {
        return 0;
    }

    let Some(group) = group(key) else { return 0 };

    let now = now();
    let position = handshake::find(entries(group), key).or_else(|| handshake::vacancy(entries(group), now));
    let Some(position) = position else { return 0 };
    *entry_at(group, position) = handshake::stamped(entry, now);
    1
}

#[inline(always)]
fn entries(group: &Group) -> impl Iterator<Item = u64> {
    range_without_unrolling(WAYS as u32).map(|position| group[position as usize % WAYS])
}

/// The barrier keeps the remainder, which shows the verifier that the position is within the group.
#[inline(always)]
fn entry_at(group: &mut Group, position: usize) -> &mut u64 {
    &mut group[opaque(position as u64) as usize % WAYS]
}

#[inline(always)]
fn group(key: u64) -> Option<&'static mut Group> {
    // SAFETY: aligned words of which any value is valid. Another CPU can at worst overwrite one entry.
    HANDSHAKES.get_ptr_mut(handshake::index(key)).map(|group| unsafe { &mut *group })
}
