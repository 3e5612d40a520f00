//! Frame access at the XDP hook.

use aya_ebpf::bindings::xdp_md;
use aya_ebpf::helpers::bpf_xdp_get_buff_len;
use aya_ebpf::helpers::generated::{bpf_xdp_load_bytes, bpf_xdp_store_bytes};
use sluice_abi::{Feature, RX_VLAN_TAG_CALL};

use crate::constants::enabled;

pub type Context = xdp_md;

/// Returns the total length of all buffers.
#[inline(always)]
pub fn length(context: *mut Context) -> u32 {
    // SAFETY: the kernel provides a valid context.
    (unsafe { bpf_xdp_get_buff_len(context) }) as u32
}

#[inline(always)]
pub fn load(context: *mut Context, offset: u32, bytes: *mut u8, length: u32) -> bool {
    // SAFETY: the kernel provides a valid context, and the caller's buffer has `length` bytes.
    unsafe { bpf_xdp_load_bytes(context, offset, bytes.cast(), length) == 0 }
}

#[inline(always)]
pub fn store(context: *mut Context, offset: u32, bytes: *const u8, length: u32) -> bool {
    // SAFETY: the kernel provides a valid context, and the helper only reads the caller's `length` bytes.
    unsafe { bpf_xdp_store_bytes(context, offset, bytes.cast_mut().cast(), length) == 0 }
}

/// Returns the ingress interface.
#[inline(always)]
pub fn interface(context: *mut Context) -> u32 {
    // SAFETY: the kernel provides a valid context.
    unsafe { (*context).ingress_ifindex }
}

/// Returns the tag that the NIC stripped, if the driver offers it as XDP metadata and the plan needs it.
#[inline(always)]
pub fn outer_tag(context: *mut Context) -> Option<u16> {
    if !enabled(Feature::VlanMetadata) {
        return None;
    }

    let mut protocol = 0u16;
    let mut control = 0u16;
    // SAFETY: a call by number, as of any helper. The kfunc that replaces it has this signature and writes only the two values.
    let result = unsafe {
        let rx_vlan_tag: unsafe extern "C" fn(*mut Context, *mut u16, *mut u16) -> i32 =
            core::mem::transmute(RX_VLAN_TAG_CALL as usize);
        rx_vlan_tag(context, &raw mut protocol, &raw mut control)
    };
    (result == 0).then_some(control)
}

/// At XDP, a frame is always one packet.
#[inline(always)]
pub fn is_merged(_context: *mut Context) -> bool {
    false
}

#[inline(always)]
pub fn load_start(context: *mut Context, bytes: *mut u8, length: u32) -> bool {
    load(context, 0, bytes, length)
}
