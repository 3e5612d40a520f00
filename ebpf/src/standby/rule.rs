//! Applies a whole armed rule to a packet: its exemptions, its trickle and its test.

use aya_ebpf::bindings::xdp_md;
use sluice_abi::{ArmedRule, Counted, Feature, NO_SLOT, armed_action, armed_flags};

use super::buckets::{take_limit_token, take_trickle_token};
use super::exemption::is_exempt;
use super::table::rule;
use super::{check, datagrams};
use crate::barrier::opaque;
use crate::challenge::syn::challenge_syn;
use crate::challenge::trust::is_trusted;
use crate::constants::enabled;
use crate::count::count_live;
use crate::flow_table::unknown::{attempt_of, note_unknown_flow, test_retry};
use crate::flow_table::wanted::{is_ignored_flow, is_wanted};
use crate::packet::Packet;
use crate::packet::connection::{RETRY_TESTED, TRICKLED, UNKNOWN, UNREQUESTED};
use crate::source_bucket::SourceBucket;
use crate::tap::flows::was_chosen;

/// A trusted source may send this many echo requests per second beside the limit. Monitors send fewer.
const PINGS_PER_TRUSTED_SOURCE: u64 = 10;

/// Returns the rule's counter slot if it drops the packet, or else `NO_SLOT`.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn apply_armed_rule(context: *mut xdp_md, packet: *mut Packet, number: u32) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }) else { return NO_SLOT };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Standby) {
        return NO_SLOT;
    }

    let rule = rule(number);
    if !prepare_test(packet, rule) || is_exempt(packet, number) {
        return NO_SLOT;
    }

    if rule.flags & armed_flags::TRUNCATES != 0 {
        if datagrams::spares_query(context, packet, number) != 0 {
            return NO_SLOT;
        }
        opaque(datagrams::test_query(packet, rule.flags).into());
    } else if rule.flags & armed_flags::SPARES_REGULARS != 0
        && datagrams::spares_datagram(packet, number) != 0
    {
        return NO_SLOT;
    }
    if rule.flags & armed_flags::CLOSED_PORTS != 0 && datagrams::has_socket(context, packet) != 0 {
        return NO_SLOT;
    }

    // The actions from `CHECK_DROP` on are those of a traffic check.
    let has_trickle = rule.action < armed_action::CHECK_DROP && rule.flags & armed_flags::NO_TRICKLE == 0;
    if has_trickle && was_chosen() && take_trickle_token(rule, number) {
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

/// Looks the packet's flow up if the rule needs it, and sets [`UNREQUESTED`] accordingly. Returns whether the rule must test the packet.
#[inline(always)]
fn prepare_test(packet: &mut Packet, rule: &ArmedRule) -> bool {
    match rule.action {
        armed_action::LIMIT | armed_action::CHECK_DROP.. => true,
        // A Challenge rule or a load balancer has already admitted any other SYN.
        armed_action::CHALLENGE => packet.chosen == 0 && packet.decapsulated == 0,
        // The load balancer truncates the queries for its VIPs, because it also sees their clients come back.
        _ if rule.flags & armed_flags::TRUNCATES != 0 => {
            let other_bits = packet.connection & !UNREQUESTED;
            let unrequested_bit = if is_wanted(packet, 0) { 0 } else { UNREQUESTED };
            packet.connection = other_bits | unrequested_bit;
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

/// Returns 1 if the packet's source is trusted and within its own rate.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn is_of_monitor(packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Standby) {
        return 0;
    }

    let bucket = || SourceBucket::of_client(attempt_of(packet).hash);
    (is_trusted(packet) != 0 && bucket().is_some_and(SourceBucket::take::<PINGS_PER_TRUSTED_SOURCE>)) as u32
}

/// Applies the rule's test, which may charge a budget. Returns true if the packet must be dropped.
#[inline(always)]
fn fails_test(context: *mut xdp_md, packet: &mut Packet, rule: &ArmedRule, number: u32) -> bool {
    match rule.action {
        armed_action::LIMIT => is_of_monitor(packet) == 0 && !take_limit_token(rule, number),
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
