//! Finds out, before the rules run, whether the load balancer stage sends a packet to another node.
//!
//! The defences leave such a packet alone, because this node cannot know its flow. They judge it on the node where its search ends.

use aya_ebpf::bindings::xdp_md;
use sluice_abi::{Feature, HopState, NO_BACKEND, Service, Slot, kind, role, signal, target};

use super::clients::knows_client;
use super::hash::Flow;
use super::segment::is_syn;
use super::{is_delivered, search};
use crate::constants::enabled;
use crate::image::Image;
use crate::packet::connection::{FORWARDED, LOCATED, SEARCHED};
use crate::packet::{Packet, SPECIAL};

/// Where a packet goes, as far as its ring slot shows it.
pub enum Route {
    Stays,
    Forwarded,
    /// The packet stays if this node has served its client. It may begin a new flow, so the defences then judge it.
    ByClient,
    /// The slot is unsettled, and this node takes the next step of its search.
    Searched {
        image: Image,
        service: &'static Service,
        slot: Slot,
    },
}

/// Sets [`FORWARDED`] if the packet leaves this node. A second call does nothing. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn note_forwarding(context: *mut xdp_md, packet: *mut Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Balancer) || packet.connection & LOCATED != 0 {
        return 0;
    }

    packet.connection |= LOCATED;
    match route_of(packet) {
        Route::Stays => {}
        Route::ByClient if knows_client(packet) => {}
        Route::Forwarded | Route::ByClient => packet.connection |= FORWARDED,
        Route::Searched { image, service, slot } => {
            let receiver = search::next_receiver(context, packet, image, service, slot);
            search::remember(image, receiver);
            packet.connection |= SEARCHED;
            if is_remote(image, service, receiver.number) {
                packet.connection |= FORWARDED;
            }
        }
    }
    1
}

#[inline(always)]
pub fn route_of(packet: &Packet) -> Route {
    let Some(image) = Image::current() else { return Route::Stays };
    let Some(vip) = image.vip(packet.destination) else { return Route::Stays };
    // The stage sends a later fragment or an ICMP error to the backend of its flow, and drops it if it finds no flow.
    if packet.fragment >= kind::LATER || packet.destination_port & SPECIAL != 0 {
        let is_asked = signal::without_flag(packet.decapsulated) == signal::ASK;
        return Route::forwarded_if(if is_delivered(packet) {
            is_asked
        } else {
            vip.roles & role::BALANCED != 0
        });
    }

    let Some(service) = image.service(vip, packet.protocol, packet.destination_port) else {
        return Route::Stays;
    };
    if is_delivered(packet) {
        return route_on_backend(packet, service);
    }
    if service.roles & role::BALANCED == 0 {
        return Route::Stays;
    }

    let slot = image.slot(service, Flow::of(packet).ring_hash(service));
    let begins_at_first = service.roles & (role::FOLLOWS_CLIENTS | role::EARLIER_FIRST) == 0;
    // A SYN opens a new flow, so it goes to the first target without a search.
    if slot.is_settled() || (begins_at_first && is_syn(packet)) {
        return Route::forwarded_if(is_remote(image, service, slot.first()));
    }
    if begins_at_first && packet.decapsulated == 0 && can_be_asked(image, service, slot.first()) {
        return Route::Forwarded;
    }
    Route::Searched { image, service, slot }
}

/// A backend that is asked about a packet returns it if another one has its flow or its client.
#[inline(always)]
fn route_on_backend(packet: &Packet, service: &Service) -> Route {
    match (signal::without_flag(packet.decapsulated), is_syn(packet)) {
        (signal::ASK_CLIENT, true) => Route::ByClient,
        (signal::ASK, false) if search::follows_datagrams(packet, service) => Route::ByClient,
        (signal::ASK, false) => Route::Forwarded,
        _ => Route::Stays,
    }
}

impl Route {
    #[inline(always)]
    fn forwarded_if(is_forwarded: bool) -> Route {
        if is_forwarded { Route::Forwarded } else { Route::Stays }
    }
}

#[inline(always)]
fn is_remote(image: Image, service: &Service, number: u16) -> bool {
    number != NO_BACKEND && image.target(service, number).hop.state != HopState::Local as u8
}

/// Whether the target is another node, and returns the packets of flows that it does not have.
#[inline(always)]
fn can_be_asked(image: Image, service: &Service, number: u16) -> bool {
    is_remote(image, service, number) && image.target(service, number).flags & target::RETURNS != 0
}
