//! Placeholders for the match programs, which the agent generates (`node-agent/datapath/src/load/match_programs.rs`).
//!
//! The agent redirects the call of [`checks_hold`], and gives the generated functions the BTF types of these two.

use core::mem::offset_of;

use sluice_abi::{Feature, packet_field};

use crate::barrier::opaque;
use crate::constants::enabled;
use crate::frame::Context;
use crate::packet::Packet;

const _: () = assert!(
    offset_of!(Packet, length) == packet_field::LENGTH
        && offset_of!(Packet, fragment) == packet_field::FRAGMENT
        && offset_of!(Packet, network) == packet_field::NETWORK
        && offset_of!(Packet, transport) == packet_field::TRANSPORT
        && offset_of!(Packet, end) == packet_field::END
        && offset_of!(Packet, source_sets) == packet_field::UNMATCHED
        && offset_of!(Packet, destination_sets) == packet_field::UNMATCHED + 4
);

/// Clears the cached result of the match programs, which reuses the fields of the address sets. Call it after the address sets have
/// been looked up.
#[inline(always)]
pub fn begin(packet: &mut Packet) {
    if enabled(Feature::Checks) {
        packet.source_sets = 0;
        packet.destination_sets = 0;
    }
}

/// Returns 0 unless all checks of the entry hold. The body uses every argument, so that the compiler passes them all.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn checks_hold(context: *mut Context, packet: *mut Packet, entry: u32) -> u64 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }) else { return 0 };
    packet.source_sets = match_program(
        context,
        packet.destination[0],
        packet.source[0],
        packet.source[1],
        opaque(entry.into()),
    ) as u32;
    opaque(packet.source_sets.into())
}

#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn match_program(
    context: *mut Context,
    network: u64,
    transport: u64,
    end: u64,
    length: u64,
) -> u64 {
    opaque(crate::frame::interface(context) as u64 ^ network ^ transport ^ end ^ length)
}
