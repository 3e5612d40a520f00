//! Applies packet marks. XDP stores the mark in the frame's metadata, and `sluice_mark` copies it to the skb.

use core::ptr::read_volatile;

use aya_ebpf::bindings::xdp_md;
use aya_ebpf::helpers::generated::bpf_xdp_adjust_meta;
use aya_ebpf::macros::classifier;
use aya_ebpf::programs::TcContext;
use sluice_abi::{MARK_TAG, Mark, MarkMetadata};

use crate::count::count_unmarked;
use crate::link_header;
use crate::packet::Packet;

/// `TCX_NEXT`: the next program runs.
const CONTINUE: i32 = -1;

/// Stores the mark of a passed packet. The caller must not access the frame afterwards.
#[inline(always)]
pub fn store(context: *mut xdp_md, packet: &Packet) {
    // A test run reports the mark in its trace. Metadata would become part of the returned frame.
    if packet.mark_mask == 0 || packet.test_run != 0 {
        return;
    }
    // SAFETY: the kernel provides a valid context, and the packet pointers are reloaded after the call.
    if unsafe { bpf_xdp_adjust_meta(context, -(size_of::<MarkMetadata>() as i32)) } != 0 {
        count_unmarked(packet);
        return;
    }

    // SAFETY: the kernel provides a valid context.
    let start = unsafe { read_volatile(&raw const (*context).data_meta) } as usize;
    // SAFETY: as above.
    let end = unsafe { read_volatile(&raw const (*context).data) } as usize;
    if start + size_of::<MarkMetadata>() > end {
        return;
    }
    let mark = Mark { value: packet.mark, mask: packet.mark_mask };
    // SAFETY: the metadata lies before the frame.
    unsafe { (start as *mut MarkMetadata).write(MarkMetadata { tag: MARK_TAG, mark }) };
}

/// Runs at tcx ingress on interfaces with Mark rules.
#[classifier]
pub fn sluice_mark(context: TcContext) -> i32 {
    let buffer = context.skb.skb;
    link_header::restore(buffer);
    // SAFETY: the kernel provides a valid context.
    let start = unsafe { read_volatile(&raw const (*buffer).data_meta) } as usize;
    // SAFETY: as above.
    let end = unsafe { read_volatile(&raw const (*buffer).data) } as usize;
    if start + size_of::<MarkMetadata>() > end {
        return CONTINUE;
    }
    // SAFETY: the bounds are checked, and the kernel aligns metadata to four bytes.
    let MarkMetadata { tag, mark: Mark { value, mask } } = unsafe { *(start as *const MarkMetadata) };
    if tag == MARK_TAG {
        // SAFETY: as above.
        unsafe { (*buffer).mark = ((*buffer).mark & !mask) | value };
    }
    CONTINUE
}
