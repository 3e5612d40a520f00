//! Limits the new flows and the requests of a service. `docs/design/capacities.md` explains the method.

use aya_ebpf::bindings::xdp_md;
use sluice_abi::flow_request::{NO_DOWNLOAD, SYN};
use sluice_abi::limiter::{
    ACKNOWLEDGMENT_BYTES, FULL_DATAGRAM_BYTES, FULL_SEGMENT_BYTES, RANK_NS, ROW_WORDS, UPLOADS, Usage,
};
use sluice_abi::{
    ARMED_BUCKETS, ArmedRule, Counted, Feature, FullAt, NO_SLOT, UNITS_PER_NS, armed_flags, flow_rank, kind,
    packet_class, proof,
};

use super::allowance::take_allowance;
use super::datagrams::is_known;
use super::exemption::is_exempt;
use super::index::is_valid;
use super::table::{OWN_CLASS, end_expired_lease, find_capacity, rule, table};
use super::usage::{charge_usage, read, usage_level, write};
use crate::balance::forwarded::note_forwarding;
use crate::barrier::{computed, opaque};
use crate::challenge::answer::acknowledgment;
use crate::clock::coarse_ns;
use crate::constants::enabled;
use crate::count::count_live;
use crate::flow_table::newcomer::{is_new_flow, rank_new_flow};
use crate::flow_table::wanted::is_wanted;
use crate::hash::{mix, sum_of_words};
use crate::image::Image;
use crate::maps::{ARMED_TOKENS, PROOFS};
use crate::packet::connection::TRICKLED;
use crate::packet::{Packet, SPECIAL, protocol};
use crate::source_bucket::{SECOND, SourceBucket};
use crate::token_bucket::{debt, take};

/// Retries outrank known sources in a share of one in this many flows.
const RESERVED_FOR_RETRIES: u64 = 4;
/// The rank of a retry within that share, and of a packet within an allowance.
const RESERVED: u32 = flow_rank::KNOWN + 1;
/// No packet may leave a bucket with more debt than this. The most expensive packet costs a second.
const MAX_DEBT_NS: u64 = Usage::NONE.depth() + advantage_of(RESERVED) + SECOND;
const TCP_SYN: u32 = 0x02;
const TCP_PSH: u32 = 0x08;
const TCP_SYN_OR_RST: u32 = 0x06;

/// Returns the counter slot of the capacity that drops the packet, or `NO_SLOT`.
#[inline(always)]
pub fn apply_capacities(context: *mut xdp_md, packet: &mut Packet) -> u32 {
    if table().capacities == 0 {
        return NO_SLOT;
    }
    if Image::if_destination_may_be_vip(&*packet).is_some() {
        note_forwarding(context, packet);
    }
    limit_service(context, packet)
}

/// Charges the packet to its capacity, if it has one. The result is that of [`apply_capacities`].
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn limit_service(context: *mut xdp_md, packet: *mut Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }) else { return NO_SLOT };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Standby) {
        return NO_SLOT;
    }

    if packet.test_run != 0 || packet.family == kind::FAMILY_NONE || packet.connection & TRICKLED != 0 {
        return NO_SLOT;
    }
    if !is_valid() {
        end_expired_lease();
    }

    let Some(number) = find_for_new_flow(packet).or_else(|| find_for_request(packet)) else {
        return NO_SLOT;
    };
    let rule = rule(number);
    if is_exempt(packet, number) {
        return NO_SLOT;
    }
    let is_full = packet.end - packet.network >= FULL_SEGMENT_BYTES
        && packet.tcp_flags & (TCP_SYN | TCP_PSH) == TCP_PSH;
    let may_be_upload = is_full && packet.protocol == protocol::TCP;
    if may_be_upload && continues_upload(context, packet, 0) != 0 {
        return NO_SLOT;
    }
    let rank = rank(packet, rule);
    if admits(packet, number, rank) != 0 {
        if may_be_upload {
            opaque(continues_upload(context, packet, 1).into());
        }
        return NO_SLOT;
    }
    count_live(rule.slot, Counted::Drop, packet.length);
    rule.slot
}

/// Returns the number of the rule that limits the packet as a new flow.
#[inline(always)]
fn find_for_new_flow(packet: &Packet) -> Option<u32> {
    if packet.protocol == protocol::TCP && packet.tcp_flags & TCP_SYN == 0 {
        return None;
    }
    let number = find_capacity(packet, OWN_CLASS)?;
    is_new_flow(packet).then_some(number)
}

/// Returns the number of the rule that limits the packet as a request.
///
/// Forged packets must not use up the capacity. For TCP, the lookup of a SYN therefore asks for a completed handshake.
#[inline(always)]
fn find_for_request(packet: &Packet) -> Option<u32> {
    let length = packet.end - packet.network;
    let is_tcp = packet.protocol == protocol::TCP;
    let looks_like_request = if is_tcp {
        packet.tcp_flags & (SPECIAL | TCP_SYN_OR_RST | TCP_PSH) == TCP_PSH
    } else {
        !packet.is_later_fragment() && length < FULL_DATAGRAM_BYTES
    };
    if !looks_like_request {
        return None;
    }
    let number = find_capacity(packet, packet_class::REQUEST)?;
    let flags_of_datagram = if length < ACKNOWLEDGMENT_BYTES { NO_DOWNLOAD } else { 0 };
    is_wanted(packet, if is_tcp { SYN } else { flags_of_datagram }).then_some(number)
}

