//! Puts any packet into a tunnel. `fast_path/balance.rs` has a shortcut for the common ones.

use aya_ebpf::bindings::xdp_action::{XDP_ABORTED, XDP_TX};
use aya_ebpf::bindings::xdp_md;
use aya_ebpf::helpers::{bpf_redirect, bpf_xdp_adjust_head};
use sluice_abi::{Feature, Target, target};

use super::headers::{self, ETHERNET, Inner};
use super::inner_sum::implied_sum;
use crate::barrier::opaque;
use crate::constants::enabled;
use crate::frame::{Access, Frame};
use crate::packet::{Packet, header_length};

const MACS: usize = 12;
const TAG: usize = 4;
/// [`count_hop`] reads and changes this many bytes of the inner IP header.
const EDITED_BYTES: u32 = 12;

/// Returns the verdict that sends the packet to `target`, or `XDP_ABORTED` if the frame has no room for the headers.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn encapsulate(
    context: *mut xdp_md,
    packet: *const Packet,
    target: *const Target,
    entropy: u32,
    signal: u32,
) -> u32 {
    // SAFETY: the caller passes valid pointers. The verifier requires the null checks.
    let (Some(packet), Some(target)) = (unsafe { (packet.as_ref(), target.as_ref()) }) else {
        return XDP_ABORTED;
    };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Balancer) {
        return XDP_ABORTED;
    }

    let inner =
        Inner { is_v6: packet.is_v6(), size: packet.end - packet.network, class: 0, entropy, signal, sum: 0 };
    // The kind of access is chosen once. The verifier would otherwise walk every combination of direct and copied accesses.
    let frame = Frame::new(context);
    let written = if frame.first_length() >= packet.network + EDITED_BYTES {
        write(frame.by(Access::FirstBuffer), packet, inner, target)
    } else {
        write(frame.by(Access::Helper), packet, inner, target)
    };
    match written {
        None => XDP_ABORTED,
        // A test run has no other interfaces.
        Some(()) if packet.test_run != 0 || target.hop.ifindex == packet.ingress => XDP_TX,
        // SAFETY: the helper takes no pointers.
        Some(()) => unsafe { bpf_redirect(target.hop.ifindex, 0) as u32 },
    }
}

/// Counts the hop, makes room in front of the packet, and writes the outer headers there.
#[inline(always)]
fn write(frame: Frame, packet: &Packet, inner: Inner, target: &Target) -> Option<()> {
    let network = packet.network_offset();
    let inner = Inner { class: count_hop(frame, network, &inner, packet)?, ..inner };
    let inner = Inner { sum: implied_sum(frame, network, inner.is_v6, target), ..inner };

    // Discard the incoming VLAN tags, which apply only to the path from the client.
    let tag = target.hop.tag;
    let link_header = if tag == 0 { ETHERNET } else { ETHERNET + TAG };
    let headroom = link_header as i32 + target.overhead() as i32 - network as i32;
    // SAFETY: the kernel provides a valid context.
    if unsafe { bpf_xdp_adjust_head(frame.context(), -headroom) } != 0 {
        return None;
    }

    let (first_macs, last_macs) = headers::macs(target);
    frame.write(0, first_macs)?;
    frame.write(size_of::<u64>(), last_macs)?;
    if tag != 0 {
        frame.write(MACS, tag.to_be())?;
    }
    let is_v6 = target.flags & target::IPV6 != 0;
    // The barrier keeps the bounds check on the pointer that is written, which the verifier needs for a variable offset.
    frame.write(opaque((link_header - size_of::<u16>()) as u64) as usize, headers::ether_type_of(is_v6))?;

    let transport = if is_v6 {
        frame.write(link_header, inner.ipv6(target))?;
        link_header + header_length::IPV6 as usize
    } else {
        frame.write(link_header, inner.ipv4(target))?;
        link_header + header_length::IPV4 as usize
    };
    if target.flags & target::GUE != 0 { frame.write(transport, inner.udp(target)) } else { Some(()) }
}

/// Counts one hop in the inner header, unless the packet has come out of a tunnel. Returns the traffic class.
#[inline(always)]
fn count_hop(frame: Frame, network: usize, inner: &Inner, packet: &Packet) -> Option<u32> {
    let [first, second, third] = frame.read::<[u32; 3]>(network)?;
    if packet.decapsulated == 0 {
        // The hop limit is the last byte of IPv6's second word, and the TTL is the first byte of IPv4's third word.
        let (offset, word) =
            if inner.is_v6 { (4, second.wrapping_sub(1 << 24)) } else { (8, headers::decrement_ttl(third)) };
        frame.write(network + offset, word)?;
    }
    let class_shift = if inner.is_v6 { 20 } else { 16 };
    Some(u32::from_be(first) >> class_shift & 0xff)
}
