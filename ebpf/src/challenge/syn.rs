//! Decides whether a SYN passes, or is dropped and challenged.

use aya_ebpf::bindings::xdp_md;
use sluice_abi::{Budget, Counted, Feature, kind};

use super::segment::{ACK, RST, SYN, Segment, WaitedWord, sequence};
use super::trust::Trust;
use crate::constants::{enabled, may_challenge};
use crate::count::count;
use crate::fields::Fields;
use crate::maps::ENTRIES;
use crate::packet::connection::GETS_CHALLENGE;
use crate::packet::{Packet, SPECIAL};
use crate::proofs;
use crate::retry::{Attempt, EarlyDrop};

const LOWEST_PRIORITY: u64 = 0;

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
    // `chosen` is one more than the entry's position.
    let slot = ENTRIES.get(packet.chosen.wrapping_sub(1)).slot;
    count(packet, slot as u32, if is_dropped { Counted::Drop } else { Counted::Continue });
    is_dropped as u32
}

/// Returns 1 if the packet is a SYN that must be dropped. Sets [`GETS_CHALLENGE`] if it may get a challenge.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn challenge_syn(context: *mut xdp_md, packet: *mut Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !may_challenge() {
        return 0;
    }

    // A load balancer has already challenged the SYNs that come out of its tunnel.
    let is_syn = packet.tcp_flags & (SPECIAL | SYN | RST | ACK) == SYN && packet.decapsulated == 0;
    if !is_syn || sequence(context, packet).is_some_and(|sequence| try_admit(packet, sequence)) {
        return 0;
    }
    if packet.fragment == kind::WHOLE {
        packet.connection |= GETS_CHALLENGE;
    }
    1
}

/// Returns true, and remembers the attempt, if the SYN must certainly be dropped. That covers the bulk of a flood.
/// Returns false, and changes nothing, for a SYN that may pass.
#[inline(always)]
pub fn try_drop_at_once<Step: EarlyDrop>(fields: impl Fields, sequence: u32) -> bool {
    let attempt = Step::begin(Segment::of(fields).attempt(sequence));
    Segment::of(fields).network_bucket().prefetch();
    !Trust::may_exist(Segment::of(fields).source_hash()) && attempt.try_drop()
}

/// Returns whether a SYN passes without a challenge. It charges the SYN to its budget, and remembers the attempt.
#[inline(always)]
fn try_admit(packet: &Packet, sequence: u32) -> bool {
    let attempt = Segment::of(packet).attempt(sequence);
    let may_be_trusted = Trust::may_exist(Segment::of(packet).source_hash());
    let trust = Trust::of(packet).filter(|trust| may_be_trusted && trust.has_answered());
    let is_trusted = trust.is_some_and(|trust| admits_after_answer(trust, attempt));

    // A retransmission lets a client in whose challenge or answer was lost or filtered.
    let has_waited = !is_trusted && attempt.try_admit();
    if has_waited {
        let WaitedWord { index, hash } = Segment::of(packet).waited_word();
        proofs::set(index, hash);
    }
    is_trusted || has_waited
}

/// Whether the SYN of a source that has answered a challenge passes. A repeated SYN confirms the source.
#[inline(always)]
fn admits_after_answer(trust: Trust, attempt: Attempt) -> bool {
    let is_repeat = (trust.awaits_repeat() || !trust.is_confirmed()) && attempt.is_repeat();
    if is_repeat {
        trust.note_repeat();
    }
    if trust.is_confirmed() {
        return trust.take_syn();
    }
    if is_repeat {
        trust.store_confirmed();
    }
    // A firewall may give the retransmission another sequence number.
    is_repeat || attempt.service.take(Budget::Repeats, LOWEST_PRIORITY)
}
