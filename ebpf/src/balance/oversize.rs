//! Handles packets that are too large for the tunnel, as a router would.
//!
//! The sender of an IPv6 packet, or of an IPv4 packet with "don't fragment", gets an ICMP error with the size that fits. The agent
//! fragments other IPv4 packets.

use aya_ebpf::bindings::xdp_action::{XDP_DROP, XDP_PASS, XDP_TX};
use aya_ebpf::bindings::xdp_md;
use aya_ebpf::helpers::generated::{bpf_xdp_adjust_head, bpf_xdp_adjust_tail};
use sluice_abi::{Diverted, FRAGMENT_ETHER_TYPE, Feature, Target};

use super::ping::{ipv4_reply, ipv6_reply};
use crate::balancer_scratch::{ICMP_BUCKETS, Rate, Scratch};
use crate::barrier::opaque;
use crate::constants::{enabled, limit_seed};
use crate::frame::{Access, Frame};
use crate::hash::mix;
use crate::image::Image;
use crate::ip_header::{checksum, swapped};
use crate::packet::{Packet, header_length, protocol};
use crate::scratch;
use crate::tunnel::headers::ETHERNET;

/// The limit on ICMP errors, for each CPU and each bucket of clients.
const ICMP_RATE: Rate = Rate { per_second: 200, burst: 50 };
/// The limit on the packets that each CPU hands to the agent.
const FRAGMENTING_RATE: Rate = Rate { per_second: 20_000, burst: 256 };
/// Bytes of the packet that an error quotes. They include a QUIC connection ID.
const QUOTE_BYTES: u32 = 128;
/// Bytes of the ICMP message.
const MESSAGE_BYTES: u32 = 8 + QUOTE_BYTES;
const IPV4_ERROR_BYTES: u32 = header_length::IPV4 + MESSAGE_BYTES;
const IPV6_ERROR_BYTES: u32 = header_length::IPV6 + MESSAGE_BYTES;
/// The error is built in the scratch words: the IP header ends at this word, and the ICMP message begins there.
const ICMP_START: usize = 10;
/// The words at which the IPv6 addresses, the IPv4 header and the quote begin. The IPv6 header begins at word 0.
const IPV6_ADDRESSES: usize = 2;
const IPV4_START: usize = 5;
const QUOTE_START: usize = ICMP_START + 2;
/// The type and the code of each error, as the low half of a little-endian word.
const PACKET_TOO_BIG: u32 = 2;
const FRAGMENTATION_NEEDED: u32 = 3 | 4 << 8;
/// The offset of the flags in an IPv4 header.
const IPV4_FLAGS: usize = 6;
const DONT_FRAGMENT: u8 = 0x40;
/// The first byte of an IPv4 header without options.
const PLAIN_IPV4: u32 = 0x45;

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
    let Some(scratch) = scratch::balancer() else { return XDP_DROP };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Balancer) {
        return XDP_DROP;
    }

    // SAFETY: the element is this CPU's own while the program runs.
    let scratch = unsafe { &mut *scratch };

    let frame = Frame::new(context).by(Access::Helper);
    let flags = frame.read::<u8>(packet.network_offset() + IPV4_FLAGS);
    if packet.is_v6() || flags.is_none_or(|flags| flags & DONT_FRAGMENT != 0) {
        let mtu = (target.hop.mtu as u32).saturating_sub(target.overhead());
        send_error(frame, packet, scratch, mtu).map_or(XDP_DROP, |()| XDP_TX)
    } else {
        divert(frame, packet, scratch, target, entropy, signal).map_or(XDP_DROP, |()| XDP_PASS)
    }
}

