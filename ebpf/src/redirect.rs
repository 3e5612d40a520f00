//! The action Redirect.

use core::ptr::read_volatile;

use aya_ebpf::bindings::xdp_action::{XDP_DROP, XDP_PASS, XDP_REDIRECT};
use aya_ebpf::bindings::xdp_md;
use aya_ebpf::helpers::generated::bpf_redirect;
use sluice_abi::{ANY_QUEUE, Counted, EntryAction, Feature, NO_ENTRY, Redirect, TargetKey};

use crate::constants::enabled;
use crate::count::count;
use crate::maps::{ENTRIES, REDIRECTS, SOCKETS, TARGETS};
use crate::packet::Packet;

/// Returns the verdict for a packet that this entry decided and did not drop. If the entry redirects, it counts the packet.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn redirect(context: *mut xdp_md, packet: *const Packet, entry: u32) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return XDP_PASS };
    if !enabled(Feature::Steering) || entry == NO_ENTRY as u32 {
        return XDP_PASS;
    }
    let entry = ENTRIES.get(entry);
    if entry.action != EntryAction::Redirect as u8 {
        return XDP_PASS;
    }
    let Some(settings) = REDIRECTS.get(entry.setting as u32) else { return XDP_PASS };

    // Test runs assume that the target exists.
    let (verdict, counted) = if packet.test_run != 0 || send(context, packet, settings) {
        (XDP_REDIRECT, Counted::REDIRECT)
    } else if settings.fallback_drops != 0 {
        (XDP_DROP, Counted::Drop)
    } else {
        (XDP_PASS, Counted::Pass)
    };
    count(packet, entry.slot as u32, counted);
    verdict
}

/// Redirects the packet to the rule's interface or socket. Returns false if that target is missing.
#[inline(always)]
fn send(context: *mut xdp_md, packet: &Packet, settings: &Redirect) -> bool {
    let is_socket = settings.is_socket != 0;
    // SAFETY: the kernel provides a valid context.
    let queue = unsafe { read_volatile(&raw const (*context).rx_queue_index) };
    let key = TargetKey {
        target: settings.target,
        ingress: packet.ingress,
        queue: if is_socket { queue } else { ANY_QUEUE },
    };
    // SAFETY: the value is copied at once, and the kernel frees elements only after running programs have ended.
    let Some(&index) = (unsafe { TARGETS.get(&key) }) else { return false };
    if !is_socket {
        // SAFETY: a helper that takes only numbers.
        return unsafe { bpf_redirect(index, 0) } as u32 == XDP_REDIRECT;
    }

    let is_open = SOCKETS.redirect(index, 0).is_ok();
    if !is_open {
        // The kernel removed the socket when it closed. The agent cannot read `SOCKETS`, so it learns of that from `TARGETS`.
        _ = TARGETS.remove(&key);
    }
    is_open
}