/// Returns 1 if a full segment acknowledges nothing new since its flow's last one was admitted. The next request would acknowledge an
/// answer. If `is_admitted` is 1, the function remembers this segment.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn continues_upload(context: *mut xdp_md, packet: *const Packet, is_admitted: u32) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Standby) {
        return 0;
    }

    let Some(acknowledged) = acknowledgment(context, packet) else { return 0 };
    let index = UPLOADS + mix(packet.source[1], packet.source_port.into()) as u32 % ROW_WORDS;
    if is_admitted != 0 {
        write(index, acknowledged.into());
    }
    (read(index) == acknowledged.into()) as u32
}

/// Returns the packet's [`flow_rank`]. Ranks apply only where the sources are too many to tell apart by their usage.
#[inline(always)]
fn rank(packet: &Packet, rule: &ArmedRule) -> u32 {
    if rule.flags & armed_flags::SPARES_REGULARS == 0 {
        flow_rank::FIRST
    } else if is_known(packet, rule.flags) != 0 {
        flow_rank::KNOWN
    } else {
        rank_new_flow(packet)
    }
}

/// Returns 1 if the source and the service have room. Only an admitted packet is charged, so forged sources fill no table.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn admits(packet: *const Packet, number: u32, rank: u32) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Standby) {
        return 0;
    }

    let rule = rule(number);
    let service = service_hash(packet, rule);
    let network = computed(network_hash(packet, service));
    let source = computed(source_hash(packet, service));
    // This is the index of the first of two buckets, which belong to the rule or to one of its listed services.
    let first_bucket = if rule.flags & armed_flags::LISTED_SERVICES == 0 {
        2 * number
    } else {
        proof::SERVICES + 2 * (service as u32 % proof::SERVICE_SLOTS)
    };

    if rule.ceiling_interval != 0 && !has_room_below_ceiling(source, rule) {
        return 0;
    }
    let is_allowed = take_allowance(source, service, rule.interval) != 0;
    let (rank, level) = if is_allowed { (RESERVED, 0) } else { (rank, usage_level(network, source)) };
    if take_service_token(first_bucket, rule.interval, rank, level) == 0 {
        return 0;
    }
    if rule.ceiling_interval != 0
        && let Some(source_bucket) = SourceBucket::of_client(source)
    {
        source_bucket.charge(rule.ceiling_interval as u64);
    }
    if is_allowed { 1 } else { charge_usage(network, source, rule.interval) }
}

/// Whether the source is within its own limit.
#[inline(always)]
fn has_room_below_ceiling(source: u64, rule: &ArmedRule) -> bool {
    SourceBucket::of_client(source)
        .is_some_and(|bucket| bucket.debt() + rule.ceiling_interval as u64 <= SECOND)
}

/// Returns 1 if the service has a token for a packet of this rank and [`Usage`]. The first of its two buckets is for retries.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn take_service_token(first_bucket: u32, cost: u32, rank: u32, level: u64) -> u32 {
    if !enabled(Feature::Standby) {
        return 0;
    }
    let now = coarse_ns() * UNITS_PER_NS;
    let cost = cost as u64 * UNITS_PER_NS;
    let (Some(retries), Some(service)) = (bucket(first_bucket), bucket(first_bucket + 1)) else { return 0 };

    let retry_cost = RESERVED_FOR_RETRIES * cost;
    let is_reserved =
        rank == flow_rank::RETRY && take::<2>(retries, RANK_NS * UNITS_PER_NS + retry_cost, retry_cost, now);
    let rank = if is_reserved { RESERVED } else { rank };

    let depth = Usage { level }.depth() + advantage_of(rank);
    let max_debt = MAX_DEBT_NS * UNITS_PER_NS;
    // SAFETY: an aligned word of the map.
    if debt(unsafe { service.read_volatile() }, max_debt, now) > depth * UNITS_PER_NS {
        return 0;
    }
    take::<2>(service, max_debt, cost, now) as u32
}

/// Returns the nanoseconds by which a packet of this rank may overdraw the bucket further than a first attempt.
#[inline(always)]
const fn advantage_of(rank: u32) -> u64 {
    rank.saturating_sub(flow_rank::FIRST) as u64 * RANK_NS
}

/// `index` names a rule's own bucket, or else a word of `PROOFS`.
#[inline(always)]
fn bucket(index: u32) -> Option<*mut FullAt> {
    if index < ARMED_BUCKETS { ARMED_TOKENS.get_ptr_mut(index) } else { PROOFS.get_ptr_mut(index) }
}

/// Returns a hash in which the ports of one address are neighbours, so that they share no bucket. New flows and requests differ.
#[inline(always)]
fn service_hash(packet: &Packet, rule: &ArmedRule) -> u64 {
    let [high, low] = packet.destination;
    mix(mix(high, rule.signature >> 32), low).wrapping_add(packet.destination_port.into())
}

/// A source is an IPv4 address or an IPv6 /64.
#[inline(always)]
fn source_hash(packet: &Packet, service: u64) -> u64 {
    let [high, low] = packet.source;
    let prefix = if packet.is_v6() { [high, 0] } else { [0, low] };
    prefix_hash(prefix, service)
}

/// A network is a /24 or a /48.
#[inline(always)]
fn network_hash(packet: &Packet, service: u64) -> u64 {
    let [high, low] = packet.source;
    let prefix = if packet.is_v6() { [high & !0xffff, 0] } else { [0, low & !0xff] };
    prefix_hash(prefix, service)
}

#[inline(always)]
fn prefix_hash(prefix: [u64; 2], service: u64) -> u64 {
    let sum = sum_of_words(prefix);
    mix(mix(sum >> 32, sum), service)
}
