//! Trusts the sources that answer a challenge or complete a handshake.

use aya_ebpf::bindings::xdp_md;
use sluice_abi::proof;

use super::segment::{ACK, RST, SYN, Segment, WaitedWord, sequence};
use super::truncation;
use super::trust::Trust;
use crate::clock::coarse_ns;
use crate::constants::may_challenge;
use crate::flow_table::handshake::{completes, is_expected};
use crate::frame::{Frame, OFFSET_MASK};
use crate::packet::{Packet, SPECIAL};
use crate::proofs;

/// The word of `PROOFS` with the time of the last handshake that [`proof::UNANSWERED`] has counted.
const LAST_UNANSWERED_AT: u32 = proof::UNANSWERED + 1;
/// A resolver that comes back over TCP has had two replies: a truncated answer and a challenge.
const REPLIES_PER_RESOLVER: u16 = 2;
/// The offset of the acknowledgment number in a TCP header.
const TCP_ACKNOWLEDGMENT: usize = 8;

/// Whether the packet is a RST, as the answer to a challenge is.
#[inline(always)]
pub fn may_be_answer(packet: &Packet) -> bool {
    packet.tcp_flags & (SPECIAL | SYN | RST) == RST && packet.test_run == 0
}

/// Returns 1 if the RST answers a challenge.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn accept_answer(context: *mut xdp_md, packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !may_challenge() {
        return 0;
    }

    if !sequence(context, packet).is_some_and(|number| Segment::of(packet).is_answer(number)) {
        return 0;
    }

    if let Some(trust) = Trust::of(packet) {
        // Forged SYNs provoke answers too, so an answer does not extend the trust.
        if !trust.is_confirmed() {
            trust.store_unconfirmed();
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
        && packet.test_run == 0
        && acknowledgment(context, packet).is_some_and(is_expected)
}

/// Returns the number in network byte order.
#[inline(always)]
pub fn acknowledgment(context: *mut xdp_md, packet: &Packet) -> Option<u32> {
    Frame::new(context).read((packet.transport as usize + TCP_ACKNOWLEDGMENT) & OFFSET_MASK)
}

/// Trusts the source if the segment acknowledges the node's SYN-ACK. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn accept_handshake(context: *mut xdp_md, packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !may_challenge() {
        return 0;
    }

    if !acknowledgment(context, packet).is_some_and(|ack| completes(packet, ack)) {
        return 0;
    }

    let Some(trust) = Trust::of(packet) else { return 0 };
    let WaitedWord { index, hash } = Segment::of(packet).waited_word();
    // The source got in by a retransmission. If it never answered its challenge, the challenge or the answer may have been filtered.
    if proofs::get(index) == hash {
        proofs::set(index, 0);
        if !trust.has_answered() {
            proofs::set(proof::UNANSWERED, proofs::get(proof::UNANSWERED) + 1);
            proofs::set(LAST_UNANSWERED_AT, coarse_ns());
        }
    }

    trust.store_confirmed();
    trust.note_handshake();
    note_dns_client(packet);
    // The handshake proves that the replies were wanted. The refund keeps many resolvers in one network from using up its budget.
    if packet.destination_port == truncation::DNS_PORT {
        Segment::of(packet).network_bucket().refund(REPLIES_PER_RESOLVER);
    }
    1
}

/// Records the time at which a client has proved its address at TCP port 53.
#[inline(always)]
fn note_dns_client(packet: &Packet) {
    if packet.destination_port == truncation::DNS_PORT {
        let last_address_byte = packet.destination[1] as u8 as u32;
        proofs::set(proof::DNS_HANDSHAKES + last_address_byte, coarse_ns());
    }
}
