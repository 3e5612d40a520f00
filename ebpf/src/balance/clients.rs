//! Remembers the clients with affinity that this node has served, so that a new backend takes none of them away.

use sluice_abi::strays::TIME_SHIFT;
use sluice_abi::{Feature, clients};

use super::hash::Flow;
use crate::clock::coarse_ns;
use crate::constants::enabled;
use crate::maps::CLIENTS;
use crate::packet::Packet;

/// Returns 1 if this node has served the packet's client at its VIP.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn knows_client(packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Balancer) {
        return 0;
    }

    let hash = Flow::of(packet).hash(0);
    CLIENTS.get(clients::position(hash)).is_some_and(|group| clients::has(group, hash, now())) as u32
}

/// Records the packet's client. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn note_client(packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Balancer) || packet.test_run != 0 {
        return 0;
    }

    let hash = Flow::of(packet).hash(0);
    let Some(group) = CLIENTS.get_ptr_mut(clients::position(hash)) else { return 0 };
    // SAFETY: aligned words. A race with another CPU loses one entry, which the client's next flow writes again.
    clients::renew(unsafe { &mut *group }, hash, now());
    1
}

#[inline(always)]
fn now() -> u32 {
    (coarse_ns() >> TIME_SHIFT) as u32
}
