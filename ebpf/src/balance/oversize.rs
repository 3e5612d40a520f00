//! Handles packets that are too large for the tunnel, as a router would.
//!
//! The sender of an IPv6 packet, or of an IPv4 packet with "don't fragment", gets an ICMP error with the size that fits. The agent
//! fragments other IPv4 packets.

use aya_ebpf::bindings::xdp_action::{XDP_DROP, XDP_PASS, XDP_TX};
use aya_ebpf::bindings::xdp_md;
use aya_ebpf::helpers::generated::{bpf_xdp_adjust_head, bpf_xdp_adjust_tail};
use sluice_abi::{Diverted, FRAGMENT_ETHER_TYPE, Feature, Target};

use super::ping::{ipv4_reply, ipv6_reply};
use crate::balancer_scratch::{ICMP_BUCKETS, Scratch};
use crate::barrier::opaque;
use crate::constants::{enabled, limit_seed};
use crate::frame::{Access, Frame};
use crate::hash::mix;
use crate::image::Image;
use crate::packet::{Packet, SPECIAL, protocol};
use crate::scratch;
use crate::tunnel::headers::{ETHERNET, checksum, swapped};

/// Limits on each CPU, in packets per second and as a burst. The first applies to each bucket of clients.
const ICMP_RATE: (u64, u64) = (200, 50);
const FRAGMENTING_RATE: (u64, u64) = (20_000, 256);
/// Bytes of the packet that an error quotes. They include a QUIC connection ID.
const QUOTE: u32 = 128;
/// Bytes of the ICMP message.
const MESSAGE: u32 = 8 + QUOTE;
/// The error is built in the scratch words: the IP header ends at this word, and the ICMP message begins there.
const ICMP: usize = 10;
const DONT_FRAGMENT: u8 = 0x40;

/// Returns `XDP_TX` for an ICMP error, `XDP_PASS` for a packet that the agent fragments, or `XDP_DROP`.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn handle_oversize(
    context: *mut xdp_md,
    packet: *const Packet,
    target: *const Target,
    entropy: u32,
    signal: u32,
) -> u32 {
    // SAFETY: the caller passes valid pointers. The verifier requires the null checks.
    let (Some(packet), Some(target)) = (unsafe { (packet.as_ref(), target.as_ref()) }) else {
        return XDP_DROP;
    };
    // Older kernels verify this function whether it is called or not.
    let Some(scratch) = scratch::balancer().filter(|_| enabled(Feature::Balancer)) else {
        return XDP_DROP;
    };
    // SAFETY: the element is this CPU's own while the program runs.
    let (frame, scratch) = (Frame::new(context).by(Access::Helper), unsafe { &mut *scratch });
    let flags = frame.read::<u8>((packet.network as usize & 0x1f) + 6);
    if packet.is_v6() || flags.is_none_or(|flags| flags & DONT_FRAGMENT != 0) {
        let mtu = (target.hop.mtu as u32).saturating_sub(target.overhead());
        send_error(frame, packet, scratch, mtu).map_or(XDP_DROP, |()| XDP_TX)
    } else {
        divert(frame, packet, scratch, target, (entropy, signal)).map_or(XDP_DROP, |()| XDP_PASS)
    }
}

/// Replaces the packet with "fragmentation needed" (RFC 1191) or "packet too big" (RFC 4443).
#[inline(always)]
fn send_error(frame: Frame, packet: &Packet, scratch: &mut Scratch, mtu: u32) -> Option<()> {
    let bucket = opaque(mix(packet.source[0] ^ limit_seed(), packet.source[1]) >> 32) as usize % ICMP_BUCKETS;
    let is_allowed = packet.icmp & SPECIAL != 0
        && packet.end - packet.network >= 40 + MESSAGE
        && (packet.staged != 0 || scratch.icmp[bucket].take(ICMP_RATE.0, ICMP_RATE.1));
    let words = &mut scratch.words;
    (is_allowed && frame.load(packet.network, words[ICMP + 2..].as_mut_ptr().cast(), QUOTE)).then_some(())?;
    words[ICMP + 1] = mtu.to_be();
    let sum = |words: &[u32]| words.iter().map(|word| *word as u64).sum::<u64>();
    let message = sum(&words[ICMP + 1..]);
    let length = if packet.is_v6() {
        // SAFETY: the first ten words are 40 bytes.
        unsafe { words.as_mut_ptr().cast::<[u64; 5]>().write_unaligned(ipv6_reply(packet, MESSAGE)) };
        let pseudo_header = sum(&words[2..ICMP]) + swapped(MESSAGE + protocol::ICMPV6) as u64;
        words[ICMP] = 2 | checksum(message + pseudo_header + 2) << 16;
        frame.store(packet.network, words.as_ptr().cast(), 40 + MESSAGE).then_some(40 + MESSAGE)?
    } else {
        const TYPE_AND_CODE: u32 = 3 | 4 << 8;
        [words[5], words[6], words[7], words[8], words[9]] =
            ipv4_reply(packet, 0x45 | swapped(20 + MESSAGE) << 16, 0);
        words[ICMP] = TYPE_AND_CODE | checksum(message + TYPE_AND_CODE as u64) << 16;
        frame.store(packet.network, words[5..].as_ptr().cast(), 20 + MESSAGE).then_some(20 + MESSAGE)?
    };
    frame.swap_macs()?;
    let change = (packet.network + length) as i32 - frame.length() as i32;
    // SAFETY: the kernel provides a valid context.
    (unsafe { bpf_xdp_adjust_tail(frame.context(), change) } == 0).then_some(())
}

/// Hands the packet to the agent, behind a header that says where to send the fragments.
#[inline(always)]
fn divert(
    frame: Frame,
    packet: &Packet,
    scratch: &mut Scratch,
    target: &Target,
    (entropy, signal): (u32, u32),
) -> Option<()> {
    (packet.staged != 0 || scratch.fragmenting.take(FRAGMENTING_RATE.0, FRAGMENTING_RATE.1)).then_some(())?;
    let macs = frame.read::<[u32; 3]>(0)?;
    let room = (ETHERNET + size_of::<Diverted>()) as i32 - packet.network as i32;
    // SAFETY: the kernel provides a valid context.
    (unsafe { bpf_xdp_adjust_head(frame.context(), -room) } == 0).then_some(())?;
    frame.write(0, macs)?;
    frame.write(12, FRAGMENT_ETHER_TYPE.to_be())?;
    frame.write(ETHERNET, [Image::current()?.header().cookie, (entropy as u64) << 32 | signal as u64])?;
    let place = (ETHERNET + core::mem::offset_of!(Diverted, target)) as u32;
    frame.store(place, (&raw const *target).cast(), size_of::<Target>() as u32).then_some(())
}
