//! Sends a rejection at the tc hooks: out of the interface at ingress, and into the network stack at egress.

use core::ptr::read_volatile;

use aya_ebpf::bindings::TC_ACT_REDIRECT;
use aya_ebpf::helpers::generated::{bpf_redirect, bpf_skb_change_tail, bpf_skb_store_bytes};

use crate::constants::{is_egress, multiplier};
use crate::frame::{Context, interface};
use crate::packet::Packet;

/// The kernel's `pkt_type` of a frame to the interface's own MAC address.
const PACKET_HOST: u32 = 0;
const BPF_F_INGRESS: u64 = 1;
/// Updates the sum of the packet's bytes that a NIC may have reported.
const BPF_F_RECOMPUTE_CSUM: u64 = 1;
/// The first of the two words of the socket buffer's control block that hold the [`token`].
const TOKEN_WORD: usize = 2;

/// Whether the kernel knows that the frame's destination MAC address may be the source of a reply.
///
/// The answer to an outgoing packet never reaches a switch.
#[inline(always)]
pub fn has_own_mac(context: *mut Context) -> bool {
    // SAFETY: the kernel provides a valid context.
    is_egress() || unsafe { read_volatile(&raw const (*context).pkt_type) } == PACKET_HOST
}

/// Whether a program on this node has sent the packet, so that its answer reaches no network.
#[inline(always)]
pub fn is_from_node(context: *mut Context) -> bool {
    // SAFETY: the kernel provides a valid context.
    is_egress() && unsafe { read_volatile(&raw const (*context).ingress_ifindex) } == 0
}

/// Whether the program at the interface's other tc hook has made this packet. An allow-list here would otherwise drop it.
#[inline(always)]
pub fn is_own_rejection(context: *mut Context) -> bool {
    let [first, second] = token();
    // SAFETY: the kernel provides a valid context.
    unsafe {
        read_volatile(&raw const (*context).cb[TOKEN_WORD]) == first
            && read_volatile(&raw const (*context).cb[TOKEN_WORD + 1]) == second
    }
}

/// Returns a secret of the node. A packet's mark would be easier to forge, and would affect its routing.
#[inline(always)]
fn token() -> [u32; 2] {
    let secret = multiplier::<0>() ^ multiplier::<1>();
    [secret as u32, (secret >> 32) as u32]
}

/// A packet that has the length of its answer.
pub struct Outgoing {
    context: *mut Context,
    /// Turns an offset of a `Frame` into one of the socket buffer, by a wrapping addition. It is 0 with Ethernet.
    shift: u32,
}

impl Outgoing {
    /// The kernel also turns a merged packet into a single one.
    #[inline(always)]
    pub fn resized(context: *mut Context, packet: &Packet, length: u32) -> Option<Outgoing> {
        // SAFETY: the kernel provides a valid context.
        let shift = unsafe { read_volatile(&raw const (*context).len) }.wrapping_sub(packet.length);
        // SAFETY: as above, and no pointer into the packet is used afterwards.
        if unsafe { bpf_skb_change_tail(context, length.wrapping_add(shift), 0) } != 0 {
            return None;
        }
        Some(Outgoing { context, shift })
    }

    #[inline(always)]
    pub fn store(&self, offset: u32, bytes: *const u8, length: u32) -> Option<()> {
        self.store_at(offset.wrapping_add(self.shift), bytes, length, BPF_F_RECOMPUTE_CSUM)
    }

    /// The sum that a NIC reports begins behind the Ethernet header.
    #[inline(always)]
    pub fn store_macs(&self, bytes: *const u8, length: u32) -> Option<()> {
        self.store_at(0, bytes, length, 0)
    }

    #[inline(always)]
    fn store_at(&self, position: u32, bytes: *const u8, length: u32, flags: u64) -> Option<()> {
        // SAFETY: the kernel provides a valid context, and the helper only reads the caller's `length` bytes.
        let result = unsafe { bpf_skb_store_bytes(self.context, position, bytes.cast(), length, flags) };
        if result == 0 { Some(()) } else { None }
    }

    /// Chooses the target of the verdict `TC_ACT_REDIRECT`.
    #[inline(always)]
    pub fn send_back(self) -> Option<()> {
        let [first, second] = token();
        let direction = if is_egress() { BPF_F_INGRESS } else { 0 };
        // SAFETY: the kernel provides a valid context.
        let verdict = unsafe {
            (&raw mut (*self.context).cb[TOKEN_WORD]).write_volatile(first);
            (&raw mut (*self.context).cb[TOKEN_WORD + 1]).write_volatile(second);
            bpf_redirect(interface(self.context), direction)
        };
        if verdict as i32 == TC_ACT_REDIRECT { Some(()) } else { None }
    }
}
