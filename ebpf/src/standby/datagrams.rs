//! Lets the clients of a UDP service in without a retry: regulars, usual requests, and resolvers that have come back over TCP.

use aya_ebpf::bindings::xdp_md;
use aya_ebpf::helpers::generated::bpf_get_prandom_u32;
use sluice_abi::armed_flags::{GENERIC, PROBES, TRUNCATES};
use sluice_abi::{ArmedRule, Feature, NEW_FLOWS_PER_PEER};

use super::{is_within_limit, rule, trickles};
use crate::challenge::is_trusted;
use crate::challenge::truncation::{may_truncate, question_end};
use crate::constants::enabled;
use crate::established::{Connection, udp_ports};
use crate::flow_table::served::is_regular;
use crate::flow_table::unknown::attempt_of;
use crate::packet::Packet;
use crate::packet::connection::{GETS_TRUNCATED, MAY_BE_OFFLOADED, OF_PEER, RETRY_TESTED, UNKNOWN};
use crate::source_bucket::SourceBucket;
use crate::tap::flows::is_sampled_if_dropped;

/// Returns 1 if the rule passes the datagram of an unknown flow. Otherwise the rule's action applies, which a truncated query fails.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn spares_datagram(context: *mut xdp_md, packet: *mut Packet, number: u32) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }).filter(|_| enabled(Feature::Standby)) else { return 0 };
    let Some(rule) = rule(number) else { return 0 };
    if (rule.share_interval..rule.ceiling_interval).contains(&(packet.end - packet.network)) {
        return 1;
    }
    if rule.flags & TRUNCATES != 0
        && is_trusted(packet)
        && (rule.flags & PROBES != 0 || source_has_room(packet) != 0)
    {
        return 1;
    }
    let is_spared = rule.flags & PROBES != 0
        || (is_regular(packet, rule.flags) && source_has_room(packet) != 0 && is_within_limit(rule, number));
    let is_probe = || may_be_probe(rule) && is_sampled_if_dropped() && trickles(rule, number);
    if rule.flags & TRUNCATES == 0 || (is_spared && !is_probe()) {
        return is_spared as u32;
    }
    (!truncate(context, packet, rule) && is_spared) as u32
}

/// A trial picks at random. The trickle's budget alone would favour evenly paced clients over a flood that comes in bursts.
#[inline(always)]
fn may_be_probe(rule: &ArmedRule) -> bool {
    // SAFETY: the helper has no arguments and no preconditions.
    rule.flags & PROBES != 0 && unsafe { bpf_get_prandom_u32() } & 7 == 0
}

/// Returns whether the packet is dropped as a test of its source. A packet that gets no answer is left to the retry test.
#[inline(always)]
fn truncate(context: *mut xdp_md, packet: &mut Packet, rule: &ArmedRule) -> bool {
    // The node has answered the start of the flood, so being its peer proves nothing.
    packet.connection &= !OF_PEER;
    if packet.connection & RETRY_TESTED == 0 {
        packet.connection |= UNKNOWN;
    }
    if question_end(context, packet) == 0 {
        return rule.flags & PROBES != 0;
    }
    if may_truncate(context, packet) == 0 {
        return false;
    }
    packet.connection |=
        GETS_TRUNCATED | RETRY_TESTED | UNKNOWN | (rule.flags & GENERIC) / GENERIC * MAY_BE_OFFLOADED;
    true
}

/// Returns 1 if a socket would receive the datagram. The agent's list of open ports lacks those of the last second.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn has_socket(context: *mut xdp_md, packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }).filter(|_| enabled(Feature::Standby)) else { return 0 };
    let has_socket = Connection::of_ports(packet).has_udp_socket(context);
    if !has_socket {
        udp_ports::note_miss();
    }
    has_socket as u32
}

/// Returns 1 if the source may open another flow. That bounds a flood that forges a client's address.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn source_has_room(packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }).filter(|_| enabled(Feature::Standby)) else { return 0 };
    SourceBucket::of_client(attempt_of(packet).hash).is_some_and(SourceBucket::take::<NEW_FLOWS_PER_PEER>)
        as u32
}
