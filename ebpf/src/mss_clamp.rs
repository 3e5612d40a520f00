//! A program at tc egress that lowers the MSS in a VIP's SYN-ACKs, which leave a backend without passing a balancer.
//!
//! It also drops a packet to such a VIP that the node routes back out of the receiving interface. That happens while kube-proxy has no
//! rule for the VIP, and the packet would circle until its TTL ends. It drops the kernel's ICMP redirect for that packet too,
//! which would send a client on the LAN to the node's gateway for minutes.
//!
//! Finally, it drops a reset for a connection that another backend may have. In both cases it removes any entry of the flow table that kept the
//! segment here, so that the client's next packet can reach that backend.

use aya_ebpf::macros::classifier;
use aya_ebpf::programs::TcContext;
use sluice_abi::{ClientEnd, FlowKey};

use crate::balance::claims;
use crate::barrier::opaque;
use crate::flow_table::answered;
use crate::maps::{VIP_MSS, VIP_SYNS};
use crate::packet::{address, ether_type, mapped, protocol};

/// `TCX_NEXT` and `TC_ACT_UNSPEC`: the next program runs.
const CONTINUE: i32 = -1;
/// `TCX_DROP` and `TC_ACT_SHOT`.
const DROP: i32 = 2;

/// Offsets from the start of a frame without VLAN tags and IP options.
const ETHER_TYPE: usize = 12;
const NETWORK: usize = 14;
const IPV4_FRAGMENT: usize = NETWORK + 6;
const IPV4_PROTOCOL: usize = NETWORK + 9;
const IPV4_SOURCE: usize = NETWORK + 12;
const IPV4_DESTINATION: usize = NETWORK + 16;
const IPV4_TRANSPORT: usize = NETWORK + 20;
const IPV6_NEXT_HEADER: usize = NETWORK + 6;
const IPV6_SOURCE: usize = NETWORK + 8;
const IPV6_DESTINATION: usize = NETWORK + 24;
const IPV6_TRANSPORT: usize = NETWORK + 40;
/// The destination of the packet that an ICMP redirect quotes behind its own eight bytes.
const QUOTED_DESTINATION: usize = IPV4_TRANSPORT + 8 + 16;

/// Offsets from the TCP header.
const TCP_DESTINATION_PORT: usize = 2;
const TCP_DATA_OFFSET: usize = 12;
const TCP_FLAGS: usize = 13;
const TCP_CHECKSUM: usize = 16;
const TCP_OPTIONS: usize = 20;

/// The first byte of an IPv4 header without options.
const PLAIN_IPV4: u8 = 0x45;
const ICMP_REDIRECT: u8 = 5;
const SYN_ACK: u8 = 0x12;

/// The kinds of TCP options.
const END_OF_OPTIONS: u8 = 0;
const NO_OPERATION: u8 = 1;
const MSS: u8 = 2;
const MSS_OPTION_BYTES: usize = 4;
/// Common stacks put the MSS first.
const MAX_OPTIONS: usize = 8;

#[classifier]
#[inline(always)]
pub fn sluice_clamp(context: TcContext) -> i32 {
    if is_routed_back(&context) {
        if let Some(key) = claims::key_of_routed_segment(&context) {
            answered::forget(FlowKey::from_hash(key));
        }
        return DROP;
    }
    if is_redirect(&context) {
        return DROP;
    }
    if let Some(key) = claims::key_of_reset(&context) {
        answered::forget(FlowKey::from_hash(key));
        return DROP;
    }
    clamp(&context);
    CONTINUE
}

/// Whether a packet to a VIP leaves by the interface that received it.
#[inline(always)]
fn is_routed_back(context: &TcContext) -> bool {
    // SAFETY: the kernel passes a valid context.
    let buffer = unsafe { &*context.skb.skb };
    if buffer.ingress_ifindex != buffer.ifindex {
        return false;
    }
    destination(context).is_some_and(|destination| is_vip(&destination))
}

/// Returns the destination as a key of `VIP_MSS`.
#[inline(always)]
fn destination(context: &TcContext) -> Option<[u64; 2]> {
    match u16::from_be(context.load(ETHER_TYPE).ok()?) as u32 {
        ether_type::IPV4 => Some(ipv4_key(context.load(IPV4_DESTINATION).ok()?)),
        ether_type::IPV6 => context.load(IPV6_DESTINATION).ok(),
        _ => None,
    }
}

/// Whether the packet is an ICMP redirect for a VIP. An IPv6 redirect needs a client that uses the node as its router, so only IPv4
/// matters.
#[inline(always)]
fn is_redirect(context: &TcContext) -> bool {
    let Some(bytes) = first_bytes::<{ QUOTED_DESTINATION + 4 }>(context) else { return false };
    let is_ipv4 = ether_type_of(bytes) == ether_type::IPV4 && bytes[NETWORK] == PLAIN_IPV4;
    if !is_ipv4 || bytes[IPV4_PROTOCOL] as u32 != protocol::ICMP || bytes[IPV4_TRANSPORT] != ICMP_REDIRECT {
        return false;
    }
    let [.., a, b, c, d] = *bytes;
    is_vip(&mapped(u32::from_be_bytes([a, b, c, d])).map(u64::to_be))
}

