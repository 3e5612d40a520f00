//! Tests whether an armed rule exempts a packet's source.

use sluice_abi::{Feature, MAX_EXEMPT_SETS, armed_action, armed_flags};

use super::index::{is_valid, may_be_exempt};
use super::table::{is_in_trie, rule};
use crate::branchless::lowest;
use crate::constants::enabled;
use crate::packet::Packet;
use crate::sets::has_source;

/// Whether the rule exempts the packet's source. The index rules out most sources, except for a traffic check, which exempts nearly all.
#[inline(always)]
pub fn is_exempt(packet: &Packet, number: u32) -> bool {
    // The actions from `CHECK_DROP` on are those of a traffic check.
    if rule(number).action < armed_action::CHECK_DROP && is_valid() && !may_be_exempt(packet) {
        return false;
    }
    exempts_source(packet, number) != 0
}

/// Returns 1 if the source is among the rule's prefixes or in one of its sets.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn exempts_source(packet: *const Packet, number: u32) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Standby) {
        return 0;
    }

    let rule = rule(number);
    if rule.flags & armed_flags::HAS_EXEMPTIONS != 0 && is_in_trie(number, packet.source) {
        return 1;
    }
    let mut remaining_sets = rule.exempt_sets;
    for _ in 0..MAX_EXEMPT_SETS {
        if remaining_sets == 0 {
            break;
        }
        if has_source(lowest(remaining_sets), packet) != 0 {
            return 1;
        }
        remaining_sets &= remaining_sets - 1;
    }
    0
}
