//! The entry program for tcx: the same filters on packets that the network stack has taken in, or is about to send.

use core::mem::MaybeUninit;
use core::ptr::read_volatile;

use aya_ebpf::bindings::{TC_ACT_SHOT, xdp_action::XDP_DROP};
use aya_ebpf::macros::classifier;
use aya_ebpf::programs::TcContext;
use sluice_abi::{Feature, SHAPER_HANDLE};

use crate::constants::enabled;
use crate::frame::{Context, pull};
use crate::link_header;
use crate::packet::Packet;
use crate::program::{evaluate, read};
use crate::tap::{capture, drops};

/// `TCX_NEXT`: whatever else is on the interface has its turn.
const GO_ON: i32 = -1;

#[classifier]
#[inline(always)]
pub fn sluice_tc(context: TcContext) -> i32 {
    let context = context.skb.skb;
    if !enabled(Feature::Egress) {
        link_header::restore(context);
    }
    pull(context);
    if enabled(Feature::Capture) {
        capture::begin_capture(context);
    }
    let mut place = MaybeUninit::uninit();
    Packet::hand_over(&mut place, 0);
    let packet = read(context, &mut place);
    let outcome = evaluate(context, packet);
    if enabled(Feature::Capture) {
        capture::finish_capture(outcome.origin());
    }
    if outcome.verdict == XDP_DROP && drops::is_wanted() {
        drops::sample_drop(context, packet.length, outcome.origin());
    }
    if packet.staged != 0 {
        outcome.trace(packet);
    }
    if outcome.verdict == XDP_DROP {
        return TC_ACT_SHOT;
    }
    if enabled(Feature::Marks) && packet.mark_mask != 0 && packet.staged == 0 {
        mark(context, packet);
    }
    if enabled(Feature::Steering) && packet.chosen != 0 {
        // HTB takes a priority that names one of its classes as the packet's class.
        // SAFETY: the context is the one that the kernel gave.
        unsafe {
            (&raw mut (*context).priority).write_volatile((SHAPER_HANDLE as u32) << 16 | packet.chosen)
        };
    }
    GO_ON
}

#[inline(always)]
fn mark(context: *mut Context, packet: &Packet) {
    // SAFETY: the context is the one that the kernel gave.
    unsafe {
        let mark = read_volatile(&raw const (*context).mark);
        (&raw mut (*context).mark).write_volatile((mark & !packet.mark_mask) | packet.mark);
    }
}
