//! Sends a rejection at the XDP hook.

use aya_ebpf::helpers::generated::bpf_xdp_adjust_tail;

use crate::frame::{Context, Frame};
use crate::packet::Packet;

/// Whether the kernel knows that the frame's destination MAC address may be the source of a reply. At XDP it has not looked yet.
#[inline(always)]
pub fn has_own_mac(_context: *mut Context) -> bool {
    false
}

/// A frame that has the length of its answer.
pub struct Outgoing(Frame);

impl Outgoing {
    #[inline(always)]
    pub fn resized(context: *mut Context, packet: &Packet, length: u32) -> Option<Outgoing> {
        // SAFETY: the kernel provides a valid context, and no pointer into the frame is used afterwards.
        if unsafe { bpf_xdp_adjust_tail(context, length as i32 - packet.length as i32) } != 0 {
            return None;
        }
        Some(Outgoing(Frame::new(context)))
    }

    #[inline(always)]
    pub fn store(&self, offset: u32, bytes: *const u8, length: u32) -> Option<()> {
        if self.0.store(offset, bytes, length) { Some(()) } else { None }
    }

    #[inline(always)]
    pub fn store_macs(&self, bytes: *const u8, length: u32) -> Option<()> {
        self.store(0, bytes, length)
    }

    /// The verdict `XDP_TX` does all that is left.
    #[inline(always)]
    pub fn send_back(self) -> Option<()> {
        Some(())
    }
}
