//! Applies the rules that the agent has armed from its own samples. `docs/design/standby.md` explains them.

pub mod capacity;
mod check;
mod datagrams;
pub mod index;
mod usage;

use aya_ebpf::bindings::xdp_md;
use aya_ebpf::helpers::generated::bpf_ktime_get_coarse_ns;
use sluice_abi::{
    ArmedRule, ArmedRules, Counted, Exemption, Feature, MAX_ARMED, MAX_EXEMPT_SETS, NO_SLOT,
    TRICKLE_PER_SECOND, UNITS_PER_NS, armed_action, armed_flags, kind, packet_class, packet_signature,
};

use crate::barrier::{computed, opaque};
use crate::branchless::lowest;
use crate::challenge::{challenge_syn, is_trusted};
use crate::constants::enabled;
use crate::count::count_live;
use crate::flow_table::unknown::{attempt_of, note_unknown_flow, test_retry};
use crate::flow_table::wanted::{is_ignored_flow, is_wanted};
use crate::maps::{ARMED, ARMED_TOKENS, EXEMPTIONS};
use crate::packet::connection::{RETRY_TESTED, TRICKLED, UNKNOWN, UNREQUESTED};
use crate::packet::{Packet, SPECIAL, address, protocol};
use crate::sets::has_source;
use crate::source_bucket::SourceBucket;
use crate::tap::flows::was_chosen;
use crate::token_bucket::take;

/// The bucket of a limit or a trickle holds the packets of this many nanoseconds.
const BURST: u64 = 100_000_000;
/// A trusted source may send this many echo requests per second beside the limit. Monitors send fewer.
const PINGS_PER_TRUSTED_SOURCE: u64 = 10;

#[inline(always)]
pub fn is_armed() -> bool {
    // SAFETY: an aligned word of the map, which the agent writes.
    enabled(Feature::Standby)
        && ARMED.get_ptr(0).is_some_and(|table| unsafe { (&raw const (*table).armed).read_volatile() } != 0)
}

/// Returns the counter slot of the rule that drops the packet, or `NO_SLOT`.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn standby(context: *mut xdp_md, packet: *mut Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }) else { return NO_SLOT };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Standby) || packet.staged != 0 || packet.family == kind::FAMILY_NONE {
        return NO_SLOT;
    }
    // A mitigation must see the node's reaction to its trickle.
    if packet.connection & TRICKLED != 0 {
        return NO_SLOT;
    }
    let best = find_armed(packet, u64::MAX, 0);
    let number = opaque(best as u64) as u32 % MAX_ARMED as u32;
    let Some(rule) = rule(number).filter(|_| best != 0) else { return NO_SLOT };
    if !is_doubtful(packet, rule) || is_exempt(packet, number) != 0 {
        return NO_SLOT;
    }
    if rule.flags & armed_flags::TRUNCATES != 0 {
        if datagrams::spares_query(context, packet, number) != 0 {
            return NO_SLOT;
        }
        opaque(datagrams::test_query(context, packet, rule.flags).into());
    } else if rule.flags & armed_flags::SPARES_REGULARS != 0
        && datagrams::spares_datagram(packet, number) != 0
    {
        return NO_SLOT;
    }
    if rule.flags & armed_flags::CLOSED_PORTS != 0 && datagrams::has_socket(context, packet) != 0 {
        return NO_SLOT;
    }
    let has_trickle = rule.action < armed_action::CHECK_DROP && rule.flags & armed_flags::NO_TRICKLE == 0;
    if has_trickle && was_chosen() && trickles(rule, number) {
        packet.connection |= TRICKLED;
        return NO_SLOT;
    }
    if !fails_test(context, packet, rule, number) {
        return NO_SLOT;
    }
    if rule.action < armed_action::CHECK_DROP {
        count_live(rule.slot, Counted::Drop, packet.length);
    } else {
        opaque(check::note_check_drop(packet, number, rule.action).into());
    }
    rule.slot
}

#[inline(always)]
fn table() -> Option<&'static ArmedRules> {
    ARMED.get(0)
}

