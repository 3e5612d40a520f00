//! Bans the sources that exceed a rate, and judges their packets. `docs/design/bans.md` explains the rules.
//!
//! The steps are separate functions, because the classifier leaves little stack. Older kernels verify them whether they are called
//! or not.

use sluice_abi::ban::{Ban, SECOND};
use sluice_abi::flow_request::{ACK, OR_FORWARDED, SYN};
use sluice_abi::{Feature, Limit, kind, limit_request};

use super::ban_table::Group;
use super::limit::{exceeds, has_bucket, refill, tag};
use crate::barrier::computed;
use crate::clock::coarse_ns;
use crate::constants::{ban_rule, enabled, never_banned};
use crate::failsafe::is_link_local;
use crate::flow_table::is_complete;
use crate::flow_table::wanted::{is_conversation, is_wanted, request_of};
use crate::hash::mix;
use crate::maps::LIMITS;
use crate::packet::connection::{BANNABLE, FORWARDED};
use crate::packet::{Packet, protocol};
use crate::sets::has_source;

/// The results of [`apply_ban`]. With the first, the source's own bucket decides.
pub const UNDECIDED: u32 = 0;
pub const DROP: u32 = 1;
const PASS: u32 = 2;

/// The results of [`ban_state`]. `LIFTED` means that the agent has ended the ban early, so the source starts with a full bucket.
const FREE: u32 = 0;
const LIFTED: u32 = 1;
const BANNED: u32 = 2;
/// The source is banned, and the packet is a datagram to the port at which the ban began.
const AT_FLOODED_PORT: u32 = 3;

/// Values for the last argument of [`exceeds`].
const FORGIVES_EXCESS: u32 = 0;
const CHARGES_EXCESS: u32 = 1;

/// Sets [`BANNABLE`] before the rules run. A test run bans nobody. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn note_bannable(packet: *mut Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Bans) {
        return 0;
    }

    // All neighbours share the link-local /64, so a ban of one of them would also ban the router.
    let has_own_source = packet.family != kind::FAMILY_NONE && !is_link_local(packet.source);
    if packet.test_run == 0 && has_own_source && has_source(never_banned(), packet) == 0 {
        packet.connection |= BANNABLE;
    }
    1
}

#[inline(always)]
fn may_ban(packet: &Packet, setting: u32) -> bool {
    packet.connection & BANNABLE != 0 && ban_rule(setting).seconds != 0
}

/// Returns [`UNDECIDED`], [`DROP`] or [`PASS`] for the rate limit with this setting.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn apply_ban(packet: *const Packet, setting: u32) -> u32 {
    let Some((packet, _)) = packet_and_limit(packet, setting) else { return UNDECIDED };
    if !may_ban(packet, setting) {
        return UNDECIDED;
    }
    let tag = source_tag(packet, setting);
    match ban_state(packet, setting, tag) {
        FREE => {}
        LIFTED => {
            // Only the barrier uses the result.
            computed(refill(setting, tag).into());
        }
        state if may_be_wanted(packet) => return charge_flow(packet, setting, tag, state),
        _ => return DROP,
    }
    UNDECIDED
}

/// Charges a banned source's flow to a bucket of its own, and then to one that it shares.
///
/// A server answers the first datagrams of a flood, so a young flow at that port may be forged. Young flows stay with the source's
/// bucket, and the others share a second one. A young flow's bucket has another tag, so that further answers do not promote it.
#[inline(always)]
fn charge_flow(packet: &Packet, setting: u32, source_tag: u64, state: u32) -> u32 {
    let flow_tag = mix(source_tag, (packet.source_port as u64) << 32 | packet.destination_port as u64);
    let young_flow_tag = !flow_tag;
    let is_young = state == AT_FLOODED_PORT
        && (is_conversation(packet) == 0 || has_bucket(setting, young_flow_tag) != 0);
    let tag = if is_young { young_flow_tag } else { flow_tag };
    if exceeds(setting, tag, packet.length, CHARGES_EXCESS) != 0 {
        return DROP;
    }
    if is_young {
        return UNDECIDED;
    }

    let shared_tag = !source_tag;
    if exceeds(setting, shared_tag, packet.length, FORGIVES_EXCESS) != 0 { DROP } else { PASS }
}

