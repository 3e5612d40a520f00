//! Takes notes about a packet that the balancer delivers to this node.

use aya_ebpf::bindings::xdp_md;
use sluice_abi::{ClientEnd, Feature, Service, role, signal};

use super::clients::note_client;
use super::own_flows::withhold_reset;
use super::segment::is_syn;
use super::strays::note_stray;
use crate::constants::enabled;
use crate::maps::VIP_SYNS;
use crate::packet::{Packet, address, protocol};

/// The hash for a segment that no entry of the flow table has claimed.
const NO_FLOW: u64 = 0;

/// Takes the notes that the signal asks for, and records a client with affinity, and a SYN for the MSS clamp.
#[inline(always)]
pub fn record(context: *mut xdp_md, packet: &Packet, service: &Service, signal: u32) {
    if signal == signal::QUIET {
        withhold_reset(context, packet, NO_FLOW);
    }
    if signal & signal::STRAY != 0 {
        note_stray(packet);
    }
    if service.roles & role::FOLLOWS_CLIENTS != 0 && (is_syn(packet) || packet.protocol == protocol::UDP) {
        note_client(packet);
    }
    if enabled(Feature::Deliveries) && packet.test_run == 0 && is_syn(packet) {
        record_syn(packet);
    }
}

/// Notes which VIP the client is connecting to, for the MSS clamp. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn record_syn(packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Deliveries) {
        return 0;
    }

    let client = ClientEnd { address: address(packet.source), port: packet.source_port as u64 };
    VIP_SYNS.insert(&client, &address(packet.destination), 0).is_ok() as u32
}
