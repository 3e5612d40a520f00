//! Finds out, before the rules run, whether the load balancer stage may send a packet to another node.

use sluice_abi::{Feature, HopState, NO_BACKEND, kind, role, signal};

use super::hash::Flow;
use super::is_delivered;
use crate::constants::enabled;
use crate::image::Image;
use crate::packet::connection::FORWARDED;
use crate::packet::{Packet, SPECIAL};

/// Sets [`FORWARDED`] if it may. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn note_forwarding(packet: *mut Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if enabled(Feature::Balancer) && may_be_forwarded(packet) == Some(true) {
        packet.connection |= FORWARDED;
    }
    1
}

#[inline(always)]
pub fn may_be_forwarded(packet: &Packet) -> Option<bool> {
    let image = Image::current()?;
    let vip = image.vip(packet.destination)?;
    if is_delivered(packet) {
        // The backend returns such a packet if another one has its connection.
        return Some(packet.decapsulated == signal::ASK);
    }
    // The stage sends a later fragment or an ICMP error after its flow, and drops it if it finds none.
    if packet.fragment >= kind::LATER || packet.destination_port & SPECIAL != 0 {
        return Some(vip.roles & role::BALANCED != 0);
    }
    let service = image.service(vip, packet.protocol, packet.destination_port)?;
    if service.roles & role::BALANCED == 0 {
        return None;
    }
    let (current, previous) = image.slot(service, Flow::of(packet).ring_hash(service));
    let is_remote = || image.target(service, current).hop.state != HopState::Local as u8;
    Some(current != NO_BACKEND && (previous != 0 || is_remote()))
}
