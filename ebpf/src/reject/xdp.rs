//! Sends a rejection at the XDP hook.

use aya_ebpf::helpers::generated::{bpf_xdp_adjust_head, bpf_xdp_adjust_tail};

use crate::frame::{Access, Context, Frame};
use crate::packet::Packet;

/// Holds an Ethernet header with two VLAN tags.
type LinkHeader = [u64; 3];

/// Whether the kernel knows that the frame's destination MAC address may be the source of a reply. At XDP it has not looked yet.
#[inline(always)]
pub fn has_own_mac(_context: *mut Context) -> bool {
    false
}

/// XDP sees only incoming packets.
#[inline(always)]
pub fn is_from_node(_context: *mut Context) -> bool {
    false
}

/// A frame that has the length of its answer.
pub struct Outgoing(Frame);

impl Outgoing {
    /// A frame grows at its start, because XDP guarantees room only there.
    #[inline(always)]
    pub fn resized(context: *mut Context, packet: &Packet, length: u32) -> Option<Outgoing> {
        let frame = Frame::new(context).by(Access::Helper);
        let link_header = frame.read::<LinkHeader>(0)?;
        let growth = length as i32 - packet.length as i32;
        // SAFETY: the kernel provides a valid context, and no pointer into the frame is used afterwards.
        let result = unsafe {
            if growth > 0 {
                bpf_xdp_adjust_head(context, -growth)
            } else {
                bpf_xdp_adjust_tail(context, growth)
            }
        };
        if result != 0 {
            return None;
        }
        frame.write(0, link_header)?;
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
