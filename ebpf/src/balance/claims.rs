//! Recognises the resets that this node must not send: those after an incomplete search, and those of a segment that the node has claimed by mistake.
//!
//! TCP answers a segment of an unknown connection with a reset that has no ACK flag, and whose sequence number is the segment's
//! acknowledgment number (RFC 9293, section 3.10.7). That number therefore links the reset to the segment, whatever a Service proxy does
//! to addresses and ports.

use aya_ebpf::helpers::generated::bpf_ktime_get_coarse_ns;
use aya_ebpf::programs::TcContext;
use sluice_abi::handshake::TICK_SHIFT;
use sluice_abi::{Claim, MAX_CLAIMS};

use crate::maps::CLAIMS;
use crate::packet::{ether_type, protocol};

/// Offsets from the start of a frame without VLAN tags and IP options.
const ETHER_TYPE: usize = 12;
const NETWORK: usize = 14;
const IPV4_TRANSPORT: usize = NETWORK + 20;
const IPV6_TRANSPORT: usize = NETWORK + 40;
/// Offsets from the IP header.
const IPV4_PROTOCOL: usize = 9;
const IPV6_NEXT_HEADER: usize = 6;
/// Offsets from the TCP header.
const TCP_SEQUENCE: usize = 4;
const TCP_ACKNOWLEDGMENT: usize = 8;
const TCP_FLAGS: usize = 13;

/// The first byte of an IPv4 header without options.
const PLAIN_IPV4: u8 = 0x45;
/// The range of the first byte of an IPv6 header.
const FIRST_IPV6: u8 = 0x60;
const LAST_IPV6: u8 = 0x6f;
/// A claim lasts 134 to 268 ms. Later resets pass, so a client still learns of a lost connection.
const MAX_AGE_TICKS: u32 = 1;
const RST: u8 = 0x04;
const ACK: u8 = 0x10;

/// Notes that the flow with this hash has kept a segment on this node. The hash is 0 after an incomplete search.
#[inline(always)]
pub fn note(key: u64, acknowledgment: u32) {
    if let Some(claim) = CLAIMS.get_ptr_mut(acknowledgment % MAX_CLAIMS) {
        // SAFETY: plain numbers, which other CPUs may overwrite.
        unsafe { claim.write_volatile(Claim { key, acknowledgment, time: now() }) };
    }
}

/// Returns the noted key for a departing reset.
#[inline(always)]
pub fn key_of_reset(context: &TcContext) -> Option<u64> {
    const PREFIX_BYTES: usize = IPV4_TRANSPORT + TCP_FLAGS + 1;
    if context.data() + PREFIX_BYTES > context.data_end() {
        return None;
    }
    // SAFETY: the bounds are checked.
    let bytes = unsafe { &*(context.data() as *const [u8; PREFIX_BYTES]) };

    let transport = match u16::from_be_bytes([bytes[ETHER_TYPE], bytes[ETHER_TYPE + 1]]) as u32 {
        ether_type::IPV4
            if bytes[NETWORK] == PLAIN_IPV4
                && bytes[NETWORK + IPV4_PROTOCOL] as u32 == protocol::TCP
                && bytes[IPV4_TRANSPORT + TCP_FLAGS] & RST != 0 =>
        {
            IPV4_TRANSPORT
        }
        ether_type::IPV6 if bytes[NETWORK + IPV6_NEXT_HEADER] as u32 == protocol::TCP => IPV6_TRANSPORT,
        _ => return None,
    };
    let flags = context.load::<u8>(transport + TCP_FLAGS).ok()?;
    if flags & (RST | ACK) != RST {
        return None;
    }

    let sequence = u32::from_be(context.load(transport + TCP_SEQUENCE).ok()?);
    find(sequence)
}

/// Returns the noted key for a client's segment that the node routes back out.
#[inline(always)]
pub fn key_of_routed_segment(context: &TcContext) -> Option<u64> {
    let is_tcp =
        |field| context.load::<u8>(NETWORK + field).is_ok_and(|number| number as u32 == protocol::TCP);
    let transport = match context.load::<u8>(NETWORK).ok()? {
        PLAIN_IPV4 if is_tcp(IPV4_PROTOCOL) => IPV4_TRANSPORT,
        FIRST_IPV6..=LAST_IPV6 if is_tcp(IPV6_NEXT_HEADER) => IPV6_TRANSPORT,
        _ => return None,
    };
    let acknowledgment = u32::from_be(context.load(transport + TCP_ACKNOWLEDGMENT).ok()?);
    find(acknowledgment)
}

#[inline(always)]
fn find(acknowledgment: u32) -> Option<u64> {
    // SAFETY: plain numbers, which other CPUs may overwrite.
    let claim = unsafe { CLAIMS.get_ptr(acknowledgment % MAX_CLAIMS)?.read_volatile() };
    (claim.acknowledgment == acknowledgment && now().wrapping_sub(claim.time) <= MAX_AGE_TICKS)
        .then_some(claim.key)
}

#[inline(always)]
fn now() -> u32 {
    // SAFETY: a helper without arguments.
    (unsafe { bpf_ktime_get_coarse_ns() } >> TICK_SHIFT) as u32
}