/// Bans the source of a packet above the rate, unless it has a ban. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn ban_source(packet: *const Packet, setting: u32) -> u32 {
    let Some((packet, _)) = packet_and_limit(packet, setting) else { return 0 };
    if !may_ban(packet, setting) {
        return 0;
    }
    let tag = source_tag(packet, setting);
    if ban_state(packet, setting, tag) >= BANNED { 0 } else { add_ban(packet, setting, tag) }
}

/// Whether the packet may belong to a flow that the node wants. A SYN never does.
///
/// A node cannot know the flows that its load balancer sends to other nodes, or any flow before its table is complete.
#[inline(always)]
fn may_be_wanted(packet: &Packet) -> bool {
    request_of(packet) & (SYN | ACK) != SYN
        && (packet.connection & FORWARDED != 0 || !is_complete() || is_wanted(packet, OR_FORWARDED))
}

/// Returns the tag of the source's token bucket at the rate limit with this setting.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn source_tag(packet: *const Packet, setting: u32) -> u64 {
    let Some((packet, limit)) = packet_and_limit(packet, setting) else { return 0 };
    let request = if packet.is_v6() { 0 } else { limit_request::IPV4 };
    tag(request, limit, packet.source[0], packet.source[1])
}

/// Returns [`FREE`] or one of the constants after it, and removes a ban that has ended.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn ban_state(packet: *const Packet, setting: u32, tag: u64) -> u32 {
    let Some((packet, limit)) = packet_and_limit(packet, setting) else { return FREE };
    let Some(mut group) = Group::of(tag) else { return FREE };
    let Some(way) = group.find(ban_rule(setting).id, source_prefix(packet, limit)) else { return FREE };

    let now = coarse_ns();
    let ban = group.get(way);
    if ban.end(ban_rule(setting)) <= now {
        let state = if ban.until == 0 { LIFTED } else { FREE };
        group.remove(way);
        return state;
    }

    // A flood writes only once per second, so that the CPUs can share the cache line.
    let persistence = (now.saturating_sub(ban.since) / SECOND).min(u16::MAX.into()) as u16;
    if persistence > ban.persistence {
        ban.persistence = persistence;
    }

    if packet.protocol == protocol::UDP && packet.destination_port == ban.port as u32 {
        AT_FLOODED_PORT
    } else {
        BANNED
    }
}

/// Stores a new ban for the packet's source. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn add_ban(packet: *const Packet, setting: u32, tag: u64) -> u32 {
    let Some((packet, limit)) = packet_and_limit(packet, setting) else { return 0 };
    let Some(mut group) = Group::of(tag) else { return 0 };

    let since = coarse_ns();
    let ban = group.claim(since);
    let rule = ban_rule(setting);
    let until = since + rule.seconds as u64 * SECOND;
    *ban = Ban {
        source: source_prefix(packet, limit),
        since,
        until,
        rule: rule.id,
        persistence: 0,
        port: packet.destination_port as u16,
    };
    1
}

/// Returns the packet and the rate limit with this setting, or `None` if the plan has no bans.
#[inline(always)]
fn packet_and_limit<'a>(packet: *const Packet, setting: u32) -> Option<(&'a Packet, &'a Limit)> {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let packet = unsafe { packet.as_ref() }?;
    if !enabled(Feature::Bans) {
        return None;
    }
    Some((packet, LIMITS.get(setting)?))
}

#[inline(always)]
fn source_prefix(packet: &Packet, limit: &Limit) -> [u64; 2] {
    let high = packet.source[0] & limit.mask[0];
    let low = packet.source[1] & if packet.is_v6() { limit.mask[1] } else { limit.mask_v4 };
    [high, low]
}
