//! Frame access at the tc ingress and egress hooks.
//!
//! On an interface without Ethernet, offsets and lengths still count an Ethernet header, so that the same rules apply. Of that
//! imagined header, only the EtherType can be read. Some of those devices leave outer headers in front of the IP header, which
//! offsets and lengths skip.

use core::ptr::read_volatile;

use aya_ebpf::bindings::__sk_buff;
use aya_ebpf::helpers::generated::{bpf_skb_load_bytes, bpf_skb_pull_data};
use sluice_abi::outer_headers::OFFSET_MASK;

use crate::constants::lacks_ethernet;
use crate::outer_headers;

pub type Context = __sk_buff;

const ETHER_TYPE_OFFSET: u32 = 12;
const ETHERNET_LENGTH: u32 = 14;

/// Bytes to pull into the first buffer, where headers are read fastest.
const PULLED_BYTES: u32 = 512;

/// Returns the frame's length, excluding a VLAN tag in the metadata.
#[inline(always)]
pub fn length(context: *mut Context) -> u32 {
    // SAFETY: the kernel provides a valid context.
    let length = unsafe { read_volatile(&raw const (*context).len) };
    if lacks_ethernet() { length + ETHERNET_LENGTH - outer_headers::length(context) } else { length }
}

#[inline(always)]
pub fn load(context: *mut Context, offset: u32, bytes: *mut u8, length: u32) -> bool {
    if !lacks_ethernet() {
        return load_bytes(context, offset, bytes, length);
    }
    if offset == ETHER_TYPE_OFFSET && length == size_of::<u16>() as u32 {
        // SAFETY: the caller's buffer has `length` bytes.
        unsafe { bytes.cast::<u16>().write_unaligned(ether_type(context)) };
        return true;
    }
    let from_network = offset.wrapping_sub(ETHERNET_LENGTH) & OFFSET_MASK;
    load_bytes(context, from_network + outer_headers::length(context), bytes, length)
}

/// Copies the first `length` bytes of the frame. An imagined Ethernet header gets zero addresses.
#[inline(always)]
pub fn load_start(context: *mut Context, bytes: *mut u8, length: u32) -> bool {
    if !lacks_ethernet() {
        return load_bytes(context, 0, bytes, length);
    }
    if length <= ETHERNET_LENGTH {
        return false;
    }
    // SAFETY: the caller's buffer has `length` bytes.
    unsafe { bytes.cast::<[u16; 7]>().write_unaligned([0, 0, 0, 0, 0, 0, ether_type(context)]) };
    let network = outer_headers::length(context);
    load_bytes(context, network, bytes.wrapping_add(ETHERNET_LENGTH as usize), length - ETHERNET_LENGTH)
}

#[inline(always)]
fn load_bytes(context: *mut Context, offset: u32, bytes: *mut u8, length: u32) -> bool {
    // SAFETY: the kernel provides a valid context, and the caller's buffer has `length` bytes.
    unsafe { bpf_skb_load_bytes(context.cast(), offset, bytes.cast(), length) == 0 }
}

/// Returns the EtherType in network byte order.
#[inline(always)]
fn ether_type(context: *mut Context) -> u16 {
    // SAFETY: the kernel provides a valid context.
    unsafe { read_volatile(&raw const (*context).protocol) as u16 }
}

/// Returns the ingress or egress interface.
#[inline(always)]
pub fn interface(context: *mut Context) -> u32 {
    // SAFETY: the kernel provides a valid context.
    unsafe { read_volatile(&raw const (*context).ifindex) }
}

/// Returns the VLAN tag that was stripped from the frame, or that the NIC will insert.
#[inline(always)]
pub fn outer_tag(context: *mut Context) -> Option<u16> {
    // SAFETY: the kernel provides a valid context.
    unsafe {
        if read_volatile(&raw const (*context).vlan_present) == 0 {
            return None;
        }
        Some(read_volatile(&raw const (*context).vlan_tci) as u16)
    }
}

/// Whether several segments share one header. With BIG TCP, that header may not declare their total length.
#[inline(always)]
pub fn is_merged(context: *mut Context) -> bool {
    // SAFETY: the kernel provides a valid context.
    unsafe { read_volatile(&raw const (*context).gso_size) != 0 }
}

/// Pulls the headers into the first buffer. If that fails, they are read from the other buffers.
#[inline(always)]
pub fn pull(context: *mut Context) {
    let length = length(context);
    let wanted = if length < PULLED_BYTES { length } else { PULLED_BYTES };
    // SAFETY: the kernel provides a valid context, and every later access reloads the packet pointers.
    unsafe {
        let start = read_volatile(&raw const (*context).data);
        let end = read_volatile(&raw const (*context).data_end);
        if end - start < wanted {
            bpf_skb_pull_data(context, wanted);
        }
    }
}
