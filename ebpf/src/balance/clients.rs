//! Remembers the clients with affinity that this node has served, so that a new backend takes none of them away.

use sluice_abi::strays::TIME_SHIFT;
use sluice_abi::{Feature, clients, role};

use super::hash::hash_flow;
use crate::clock::coarse_ns;
use crate::constants::enabled;
use crate::maps::CLIENTS;
use crate::packet::Packet;

const LOOK_UP: u32 = 0;
const RENEW: u32 = 1;

/// Whether this node has served the packet's client at its VIP.
#[inline(always)]
pub fn knows_client(packet: &Packet) -> bool {
    use_client_entry(packet, LOOK_UP) != 0
}

/// Records the packet's client.
#[inline(always)]
pub fn note_client(packet: &Packet) {
    use_client_entry(packet, RENEW);
}

/// Returns 1 if the client has an entry. One function for both operations keeps the program small.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn use_client_entry(packet: *const Packet, operation: u32) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Balancer) {
        return 0;
    }

    let hash = hash_flow(packet, role::AFFINITY);
    let now = (coarse_ns() >> TIME_SHIFT) as u32;
    let Some(group) = CLIENTS.get_ptr_mut(clients::position(hash)) else { return 0 };
    // SAFETY: aligned words. A race with another CPU loses one entry, which the client's next flow writes again.
    let entry = clients::entry(unsafe { &mut *group }, hash);
    if operation == RENEW && packet.test_run == 0 {
        clients::renew(entry, hash, now);
    }
    clients::has(*entry, hash, now) as u32
}