/// Replaces the packet with "fragmentation needed" (RFC 1191) or "packet too big" (RFC 4443).
#[inline(always)]
fn send_error(frame: Frame, packet: &Packet, scratch: &mut Scratch, mtu: u32) -> Option<()> {
    let network = packet.network;
    let is_v6 = packet.is_v6();

    let client_hash = mix(packet.source[0] ^ limit_seed(), packet.source[1]);
    let bucket = opaque(client_hash >> 32) as usize % ICMP_BUCKETS;
    // An ICMP packet gets no error, and neither does a packet that is shorter than the error.
    let is_allowed = !packet.has_icmp_header()
        && packet.end - network >= IPV6_ERROR_BYTES
        && (packet.test_run != 0 || scratch.icmp[bucket].take(ICMP_RATE));
    let words = &mut scratch.words;
    if !is_allowed || !frame.load(network, words[QUOTE_START..].as_mut_ptr().cast(), QUOTE_BYTES) {
        return None;
    }

    words[ICMP_START + 1] = mtu.to_be();
    let sum = |words: &[u32]| words.iter().map(|word| *word as u64).sum::<u64>();
    let body_sum = sum(&words[ICMP_START + 1..]);

    let length = if is_v6 {
        // SAFETY: the first ten words are 40 bytes.
        unsafe { words.as_mut_ptr().cast::<[u64; 5]>().write_unaligned(ipv6_reply(packet, MESSAGE_BYTES)) };
        let pseudo_header =
            sum(&words[IPV6_ADDRESSES..ICMP_START]) + swapped(MESSAGE_BYTES + protocol::ICMPV6) as u64;
        words[ICMP_START] = PACKET_TOO_BIG | checksum(body_sum + pseudo_header + PACKET_TOO_BIG as u64) << 16;
        frame.store(network, words.as_ptr().cast(), IPV6_ERROR_BYTES).then_some(IPV6_ERROR_BYTES)?
    } else {
        let version_and_length = PLAIN_IPV4 | swapped(IPV4_ERROR_BYTES) << 16;
        // The header takes the words from `IPV4_START` on.
        [words[5], words[6], words[7], words[8], words[9]] = ipv4_reply(packet, version_and_length, 0);
        words[ICMP_START] = FRAGMENTATION_NEEDED | checksum(body_sum + FRAGMENTATION_NEEDED as u64) << 16;
        frame
            .store(network, words[IPV4_START..].as_ptr().cast(), IPV4_ERROR_BYTES)
            .then_some(IPV4_ERROR_BYTES)?
    };
    frame.swap_macs()?;

    let growth = (network + length) as i32 - frame.length() as i32;
    // SAFETY: the kernel provides a valid context.
    if unsafe { bpf_xdp_adjust_tail(frame.context(), growth) } != 0 {
        return None;
    }
    Some(())
}

/// Hands the packet to the agent, behind a header that says where to send the fragments.
#[inline(always)]
fn divert(
    frame: Frame,
    packet: &Packet,
    scratch: &mut Scratch,
    target: &Target,
    entropy: u32,
    signal: u32,
) -> Option<()> {
    if packet.test_run == 0 && !scratch.fragmenting.take(FRAGMENTING_RATE) {
        return None;
    }

    let macs = frame.read::<[u32; 3]>(0)?;
    let headroom = (ETHERNET + size_of::<Diverted>()) as i32 - packet.network as i32;
    // SAFETY: the kernel provides a valid context.
    if unsafe { bpf_xdp_adjust_head(frame.context(), -headroom) } != 0 {
        return None;
    }
    frame.write(0, macs)?;
    frame.write(size_of_val(&macs), FRAGMENT_ETHER_TYPE.to_be())?;

    let cookie = Image::current()?.header().cookie;
    let signal_and_entropy = (entropy as u64) << 32 | signal as u64;
    frame.write(ETHERNET, [cookie, signal_and_entropy])?;
    let target_offset = (ETHERNET + core::mem::offset_of!(Diverted, target)) as u32;
    let is_stored = frame.store(target_offset, (&raw const *target).cast(), size_of::<Target>() as u32);
    if is_stored { Some(()) } else { None }
}
