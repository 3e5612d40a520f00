//! Limits the new flows of a service, and the requests of its heavy sources. `docs/design/standby.md` explains the ranks.

use sluice_abi::{
    ARMED_BUCKETS, Counted, Feature, MAX_ARMED, NO_SLOT, UNITS_PER_NS, armed_flags, flow_rank, kind, proof,
};

use super::{find_armed, is_exempt, rule};
use crate::balance::forwarded::note_forwarding;
use crate::barrier::opaque;
use crate::clock::jiffies_ns;
use crate::constants::enabled;
use crate::count::count_live;
use crate::flow_table::newcomer::{is_new_flow, rank_new_flow};
use crate::flow_table::served::is_regular;
use crate::hash::{mix, sum_of_words};
use crate::maps::{ARMED_TOKENS, PROOFS};
use crate::packet::connection::TRICKLED;
use crate::packet::{Packet, protocol};
use crate::source_bucket::{SECOND, SourceBucket};
use crate::token_bucket::take;

/// Each rank may empty the service's bucket by the flows of this many more nanoseconds than the rank below it.
const STEP: u64 = 125_000_000;
/// Retries outrank known sources for one in this many flows.
const RESERVED_FOR_RETRIES: u64 = 4;
/// The flags of a new connection, and of the end of a request.
const SYN_OR_PSH: u32 = 0x0a;

/// Returns the counter slot of the capacity that drops the packet, or `NO_SLOT`.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn limit_new_flows(packet: *mut Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }).filter(|_| enabled(Feature::Standby)) else {
        return NO_SLOT;
    };
    if packet.staged != 0 || packet.family == kind::FAMILY_NONE || packet.connection & TRICKLED != 0 {
        return NO_SLOT;
    }
    let best = find_armed(packet, 0);
    let number = opaque(best as u64) as u32 % MAX_ARMED as u32;
    let Some(rule) = rule(number).filter(|_| best != 0) else { return NO_SLOT };
    if enabled(Feature::Balancer) {
        note_forwarding(packet);
    }
    let is_share = rule.flags & armed_flags::LISTED_SOURCES != 0;
    if !(is_share || is_new_flow(packet)) || is_exempt(packet, number) != 0 {
        return NO_SLOT;
    }
    let is_admitted = if is_share {
        is_within_share(packet, rule.interval)
    } else {
        let rank = if is_regular(packet, rule.flags) { flow_rank::KNOWN } else { rank_new_flow(packet) };
        admits_new_flow(packet, number, rank)
    };
    if is_admitted != 0 {
        return NO_SLOT;
    }
    count_live(rule.slot, Counted::Drop, packet.length);
    rule.slot
}

/// Returns 1 if the packet is no request, or its source has room. Acknowledgments pass, so that answers are not sent again.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn is_within_share(packet: *const Packet, cost: u32) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }).filter(|_| enabled(Feature::Standby)) else { return 0 };
    if packet.protocol == protocol::TCP && packet.tcp_flags & SYN_OR_PSH == 0 {
        return 1;
    }
    let source = source_bucket(packet).filter(|source| source.debt() + cost as u64 <= SECOND);
    source.map(|source| source.charge(cost as u64)).is_some() as u32
}

/// Returns 1 if the source and the service have room. Only an admitted flow is charged, so forged sources fill no bucket.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn admits_new_flow(packet: *const Packet, number: u32, rank: u32) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }).filter(|_| enabled(Feature::Standby)) else { return 0 };
    let Some(rule) = rule(number) else { return 0 };
    let Some(source) = source_bucket(packet) else { return 0 };
    // A flow costs its source less as its debt grows, so the debt settles at a level that grows with the source's rate.
    let (debt, least) = (source.debt(), rule.ceiling_interval as u64);
    let source_cost = least + (rule.share_interval as u64 - least) * (SECOND - debt) / SECOND;
    if debt + source_cost > SECOND {
        return 0;
    }
    let cost = rule.interval as u64;
    let buckets = match rule.flags & armed_flags::LISTED_SERVICES {
        0 => 2 * number,
        _ => proof::SERVICES + 2 * (service(packet) as u32 % proof::SERVICE_SLOTS),
    };
    let is_reserved =
        rank == flow_rank::RETRY && debt == 0 && take_flow(buckets, STEP, RESERVED_FOR_RETRIES * cost);
    let steps = if is_reserved { flow_rank::KNOWN + 1 } else { rank };
    // Of the busy sources, the one with the lowest rate gets in first.
    if !take_flow(buckets + 1, steps as u64 * STEP * (SECOND - debt) / SECOND, cost) {
        return 0;
    }
    source.charge(source_cost);
    1
}

#[inline(always)]
fn source_bucket(packet: &Packet) -> Option<SourceBucket> {
    let [high, low] = packet.source;
    let source = sum_of_words([high, if packet.is_v6() { 0 } else { low }]);
    SourceBucket::of_client(mix(mix(source >> 32, source), service(packet)))
}

/// Returns a hash in which the ports of one address are neighbours, so that they share no bucket.
#[inline(always)]
fn service(packet: &Packet) -> u64 {
    let [high, low] = packet.destination;
    mix(mix(high, packet.protocol.into()), low).wrapping_add(packet.destination_port.into())
}

/// `bucket` is a rule's own, or else a word of `PROOFS`.
#[inline(always)]
fn take_flow(bucket: u32, depth: u64, cost: u64) -> bool {
    let word =
        if bucket < ARMED_BUCKETS { ARMED_TOKENS.get_ptr_mut(bucket) } else { PROOFS.get_ptr_mut(bucket) };
    word.is_some_and(|bucket| {
        take::<2>(bucket, (depth + cost) * UNITS_PER_NS, cost * UNITS_PER_NS, jiffies_ns() * UNITS_PER_NS)
    })
}
