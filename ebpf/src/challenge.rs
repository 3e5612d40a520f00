//! The SYN challenge: a source gets its SYNs through once it has shown that it receives packets at its address.
//!
//! `docs/design/defences.md` explains the method. This file has the pipeline's stages, and `fast_path/reply.rs` the fast path's.

pub mod permit;
pub mod reply;
pub mod segment;
pub mod truncation;
pub mod trust;

use aya_ebpf::bindings::xdp_md;
use sluice_abi::{Budget, Counted, Feature, kind, proof};

use crate::clock::coarse_ns;
use crate::constants::{enabled, may_challenge};
use crate::count::count;
use crate::flow_table::handshake::completes;
use crate::frame::{Access, Frame, OFFSET_MASK};
use crate::maps::ENTRIES;
use crate::packet::connection::GETS_CHALLENGE;
use crate::packet::{Packet, SPECIAL};
use crate::proofs;
use crate::retry::Attempt;
use permit::NetworkBucket;
use segment::{ACK, RST, SYN, Segment, period};

/// Counts a packet that a Challenge entry has chosen. Returns 1 if it must be dropped.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn challenge(context: *mut xdp_md, packet: *mut Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Challenge) {
        return 0;
    }
    let is_dropped = challenge_syn(context, packet) != 0;
    let slot = ENTRIES.get(packet.chosen.wrapping_sub(1)).slot;
    count(packet, slot as u32, if is_dropped { Counted::Drop } else { Counted::Continue });
    is_dropped as u32
}

/// Returns 1 if the packet is a SYN that must be dropped. Sets [`GETS_CHALLENGE`] if it gets a challenge.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn challenge_syn(context: *mut xdp_md, packet: *mut Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }).filter(|_| may_challenge()) else { return 0 };
    // A load balancer has already challenged what comes out of its tunnel.
    let is_syn = packet.tcp_flags & (SPECIAL | SYN | RST | ACK) == SYN && packet.decapsulated == 0;
    if !is_syn {
        return 0;
    }
    let attempt = sequence(context, packet).map(|sequence| Segment::of(packet).attempt(sequence));
    attempt.into_iter().for_each(Attempt::prefetch);
    let is_dropped = !attempt.is_some_and(|attempt| is_admitted(packet, attempt));
    if is_dropped && packet.fragment == kind::WHOLE && NetworkBucket::of(&Segment::of(packet)).take() {
        packet.connection |= GETS_CHALLENGE;
    }
    is_dropped as u32
}

#[inline(always)]
pub fn may_be_answer(packet: &Packet) -> bool {
    packet.tcp_flags & (SPECIAL | SYN | RST) == RST && packet.staged == 0
}

/// Returns 1 if the RST answers a challenge.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn accept_answer(context: *mut xdp_md, packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }).filter(|_| may_challenge()) else { return 0 };
    let Some(answer) = sequence(context, packet) else { return 0 };
    let (segment, period) = (Segment::of(packet), period());
    // The cookie's lowest bit is that of its period.
    if segment.cookie(period.wrapping_sub((period ^ answer) & 1)) != answer {
        return 0;
    }
    if let Some(trust) = segment.trust() {
        // Forged SYNs provoke answers too, so an answer does not extend the trust. An entry of release 0.5.0 lacks its tag.
        if trust.is_confirmed() {
            trust.store_tag()
        } else {
            trust.store(false)
        }
        trust.note_answer();
    }
    proofs::set(proof::UNANSWERED, 0);
    note_dns_client(packet);
    1
}

#[inline(always)]
pub fn may_complete_handshake(packet: &Packet) -> bool {
    packet.tcp_flags & (SPECIAL | SYN | RST | ACK) == ACK && packet.staged == 0
}

/// Trusts the source if the segment acknowledges the node's SYN-ACK. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn accept_handshake(context: *mut xdp_md, packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }).filter(|_| may_challenge()) else { return 0 };
    let ack = Frame::new(context).by(Access::Helper).read((packet.transport as usize + 8) & OFFSET_MASK);
    if !ack.is_some_and(|ack| completes(packet, ack)) {
        return 0;
    }
    let Some(trust) = Segment::of(packet).trust() else { return 0 };
    let (index, hash) = waiting_place(packet);
    if proofs::get(index) == hash {
        proofs::set(index, 0);
        if !trust.has_answered() {
            proofs::set(proof::UNANSWERED, proofs::get(proof::UNANSWERED) + 1);
            proofs::set(proof::UNANSWERED + 1, coarse_ns());
        }
    }
    trust.store(true);
    trust.note_handshake();
    note_dns_client(packet);
    // The network has wanted its truncated answer and its challenge, so many resolvers there do not use up its budget.
    if packet.destination_port == truncation::DNS_PORT {
        NetworkBucket::of(&Segment::of(packet)).refund(2);
    }
    1
}

#[inline(always)]
fn note_dns_client(packet: &Packet) {
    if packet.destination_port == truncation::DNS_PORT {
        proofs::set(proof::DNS_HANDSHAKES + packet.destination[1] as u8 as u32, coarse_ns());
    }
}

/// Returns the index and the value of the source's word in [`proof::WAITED`].
#[inline(always)]
fn waiting_place(packet: &Packet) -> (u32, u64) {
    let hash = Segment::of(packet).source_hash();
    (proof::WAITED + (hash >> 32) as u32 % proof::WAITED_SLOTS, hash)
}

/// Whether the packet's source has proved that it receives packets at its address.
#[inline(always)]
pub fn is_trusted(packet: &Packet) -> bool {
    Segment::of(packet).trust().is_some_and(|trust| trust.is_confirmed())
}

/// Makes the packet's source answer a challenge again.
#[inline(always)]
pub fn end_trust(packet: &Packet) {
    if let Some(trust) = Segment::of(packet).trust().filter(|trust| trust.has_answered()) {
        trust.clear();
    }
}

#[inline(always)]
fn sequence(context: *mut xdp_md, packet: &Packet) -> Option<u32> {
    Frame::new(context).read((packet.transport as usize + 4) & OFFSET_MASK).map(u32::from_be)
}

/// Whether a SYN may pass without a challenge.
#[inline(always)]
fn is_admitted(packet: &Packet, attempt: Attempt) -> bool {
    let trust = Segment::of(packet).trust().filter(|trust| trust.has_answered());
    let is_trusted = trust.is_some_and(|trust| {
        let is_repeat = (trust.awaits_repeat() || !trust.is_confirmed()) && attempt.is_repeat();
        if is_repeat {
            trust.note_repeat();
        }
        if trust.is_confirmed() {
            return trust.take_syn();
        }
        if is_repeat {
            trust.store(true);
        }
        // A firewall may give the retransmission another sequence number.
        is_repeat || attempt.service.take(Budget::Repeats, 0)
    });
    // A retransmission lets a client in whose challenge or answer was lost or filtered.
    let has_waited = !is_trusted && attempt.is_admitted();
    if has_waited {
        let (index, hash) = waiting_place(packet);
        proofs::set(index, hash);
    }
    is_trusted || has_waited
}
