//! Remembers for an hour the addresses to which the node has sent UDP. `ebpf/abi/src/proof.rs` describes the table.

use sluice_abi::proof::{SERVED, SERVED_TAGS, SERVED_WAYS, Served, short_tag};

use crate::clock::coarse_ns;
use crate::proofs;
#[cfg(not(feature = "tc"))]
use crate::{constants::may_test_connection, packet::Packet};

/// Notes a datagram from a local port to the address with this key. The result is unused.
#[cfg(feature = "tc")]
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn note_served(peer: u64, port: u32) -> u32 {
    let now_ns = coarse_ns();
    proofs::set(sluice_abi::proof::UDP_PORTS + port as u16 as u32, now_ns);

    let now = now_ns >> Served::TIME_SHIFT;
    let ways = SERVED_WAYS as u64;
    // The highest fitness, with its position in the lowest bits.
    let mut best = 0;
    for way in 0..SERVED_WAYS {
        best = best.max(served_fitness(peer, way, now) * ways + way as u64);
    }

    let index = Served::index(peer) + (best % ways) as u32;
    proofs::set(index, Served(proofs::get(index)).after(peer, now).0);
    proofs::set_byte(SERVED_TAGS, index - SERVED, short_tag(peer));
    index
}

/// Inlined, its branches would multiply the verifier's work for each word of the bucket.
#[cfg(feature = "tc")]
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn served_fitness(peer: u64, way: u32, now: u64) -> u64 {
    Served(proofs::get(Served::index(peer) + way)).fitness(peer, now)
}

/// Returns false if the address certainly has no entry. It compares the four tags of the bucket at once.
#[cfg(not(feature = "tc"))]
#[inline(always)]
pub(super) fn has_tag(peer: u64) -> bool {
    const EACH_BYTE: u32 = 0x0101_0101;
    let Some(tags) = proofs::element::<u32>(SERVED_TAGS, (Served::index(peer) - SERVED) / SERVED_WAYS) else {
        return true;
    };
    // SAFETY: an aligned part of the map, which other CPUs may overwrite.
    let differences = unsafe { tags.read_volatile() } ^ (short_tag(peer) as u32 * EACH_BYTE);
    // This tests whether any byte is 0: only such a byte gains its highest bit in the subtraction.
    differences.wrapping_sub(EACH_BYTE) & !differences & (EACH_BYTE << 7) != 0
}

/// Returns false if the node has certainly not sent UDP to the packet's source.
#[cfg(not(feature = "tc"))]
#[inline(always)]
pub fn may_be_served(packet: &Packet) -> bool {
    has_tag(super::Flow::incoming(packet).keys().peer.bits())
}

/// Returns the index of the address's entry, or 0.
#[cfg(not(feature = "tc"))]
#[inline(always)]
fn find(peer: u64) -> u32 {
    let first = Served::index(peer);
    let now = coarse_ns() >> Served::TIME_SHIFT;
    (0..SERVED_WAYS)
        .map(|way| first + way)
        .find(|index| Served(proofs::get(*index)).is_of(peer, now))
        .unwrap_or(0)
}

/// Returns the index of the entry of a datagram's source, or 0.
#[cfg(not(feature = "tc"))]
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn find_served(packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    if !may_test_connection() || packet.protocol != crate::packet::protocol::UDP {
        return 0;
    }
    let peer = super::Flow::incoming(packet).keys().peer;
    find(crate::barrier::computed(peer.bits()))
}

/// Whether the node has served a datagram's source before the flood of a rule with these flags. It forgets a later source, which
/// may be forged and would be a regular in the next flood.
#[cfg(not(feature = "tc"))]
#[inline(always)]
pub fn is_regular(packet: &Packet, flags: u32) -> bool {
    let index = find_served(packet);
    if index == 0 {
        return false;
    }
    let flood_start = flags >> sluice_abi::armed_flags::BEGAN_SHIFT;
    let is_older = Served(proofs::get(index)).is_older_than(flood_start.into());
    if !is_older {
        proofs::set(index, 0);
    }
    is_older
}
