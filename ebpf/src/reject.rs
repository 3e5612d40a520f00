//! The action Reject: turns a dropped packet into a TCP reset or an ICMP error. `docs/design/reject.md` explains the method.
//!
//! Each step is a global function, which keeps the verifier's paths and the stack small. Older kernels verify them whether they are
//! called or not.

mod choose;
#[cfg(feature = "tc")]
#[path = "reject/tc.rs"]
mod hook;
#[cfg(not(feature = "tc"))]
#[path = "reject/xdp.rs"]
mod hook;
pub mod message;
pub mod permit;
mod send;

use sluice_abi::reject::{NO_ANSWER, RESET};
use sluice_abi::{Feature, NO_ENTRY};

use crate::constants::enabled;
use crate::frame::Context;
use crate::maps::{ENTRIES, TRACE};
use crate::packet::Packet;
use choose::choose_rejection;
#[cfg(feature = "tc")]
pub use hook::is_own_rejection;
use message::{build_reset, build_unreachable};
use permit::permit_rejection;
use send::send_rejection;

/// Answers a packet that this entry has dropped, if the entry rejects. Returns true if the frame is now the answer.
#[inline(always)]
pub fn has_answered(context: *mut Context, packet: &Packet, entry: u16) -> bool {
    enabled(Feature::Reject) && reject_packet(context, packet, entry.into()) != 0
}

#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn reject_packet(context: *mut Context, packet: *const Packet, entry: u32) -> u32 {
    let Some(packet) = if_enabled(packet) else { return 0 };
    if entry == NO_ENTRY as u32 || !ENTRIES.get(entry).rejects() {
        return 0;
    }

    let rejection = choose_rejection(context, packet);
    if packet.test_run != 0 {
        trace(rejection);
        return 0;
    }
    if rejection == NO_ANSWER || permit_rejection(context, packet) == 0 {
        return 0;
    }

    let length =
        if rejection == RESET { build_reset(context, packet) } else { build_unreachable(context, packet) };
    if length == 0 {
        return 0;
    }
    send_rejection(context, packet, length)
}

/// Returns the packet of a global function, unless the program has no entry that rejects.
#[inline(always)]
fn if_enabled<'a>(packet: *const Packet) -> Option<&'a Packet> {
    if !enabled(Feature::Reject) {
        return None;
    }
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    unsafe { packet.as_ref() }
}

#[inline(always)]
fn trace(rejection: u32) {
    if let Some(trace) = TRACE.get_ptr_mut(0) {
        // SAFETY: this is the map's only element, and test runs of one program are never concurrent.
        unsafe { (*trace).rejection = rejection as u16 };
    }
}
