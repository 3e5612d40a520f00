//! The limits on replies that do not depend on their kind. `ebpf/abi/src/reply.rs` describes the maps.

use sluice_abi::reply::{self, Tokens};
use sluice_abi::{NETWORK_BUCKETS, REPLIES_PER_NETWORK};

use crate::barrier::{opaque, prefetch};
use crate::clock::jiffies_ns;
use crate::direct_value::direct_value;
use crate::frame::{Frame, interface};
use crate::hash::address_hash;
use crate::maps::{REPLIES, REPLY_TOKENS};

/// The bucket that limits the replies to a /24 or a /48, so that forged packets cannot flood a third party.
///
/// It has no lock, so a race lets one more reply pass.
pub struct NetworkBucket(*mut u16);

impl NetworkBucket {
    #[inline(always)]
    pub fn of_source(is_v6: bool, [high, low]: [u64; 2]) -> NetworkBucket {
        let network = if is_v6 { [high >> 16, 0] } else { [0, low as u32 as u64 >> 8] };
        let index = opaque(address_hash(network) >> 32) as usize % NETWORK_BUCKETS as usize;
        // SAFETY: an element of the map's value.
        NetworkBucket(unsafe { &raw mut (*tokens()).networks[index] })
    }

    #[inline(always)]
    pub fn prefetch(self) {
        // SAFETY: the word is in the map.
        unsafe { prefetch(self.0) }
    }

    /// Returns the number of replies by which the bucket is short of full.
    #[inline(always)]
    pub fn debt(&self) -> u64 {
        let now = centiseconds();
        // SAFETY: an aligned word of the map.
        let debt = unsafe { self.0.read_volatile() }.wrapping_sub(now) as u64;
        unless_wrapped(debt, REPLIES_PER_NETWORK)
    }

    /// Takes the token for a reply. Returns false if the bucket is empty.
    ///
    /// A bucket that has been idle for so long that its time wraps seems to be in debt for a second.
    #[inline(always)]
    pub fn take(self) -> bool {
        let now = centiseconds();
        // SAFETY: an aligned word of the map.
        let debt = unsafe { self.0.read_volatile() }.wrapping_sub(now) as u64;
        // The debt counts replies, because each costs one unit. A higher debt than the limit is a time that has wrapped around.
        let has_token = debt != REPLIES_PER_NETWORK;
        if has_token {
            let new_debt = 1 + unless_wrapped(debt, REPLIES_PER_NETWORK) as u16;
            // SAFETY: as above.
            unsafe { self.0.write_volatile(now.wrapping_add(new_debt)) };
        }
        has_token
    }

    #[inline(always)]
    pub fn refund(self, replies: u16) {
        // SAFETY: an aligned word of the map.
        unsafe { self.0.write_volatile(self.0.read_volatile().wrapping_sub(replies)) };
    }
}

/// Returns the time in units of 10 ms: 429 / 2^32 is about 1 / 10^7.
#[inline(always)]
fn centiseconds() -> u16 {
    ((jiffies_ns() >> 16) * 429 >> 16) as u16
}

/// Returns the debt, or 0 if it exceeds `max_debt` because it has wrapped around. A branch would double the verifier's work.
#[inline(always)]
pub fn unless_wrapped(debt: u64, max_debt: u64) -> u64 {
    let ones_if_wrapped = (opaque(max_debt.wrapping_sub(debt) | debt) as i64 >> 63) as u64;
    debt & !ones_if_wrapped
}

#[inline(always)]
pub fn tokens() -> *mut Tokens {
    // SAFETY: the map's only element.
    unsafe { direct_value!(REPLY_TOKENS => Tokens) }
}

/// Whether the interface may send replies from the frame's destination MAC address.
#[inline(always)]
pub fn may_reply_from_mac(frame: Frame) -> bool {
    let ingress = interface(frame.context());
    let Some(mac) = frame.read::<u64>(0) else { return false };
    let key = reply::key(ingress, u64::from_le(mac));

    let Some(row) = REPLIES.get_ptr(reply::row(key)) else { return false };
    let words = row.cast::<u64>();
    // SAFETY: aligned words of the row.
    (0..size_of::<reply::Row>() / size_of::<u64>())
        .any(|word| unsafe { words.add(word).read_volatile() } == key)
}
