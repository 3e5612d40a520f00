//! The entry point for tcx, which applies the same filters at the network stack's ingress and egress.

use core::mem::MaybeUninit;
use core::ptr::read_volatile;

use aya_ebpf::bindings::{TC_ACT_REDIRECT, TC_ACT_SHOT, xdp_action::XDP_DROP};
use aya_ebpf::macros::classifier;
use aya_ebpf::programs::TcContext;
use sluice_abi::{Diverted, FRAGMENT_ETHER_TYPE, Feature, PROBE_ETHER_TYPE, SHAPER_HANDLE};

use crate::constants::{enabled, lacks_ethernet};
use crate::flow_table::incoming::record_incoming;
use crate::frame::{Access, Context, Frame, pull};
use crate::link_header;
use crate::outer_headers::measure_outer_headers;
use crate::packet::Packet;
use crate::program::{evaluate, read};
use crate::reject::{has_answered, is_own_rejection};
use crate::tap::{capture, drops};

/// `TCX_NEXT`: the next program runs.
const CONTINUE: i32 = -1;
const ETHERNET: usize = 14;

#[classifier]
#[inline(always)]
pub fn sluice_tc(context: TcContext) -> i32 {
    let context = context.skb.skb;
    if lacks_ethernet() {
        measure_outer_headers(context);
    } else if !enabled(Feature::Egress) {
        link_header::restore(context);
    }
    if enabled(Feature::Reject) && is_own_rejection(context) {
        return CONTINUE;
    }
    let records_flows = enabled(Feature::IncomingFlows) && !enabled(Feature::Egress);
    if records_flows && !enabled(Feature::Entries) {
        // No filter runs at this hook, so the program neither counts nor captures the packet.
        record_incoming(context);
        return CONTINUE;
    }

    if !lacks_ethernet() {
        pull(context);
    }
    if !enabled(Feature::Egress) && is_for_agent(context) {
        return CONTINUE;
    }
    if enabled(Feature::Capture) {
        capture::begin_capture(context);
    }

    let mut storage = MaybeUninit::uninit();
    Packet::hand_over(&mut storage, 0);
    let packet = read(context, &mut storage);
    let outcome = evaluate(context, packet);
    if enabled(Feature::Capture) {
        capture::finish_capture(outcome.origin(), outcome.audited().into());
    }
    if outcome.verdict == XDP_DROP && drops::is_stream_on() {
        drops::sample_drop(context, packet.length, outcome.origin(), drops::sender(packet));
    }
    if packet.test_run != 0 {
        outcome.trace(packet);
    }
    if outcome.verdict == XDP_DROP {
        return if has_answered(context, packet, outcome.entry()) { TC_ACT_REDIRECT } else { TC_ACT_SHOT };
    }

    if records_flows {
        record_incoming(context);
    }
    if enabled(Feature::Marks) && packet.mark_mask != 0 && packet.test_run == 0 {
        mark(context, packet);
    }
    if enabled(Feature::Steering) && packet.chosen != 0 {
        // HTB takes a priority that names one of its classes as the packet's class.
        // SAFETY: the kernel provides a valid context.
        unsafe {
            (&raw mut (*context).priority).write_volatile((SHAPER_HANDLE as u32) << 16 | packet.chosen)
        };
    }
    CONTINUE
}

/// The XDP program hands IP packets to the agent, as health check replies or to be fragmented, under EtherTypes of their own. The kernel has no
/// protocol for them, so passing them opens nothing.
#[inline(always)]
fn is_for_agent(context: *mut Context) -> bool {
    // SAFETY: the kernel provides a valid context.
    let network = match u16::from_be(unsafe { read_volatile(&raw const (*context).protocol) } as u16) {
        PROBE_ETHER_TYPE => ETHERNET,
        FRAGMENT_ETHER_TYPE => ETHERNET + size_of::<Diverted>(),
        _ => return false,
    };
    // The first byte has the IP version, and in IPv4 a header length of at least five words.
    let first_byte = Frame::new(context).by(Access::Helper).read::<u8>(network);
    matches!(first_byte, Some(0x45..=0x4f | 0x60..=0x6f))
}

#[inline(always)]
fn mark(context: *mut Context, packet: &Packet) {
    // SAFETY: the kernel provides a valid context.
    unsafe {
        let mark = read_volatile(&raw const (*context).mark);
        (&raw mut (*context).mark).write_volatile((mark & !packet.mark_mask) | packet.mark);
    }
}
