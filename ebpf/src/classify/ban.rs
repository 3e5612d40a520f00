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
use crate::flow_table::unknown::is_complete;
use crate::flow_table::wanted::{is_conversation, is_wanted, request_of};
use crate::hash::mix;
use crate::maps::LIMITS;
use crate::packet::connection::{BANNABLE, FORWARDED};
use crate::packet::{Packet, protocol};
use crate::sets::has_source;

/// The source's own bucket decides.
pub const UNDECIDED: u32 = 0;
pub const DROP: u32 = 1;
const PASS: u32 = 2;

const FREE: u32 = 0;
const LIFTED: u32 = 1;
const BANNED: u32 = 2;
/// The source is banned, and the packet is a datagram to the port at which the ban began.
const AT_FLOODED_PORT: u32 = 3;

/// Sets [`BANNABLE`] before the rules run. A test run bans nobody. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn note_bannable(packet: *mut Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }).filter(|_| enabled(Feature::Bans)) else { return 0 };
    if packet.staged == 0 && packet.family != kind::FAMILY_NONE && has_source(never_banned(), packet) == 0 {
        packet.connection |= BANNABLE;
    }
    1
}

#[inline(always)]
fn applies(packet: &Packet, setting: u32) -> bool {
    packet.connection & BANNABLE != 0 && ban_rule(setting).seconds != 0
}

/// Returns [`UNDECIDED`], [`DROP`] or [`PASS`] for the rate limit with this setting.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn apply_ban(packet: *const Packet, setting: u32) -> u32 {
    let Some((packet, _)) = resolve(packet, setting).filter(|(packet, _)| applies(packet, setting)) else {
        return UNDECIDED;
    };
    let tag = source_tag(packet, setting);
    match ban_state(packet, setting, tag) {
        FREE => {}
        LIFTED => _ = computed(refill(setting, tag).into()),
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
fn charge_flow(packet: &Packet, setting: u32, source: u64, state: u32) -> u32 {
    let flow = mix(source, (packet.source_port as u64) << 32 | packet.destination_port as u64);
    let is_young =
        state == AT_FLOODED_PORT && (is_conversation(packet) == 0 || has_bucket(setting, !flow) != 0);
    if exceeds(setting, if is_young { !flow } else { flow }, packet.length, 1) != 0 {
        return DROP;
    }
    if is_young {
        return UNDECIDED;
    }
    if exceeds(setting, !source, packet.length, 0) != 0 { DROP } else { PASS }
}

/// Bans the source of a packet above the rate, unless it has a ban. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn ban_source(packet: *const Packet, setting: u32) -> u32 {
    let Some((packet, _)) = resolve(packet, setting).filter(|(packet, _)| applies(packet, setting)) else {
        return 0;
    };
    let tag = source_tag(packet, setting);
    if ban_state(packet, setting, tag) >= BANNED { 0 } else { add_ban(packet, setting, tag) }
}

/// A node cannot know the flows that its load balancer sends to other nodes, or any flow before its table is complete.
#[inline(always)]
fn may_be_wanted(packet: &Packet) -> bool {
    request_of(packet) & (SYN | ACK) != SYN
        && (packet.connection & FORWARDED != 0 || !is_complete() || is_wanted(packet, OR_FORWARDED))
}

#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn source_tag(packet: *const Packet, setting: u32) -> u64 {
    let Some((packet, limit)) = resolve(packet, setting) else { return 0 };
    tag(if packet.is_v6() { 0 } else { limit_request::IPV4 }, limit, packet.source[0], packet.source[1])
}

/// Returns [`FREE`] or one of the constants after it, and removes a ban that has ended.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn ban_state(packet: *const Packet, setting: u32, tag: u64) -> u32 {
    let Some((packet, limit)) = resolve(packet, setting) else { return FREE };
    let Some(mut group) = Group::of(tag) else { return FREE };
    let Some(way) = group.find(ban_rule(setting).id, prefix(packet, limit)) else { return FREE };
    let (now, ban) = (coarse_ns(), group.get(way));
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

/// The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn add_ban(packet: *const Packet, setting: u32, tag: u64) -> u32 {
    let Some((packet, limit)) = resolve(packet, setting) else { return 0 };
    let Some(mut group) = Group::of(tag) else { return 0 };
    let since = coarse_ns();
    let (place, rule) = (group.claim(since), ban_rule(setting));
    let until = since + rule.seconds as u64 * SECOND;
    *place = Ban {
        source: prefix(packet, limit),
        since,
        until,
        rule: rule.id,
        persistence: 0,
        port: packet.destination_port as u16,
    };
    1
}

#[inline(always)]
fn resolve<'a>(packet: *const Packet, setting: u32) -> Option<(&'a Packet, &'a Limit)> {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    Some((unsafe { packet.as_ref() }.filter(|_| enabled(Feature::Bans))?, LIMITS.get(setting)?))
}

#[inline(always)]
fn prefix(packet: &Packet, limit: &Limit) -> [u64; 2] {
    [
        packet.source[0] & limit.mask[0],
        packet.source[1] & if packet.is_v6() { limit.mask[1] } else { limit.mask_v4 },
    ]
}