#[inline(always)]
fn rule(number: u32) -> Option<&'static ArmedRule> {
    table()?.rules.get(opaque(number as u64) as usize & (MAX_ARMED - 1))
}

/// Returns the highest [`rank_armed`] of the capacities if `others` is 0, and of all other rules if it has every bit.
/// `class` is 0 for the packet's own class, or else [`packet_class::REQUEST`].
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn find_armed(packet: *const Packet, others: u64, class: u32) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }).filter(|_| enabled(Feature::Standby)) else { return 0 };
    let Some(table) = ARMED.get_ptr_mut(0) else { return 0 };
    // SAFETY: aligned words of the map. An agent that races with this write arms its rules again within a second.
    let armed = unsafe {
        if bpf_ktime_get_coarse_ns() > (*table).until {
            (&raw mut (*table).armed).write_volatile(0);
        }
        (&raw const (*table).armed).read_volatile() & ((*table).capacities ^ others)
    };
    let signature = computed(signature(packet) | packet_signature(0, class as u8, 0, 0, 0));
    let mut left = armed;
    let mut best = 0;
    for _ in 0..MAX_ARMED {
        if left == 0 {
            break;
        }
        best = rank_armed(packet, signature, left, best);
        left &= left - 1;
    }
    best
}

/// Ranks the rule of the lowest bit in `left`: by its action and then by its number if it matches, and as 0 otherwise. Returns the
/// higher of that rank and `best`.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn rank_armed(packet: *const Packet, signature: u64, left: u64, best: u32) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }).filter(|_| enabled(Feature::Standby)) else { return 0 };
    let number = lowest(left);
    let (Some(table), Some(rule)) = (table(), rule(number)) else { return best };
    let differs =
        |half: usize| packet.destination[half] & rule.destination_mask[half] ^ rule.destination[half];
    if (signature & rule.signature_mask ^ rule.signature) | differs(0) | differs(1) != 0
        || rule.interfaces >> (packet.ingress % 64) & 1 == 0
    {
        return best;
    }
    let port = signature as u16;
    let is_open = table.open_ports[opaque(port as u64 / 64) as usize & 1023] >> (port % 64) & 1 != 0;
    let is_symmetric = port == (signature >> 16) as u16;
    let excluded =
        is_open as u32 * armed_flags::CLOSED_PORTS | is_symmetric as u32 * armed_flags::DIFFERENT_PORTS;
    if rule.flags & excluded != 0 || !is_listed(packet, rule, number) {
        return best;
    }
    best.max(rule.action * MAX_ARMED as u32 + number)
}

/// Returns true for a rule without a list.
#[inline(always)]
fn is_listed(packet: &Packet, rule: &ArmedRule, number: u32) -> bool {
    let (port, halves) = match rule.flags & (armed_flags::LISTED_SOURCES | armed_flags::LISTED_SERVICES) {
        0 => return true,
        armed_flags::LISTED_SOURCES => (0, packet.source),
        _ => (packet.destination_port as u16, packet.destination),
    };
    is_in_trie(Exemption::listed(number, port), halves)
}

#[inline(always)]
fn is_in_trie(rule: u32, halves: [u64; 2]) -> bool {
    let key = Exemption { prefix_length: 32 + 128, rule, source: address(halves) };
    // SAFETY: both types are the trie's key, and the library's has a lower alignment.
    EXEMPTIONS.get(unsafe { &*(&raw const key).cast() }).is_some()
}

#[inline(always)]
fn signature(packet: &Packet) -> u64 {
    let class = if packet.is_later() {
        packet_class::LATER_FRAGMENT
    } else if packet.protocol == protocol::TCP && packet.tcp_flags & SPECIAL == 0 {
        packet_class::of_tcp(packet.tcp_flags)
    } else if matches!(packet.icmp >> 8, 8 | 0x180) {
        packet_class::ECHO_REQUEST
    } else {
        packet_class::OTHER
    };
    let (source, destination) = (packet.source_port as u16, packet.destination_port as u16);
    packet_signature(packet.family as u8, class, packet.protocol as u8, source, destination)
}