#[inline(always)]
fn is_vip(key: &[u64; 2]) -> bool {
    VIP_MSS.get_ptr(key).is_some()
}

/// Turns an IPv4 address in network byte order into a key of `VIP_MSS`.
#[inline(always)]
fn ipv4_key(address: u32) -> [u64; 2] {
    mapped(u32::from_be(address)).map(u64::to_be)
}

/// Returns the start of the frame, if the first buffer has this many bytes.
#[inline(always)]
fn first_bytes<const BYTES: usize>(context: &TcContext) -> Option<&[u8; BYTES]> {
    if context.data() + BYTES > context.data_end() {
        return None;
    }
    // SAFETY: the bounds are checked.
    Some(unsafe { &*(context.data() as *const [u8; BYTES]) })
}

#[inline(always)]
fn ether_type_of<const BYTES: usize>(bytes: &[u8; BYTES]) -> u32 {
    u16::from_be_bytes([bytes[ETHER_TYPE], bytes[ETHER_TYPE + 1]]) as u32
}

/// Lowers the MSS if the packet is a VIP's SYN-ACK. Returns `None` if it does not.
#[inline(always)]
fn clamp(context: &TcContext) -> Option<()> {
    // The headers of a SYN-ACK with an MSS are at least this long.
    let bytes = first_bytes::<{ IPV4_TRANSPORT + TCP_OPTIONS + MSS_OPTION_BYTES }>(context)?;
    let (transport, is_v6) = match ether_type_of(bytes) {
        ether_type::IPV4
            if bytes[NETWORK] == PLAIN_IPV4
                && bytes[IPV4_PROTOCOL] as u32 == protocol::TCP
                && bytes[IPV4_TRANSPORT + TCP_FLAGS] & SYN_ACK == SYN_ACK =>
        {
            // The mask removes the reserved flag and Don't Fragment. More Fragments and the offset remain.
            let is_fragment = bytes[IPV4_FRAGMENT] & 0x3f | bytes[IPV4_FRAGMENT + 1] != 0;
            if is_fragment {
                return None;
            }
            (IPV4_TRANSPORT, false)
        }
        ether_type::IPV6 if bytes[IPV6_NEXT_HEADER] as u32 == protocol::TCP => (IPV6_TRANSPORT, true),
        _ => return None,
    };
    let [data_offset, flags] = context.load::<[u8; 2]>(transport + TCP_DATA_OFFSET).ok()?;
    if flags & SYN_ACK != SYN_ACK {
        return None;
    }
    let max_mss = max_mss(context, transport, is_v6)?;

    let mut option = transport + TCP_OPTIONS;
    let options_end = transport + (data_offset >> 4) as usize * 4;
    for _ in 0..MAX_OPTIONS {
        if option + MSS_OPTION_BYTES > options_end {
            return None;
        }
        let [kind, size, high, low] = context.load::<[u8; MSS_OPTION_BYTES]>(option).ok()?;
        if kind == MSS && size == MSS_OPTION_BYTES as u8 {
            return lower(context, transport, option + 2, u16::from_be_bytes([high, low]), max_mss);
        }
        option = opaque((option + option_length(kind, size)?) as u64) as usize;
    }
    None
}

/// Returns `None` at the end of the options, and for a malformed option.
#[inline(always)]
fn option_length(kind: u8, size: u8) -> Option<usize> {
    if kind == NO_OPERATION {
        return Some(1);
    }
    // The size includes the two bytes of the kind and the size.
    if size < 2 || kind == END_OF_OPTIONS {
        return None;
    }
    Some(size as usize)
}

/// Returns the largest MSS for a SYN-ACK. Its source is not the VIP yet if a later program translates it, so the client's SYN then
/// identifies the VIP.
#[inline(always)]
fn max_mss(context: &TcContext, transport: usize, is_v6: bool) -> Option<u16> {
    let [source, destination]: [[u64; 2]; 2] = if is_v6 {
        context.load(IPV6_SOURCE).ok()?
    } else {
        [ipv4_key(context.load(IPV4_SOURCE).ok()?), ipv4_key(context.load(IPV4_DESTINATION).ok()?)]
    };
    let port = u16::from_be(context.load(transport + TCP_DESTINATION_PORT).ok()?) as u64;
    let client = ClientEnd { address: address(destination.map(u64::from_be)), port };
    // SAFETY: the values are plain numbers, and the kernel aligns them to eight bytes.
    unsafe {
        let by_syn = || VIP_MSS.get(&*VIP_SYNS.get_ptr(&client)?.cast::<[u64; 2]>());
        VIP_MSS.get(&source).or_else(by_syn).map(|size| *size as u16)
    }
}

/// Replaces the MSS at `offset` if the new one is lower.
#[inline(always)]
fn lower(context: &TcContext, transport: usize, offset: usize, old: u16, new: u16) -> Option<()> {
    if new >= old {
        return None;
    }
    context.store(offset, &new.to_be(), 0).ok()?;
    // The checksum adds a number at an odd offset with its bytes swapped.
    let summed = |value: u16| if offset % 2 == 0 { value.to_be() } else { value.to_le() } as u64;
    context.l4_csum_replace(transport + TCP_CHECKSUM, summed(old), summed(new), 2).ok()
}
