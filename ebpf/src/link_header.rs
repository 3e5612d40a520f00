//! Restores the Ethernet header at tcx ingress when the kernel has lost track of it.
//!
//! Generic XDP needs headroom, so Linux copies a packet that has too little. Since Linux 6.9, the copy
//! (`skb_pp_cow_data`) loses `mac_len`. For tcx programs, the packet then starts at the IP header.

use core::ptr::read_volatile;

use aya_ebpf::bindings::__sk_buff;
use aya_ebpf::bindings::bpf_hdr_start_off::BPF_HDR_START_MAC;
use aya_ebpf::helpers::generated::{bpf_skb_change_head, bpf_skb_load_bytes_relative, bpf_skb_store_bytes};

const LENGTH: u32 = 14;

/// Restores the header for this program and all later ones. The caller must reload its packet pointers.
#[inline(always)]
pub fn restore(packet: *mut __sk_buff) {
    let mut header = [0u8; LENGTH as usize];
    // SAFETY: the kernel provides a valid context, and the header has room for as many bytes as are loaded.
    unsafe {
        // The kernel records `wire_len` before it pushes the header. The lengths therefore differ if the
        // header is present, as it usually is.
        if read_volatile(&raw const (*packet).len) != read_volatile(&raw const (*packet).wire_len) {
            return;
        }
        let first_length =
            read_volatile(&raw const (*packet).data_end) - read_volatile(&raw const (*packet).data);
        let mut load = |offset| {
            let to = header.as_mut_ptr().cast();
            bpf_skb_load_bytes_relative(packet.cast(), offset, to, LENGTH, BPF_HDR_START_MAC) == 0
        };
        // If the header is hidden, the first buffer is longer by that header when measured from the MAC
        // offset.
        if !load(first_length) || !load(0) || bpf_skb_change_head(packet, LENGTH, 0) != 0 {
            return;
        }
        // The kernel zeroed the new header. If the store fails, the packet matches no IP rule.
        bpf_skb_store_bytes(packet.cast(), 0, header.as_ptr().cast(), LENGTH, 0);
    }
}