/// Whether the rule must test the packet.
#[inline(always)]
fn is_doubtful(packet: &mut Packet, rule: &ArmedRule) -> bool {
    match rule.action {
        armed_action::LIMIT | armed_action::CHECK_DROP.. => true,
        // A Challenge rule or a load balancer has already admitted any other SYN.
        armed_action::CHALLENGE => packet.chosen == 0 && packet.decapsulated == 0,
        // The load balancer truncates the queries for its VIPs, because it also sees their clients come back.
        _ if rule.flags & armed_flags::TRUNCATES != 0 => {
            packet.connection = packet.connection & !UNREQUESTED | !is_wanted(packet, 0) as u32 * UNREQUESTED;
            packet.decapsulated == 0
        }
        _ => {
            if packet.connection & UNREQUESTED == 0 {
                note_unknown_flow(packet);
            }
            packet.connection & UNREQUESTED != 0
                || (rule.flags & armed_flags::LISTED_SOURCES != 0 && is_ignored_flow(packet) != 0)
        }
    }
}

/// Returns 1 if the rule exempts the packet's source.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn is_exempt(packet: *const Packet, number: u32) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }).filter(|_| enabled(Feature::Standby)) else { return 0 };
    let Some(rule) = rule(number) else { return 0 };
    if rule.flags & armed_flags::HAS_EXEMPTIONS != 0 && is_in_trie(number, packet.source) {
        return 1;
    }
    let mut left = rule.exempt_sets;
    for _ in 0..MAX_EXEMPT_SETS {
        if left == 0 {
            break;
        }
        if is_from_set(packet, left) != 0 {
            return 1;
        }
        left &= left - 1;
    }
    0
}

/// Returns 1 if the source is in the set whose index is the lowest bit of `sets`.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn is_from_set(packet: *const Packet, sets: u64) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }).filter(|_| enabled(Feature::Standby)) else { return 0 };
    has_source(lowest(sets), packet)
}

#[inline(always)]
fn trickles(rule: &ArmedRule, number: u32) -> bool {
    let cost =
        if rule.flags & armed_flags::SLOW_TRICKLE != 0 { BURST } else { 1_000_000_000 / TRICKLE_PER_SECOND };
    take_armed_token(2 * number, BURST, cost) != 0
}

#[inline(always)]
fn is_within_limit(rule: &ArmedRule, number: u32) -> bool {
    take_armed_token(2 * number + 1, BURST + rule.interval as u64, rule.interval as u64) != 0
}

/// Returns 1 if the bucket has room. `depth` and `cost` are in nanoseconds.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn take_armed_token(bucket: u32, depth: u64, cost: u64) -> u32 {
    let Some(bucket) = enabled(Feature::Standby).then(|| ARMED_TOKENS.get_ptr_mut(bucket)).flatten() else {
        return 0;
    };
    // SAFETY: a helper without arguments.
    let now = unsafe { bpf_ktime_get_coarse_ns() };
    take::<1>(bucket, depth * UNITS_PER_NS, cost * UNITS_PER_NS, now * UNITS_PER_NS) as u32
}

/// Returns 1 if the packet's source is trusted and within its own rate.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn is_of_monitor(packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }).filter(|_| enabled(Feature::Standby)) else { return 0 };
    let bucket = || SourceBucket::of_client(attempt_of(packet).hash);
    (is_trusted(packet) && bucket().is_some_and(SourceBucket::take::<PINGS_PER_TRUSTED_SOURCE>)) as u32
}

#[inline(always)]
fn fails_test(context: *mut xdp_md, packet: &mut Packet, rule: &ArmedRule, number: u32) -> bool {
    match rule.action {
        armed_action::LIMIT => is_of_monitor(packet) == 0 && !is_within_limit(rule, number),
        armed_action::CHALLENGE | armed_action::CHECK_CHALLENGE => challenge_syn(context, packet) != 0,
        armed_action::DROP_UNKNOWN => {
            if packet.connection & RETRY_TESTED == 0 {
                test_retry(packet);
            }
            packet.connection & UNKNOWN != 0
        }
        _ => true,
    }
}
