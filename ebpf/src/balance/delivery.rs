//! Records the packets that the balancer delivers to this node, for the MSS clamp, for drains and for detours.

use aya_ebpf::bindings::xdp_md;
use aya_ebpf::helpers::generated::bpf_ktime_get_coarse_ns;
use sluice_abi::{ClientEnd, DELIVERY_TIME_SHIFT, Feature, Service, SlotOfVip, signal};

use super::connections::{close_connection, is_last, record_connection, withhold_reset};
use super::hash::Flow;
use crate::constants::enabled;
use crate::maps::{ACTIVE_SLOTS, VIP_SYNS};
use crate::packet::{Packet, SPECIAL, address, protocol};

const SYN: u32 = 0x02;
const ACK: u32 = 0x10;

#[inline(always)]
pub fn record(context: *mut xdp_md, packet: &Packet, service: &Service, signal: u32) {
    if signal == signal::QUIET {
        withhold_reset(context, packet);
    }
    if enabled(Feature::Deliveries) && packet.staged == 0 {
        record_slot(packet, service.first, (Flow::of(packet).ring_hash(service) >> 32) as u32 & service.mask);
        if packet.protocol == protocol::TCP {
            record_connection(packet);
            if packet.tcp_flags & (SPECIAL | SYN | ACK) == SYN {
                record_syn(packet);
            }
        }
    } else if is_last(packet) {
        close_connection(context, packet);
    }
}

/// Notes the time of the slot's last packet. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn record_slot(packet: *const Packet, service: u32, slot: u32) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }).filter(|_| enabled(Feature::Deliveries)) else {
        return 0;
    };
    let key = SlotOfVip { vip: address(packet.destination), service, slot };
    // SAFETY: a helper without arguments.
    let now = unsafe { bpf_ktime_get_coarse_ns() } >> DELIVERY_TIME_SHIFT;
    match ACTIVE_SLOTS.get_ptr_mut(&key) {
        // SAFETY: an aligned word, which other CPUs may overwrite. A write in each second keeps its cache line shared.
        Some(time) => unsafe {
            if time.read_volatile() != now {
                time.write_volatile(now);
            }
        },
        None => _ = ACTIVE_SLOTS.insert(&key, &now, 0),
    }
    1
}

/// Notes which VIP the client is connecting to. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn record_syn(packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }).filter(|_| enabled(Feature::Deliveries)) else {
        return 0;
    };
    let client = ClientEnd { address: address(packet.source), port: packet.source_port as u64 };
    VIP_SYNS.insert(&client, &address(packet.destination), 0).is_ok() as u32
}
