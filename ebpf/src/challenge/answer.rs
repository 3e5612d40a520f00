//! Trusts the sources that answer a challenge or complete a handshake.

use aya_ebpf::bindings::xdp_md;
use sluice_abi::proof;

use super::permit::NetworkBucket;
use super::segment::{ACK, RST, SYN, Segment, period, sequence};
use super::truncation;
use super::trust::Trust;
use crate::clock::coarse_ns;
use crate::constants::may_challenge;
use crate::flow_table::handshake::{completes, is_expected};
use crate::frame::{Frame, OFFSET_MASK};
use crate::packet::{Packet, SPECIAL};
use crate::proofs;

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
    let segment = Segment::of(packet);
    let period = period();
    // The cookie's lowest bit is that of its period.
    if segment.cookie(period.wrapping_sub((period ^ answer) & 1)) != answer {
        return 0;
    }
    if let Some(trust) = Trust::of(packet) {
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
pub fn may_complete_handshake(context: *mut xdp_md, packet: &Packet) -> bool {
    packet.tcp_flags & (SPECIAL | SYN | RST | ACK) == ACK
        && packet.staged == 0
        && acknowledgment(context, packet).is_some_and(is_expected)
}

/// Returns the number in network byte order.
#[inline(always)]
fn acknowledgment(context: *mut xdp_md, packet: &Packet) -> Option<u32> {
    Frame::new(context).read((packet.transport as usize + 8) & OFFSET_MASK)
}

/// Trusts the source if the segment acknowledges the node's SYN-ACK. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn accept_handshake(context: *mut xdp_md, packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }).filter(|_| may_challenge()) else { return 0 };
    if !acknowledgment(context, packet).is_some_and(|ack| completes(packet, ack)) {
        return 0;
    }
    let Some(trust) = Trust::of(packet) else { return 0 };
    let (index, hash) = Segment::of(packet).waiting_place();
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
