//! Measures the headers in front of the IP header, on an interface without Ethernet.
//!
//! WireGuard and tun devices have none. IPsec devices keep the outer Ethernet header of an incoming packet. GRE without a remote
//! address has its outer IP and GRE headers in both directions. The length also depends on the kernel and on the packet.
//!
//! The kernel does not reveal the offset of the IP header. It only reads from there, up to the end of the first buffer.

use core::ptr::read_volatile;

use aya_ebpf::bindings::bpf_hdr_start_off::BPF_HDR_START_NET;
use aya_ebpf::helpers::generated::bpf_skb_load_bytes_relative;
use sluice_abi::outer_headers::CONTROL_WORD;

use crate::barrier::opaque;
use crate::frame::{Context, Frame};

/// The helper accepts offsets of this many bits.
const OFFSET_BITS: u32 = 16;

/// Returns the length that [`measure_outer_headers`] has found.
#[inline(always)]
pub fn length(context: *mut Context) -> u32 {
    // SAFETY: the kernel provides a valid context.
    unsafe { read_volatile(&raw const (*context).cb[CONTROL_WORD]) }
}

/// Notes the length in the packet. A program calls this before it uses a [`Frame`]. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn measure_outer_headers(context: *mut Context) -> u32 {
    let first_length = Frame::new(context).first_length();
    let has_none = holds(context, first_length) == 1;
    let length = if has_none { 0 } else { first_length - inner_length(context) };
    // SAFETY: the kernel provides a valid context.
    unsafe { (&raw mut (*context).cb[CONTROL_WORD]).write_volatile(length) };
    length
}

/// Returns the bytes from the IP header to the end of the first buffer.
///
/// The binary search has no branches, because each would double the verifier's work.
#[inline(always)]
fn inner_length(context: *mut Context) -> u32 {
    let mut length = 0;
    for bit in (0..OFFSET_BITS).rev() {
        length |= holds(context, length | 1 << bit) << bit;
    }
    length
}

/// Returns 1 if the first buffer holds this many bytes from the IP header on, and otherwise 0.
#[inline(always)]
fn holds(context: *mut Context, bytes: u32) -> u32 {
    let mut byte = 0u8;
    let last = bytes.wrapping_sub(1);
    // SAFETY: the kernel provides a valid context, and the local has room for one byte.
    let result = unsafe {
        bpf_skb_load_bytes_relative(context.cast(), last, (&raw mut byte).cast(), 1, BPF_HDR_START_NET)
    };
    // An error is negative.
    opaque(!result as u64 >> 63) as u32
}
