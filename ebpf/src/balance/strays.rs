//! Notes that this node has flows in ring slots which it does not own. `ebpf/abi/src/strays.rs` describes the deadlines.

use sluice_abi::Feature;
use sluice_abi::strays::{self, GROUPS, TIME_SHIFT};

use crate::barrier::{computed, opaque, range_without_unrolling};
use crate::clock::coarse_ns;
use crate::constants::enabled;
use crate::maps::STRAYS;
use crate::packet::{Packet, protocol};

/// Renews the deadline of the packet's group. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn note_stray(packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Balancer) || packet.test_run != 0 {
        return 0;
    }

    let is_udp = packet.protocol == protocol::UDP;
    let Some(stored) = deadline_of(strays::group(packet.destination, is_udp) as u64) else { return 0 };
    let deadline = strays::deadline(now(), is_udp);
    // SAFETY: an aligned word, which other CPUs may overwrite. One write per second keeps its cache line shared.
    unsafe {
        if stored.read_volatile() != deadline {
            stored.write_volatile(deadline);
        }
    }
    1
}

/// Returns a bit for each group that has strays.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn stray_groups() -> u64 {
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Balancer) {
        return 0;
    }

    let now = now();
    let mut groups = 0;
    for group in range_without_unrolling(GROUPS as u32) {
        let Some(stored) = deadline_of(group as u64) else { return 0 };
        // SAFETY: an aligned word, which other CPUs may overwrite.
        let deadline = unsafe { stored.read_volatile() };
        groups |= computed(strays::is_running(deadline, now)) << group;
    }
    groups
}

#[inline(always)]
fn deadline_of(group: u64) -> Option<*mut u32> {
    let deadlines = STRAYS.get_ptr_mut(0)?.cast::<u32>();
    Some(deadlines.wrapping_add(opaque(group) as usize % GROUPS))
}

#[inline(always)]
fn now() -> u32 {
    (coarse_ns() >> TIME_SHIFT) as u32
}
