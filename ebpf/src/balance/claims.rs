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

const NETWORK: usize = 14;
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
pub fn refuted(context: &TcContext) -> Option<u64> {
    // SAFETY: the bounds are checked. The flags of TCP over IPv4 end at byte 48.
    let start = (context.data() + 48 <= context.data_end())
        .then(|| unsafe { &*(context.data() as *const [u8; 48]) })?;
    let transport = match u16::from_be_bytes([start[12], start[13]]) as u32 {
        ether_type::IPV4
            if start[14] == 0x45 && start[23] as u32 == protocol::TCP && start[47] & RST != 0 =>
        {
            NETWORK + 20
        }
        ether_type::IPV6 if start[20] as u32 == protocol::TCP => NETWORK + 40,
        _ => return None,
    };
    (context.load::<u8>(transport + 13).ok()? & (RST | ACK) == RST).then_some(())?;
    find(u32::from_be(context.load(transport + 4).ok()?))
}

/// Returns the noted key for a client's segment that the node routes back out.
#[inline(always)]
pub fn unserved(context: &TcContext) -> Option<u64> {
    let is_tcp = |at| context.load::<u8>(NETWORK + at).is_ok_and(|number| number as u32 == protocol::TCP);
    let transport = match context.load::<u8>(NETWORK).ok()? {
        0x45 if is_tcp(9) => NETWORK + 20,
        0x60..=0x6f if is_tcp(6) => NETWORK + 40,
        _ => return None,
    };
    find(u32::from_be(context.load(transport + 8).ok()?))
}

#[inline(always)]
fn find(acknowledgment: u32) -> Option<u64> {
    // SAFETY: plain numbers, which other CPUs may overwrite.
    let claim = unsafe { CLAIMS.get_ptr(acknowledgment % MAX_CLAIMS)?.read_volatile() };
    // A claim lasts 134 to 268 ms. Later resets pass, so a client still learns of a lost connection.
    (claim.acknowledgment == acknowledgment && now().wrapping_sub(claim.time) <= 1).then_some(claim.key)
}

#[inline(always)]
fn now() -> u32 {
    // SAFETY: a helper without arguments.
    (unsafe { bpf_ktime_get_coarse_ns() } >> TICK_SHIFT) as u32
}
