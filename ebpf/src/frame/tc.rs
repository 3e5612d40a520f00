//! Frame access at the tc ingress and egress hooks.

use core::ptr::read_volatile;

use aya_ebpf::bindings::__sk_buff;
use aya_ebpf::helpers::generated::{bpf_skb_load_bytes, bpf_skb_pull_data};

pub type Context = __sk_buff;

/// Bytes to pull into the first buffer, where headers are read fastest.
const HEADERS: u32 = 512;

/// Returns the frame's length, excluding a VLAN tag in the metadata.
#[inline(always)]
pub fn length(context: *mut Context) -> u32 {
    // SAFETY: the kernel provides a valid context.
    unsafe { read_volatile(&raw const (*context).len) }
}

#[inline(always)]
pub fn load(context: *mut Context, offset: u32, bytes: *mut u8, length: u32) -> bool {
    // SAFETY: the kernel provides a valid context, and the caller's buffer has `length` bytes.
    unsafe { bpf_skb_load_bytes(context.cast(), offset, bytes.cast(), length) == 0 }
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
        (read_volatile(&raw const (*context).vlan_present) != 0)
            .then(|| read_volatile(&raw const (*context).vlan_tci) as u16)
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
    let wanted = if length < HEADERS { length } else { HEADERS };
    // SAFETY: the kernel provides a valid context, and every later access reloads the packet pointers.
    unsafe {
        let (start, end) =
            (read_volatile(&raw const (*context).data), read_volatile(&raw const (*context).data_end));
        if end - start < wanted {
            bpf_skb_pull_data(context, wanted);
        }
    }
}
