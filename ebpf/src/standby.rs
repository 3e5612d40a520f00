//! Applies the rules that the agent has armed from its own samples. `docs/design/standby.md` explains them.
//!
//! `index` or `table` finds a packet's rule. `shortcut` decides most packets, and `rule` the others. `capacity` then limits those that pass.

mod allowance;
mod buckets;
pub mod capacity;
mod check;
mod datagrams;
mod exemption;
pub mod index;
mod rule;
pub mod shortcut;
mod table;
mod usage;

use aya_ebpf::bindings::xdp_md;
use sluice_abi::armed_flags::{GENERIC, PASSES_STUBS};
use sluice_abi::armed_index::{IndexedRule, step};
use sluice_abi::{Counted, Feature, NO_SLOT, kind};

use crate::balance::forwarded::note_forwarding;
use crate::challenge::segment::sequence;
use crate::challenge::{syn, truncation};
use crate::constants::enabled;
use crate::count::count_live;
use crate::frame::{Access, Frame};
use crate::image::Image;
use crate::packet::connection::{GETS_CHALLENGE, GETS_TRUNCATED, MAY_BE_OFFLOADED, RETRY_TESTED, TRICKLED};
use crate::packet::{Packet, protocol};
use crate::retry::Attempt;
use crate::tap::flows::was_chosen;
use index::{Lookup, any_rule_has};

/// With this bit, a result of [`take_shortcut`] is not a slot, but the number of the rule that must decide.
const UNDECIDED: u32 = 1 << 30;
/// The result of [`take_shortcut`] if the table must be searched.
const UNKNOWN_RULE: u32 = UNDECIDED | 0xff;

/// Returns the counter slot of the rule that drops the packet, or `NO_SLOT`.
#[inline(always)]
pub fn standby(context: *mut xdp_md, packet: &mut Packet) -> u32 {
    let result = take_shortcut(context, packet);
    if result == NO_SLOT || result & UNDECIDED == 0 {
        return result;
    }

    let number = if result == UNKNOWN_RULE { table::find_defence(packet) } else { Some(result & !UNDECIDED) };
    let Some(number) = number else { return NO_SLOT };
    if Image::if_destination_may_be_vip(&*packet).is_some() {
        note_forwarding(context, packet);
    }
    rule::apply_armed_rule(context, packet, number)
}

/// Runs the fast path's code for the armed rules. Returns the result of [`standby`], or one with [`UNDECIDED`].
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn take_shortcut(context: *mut xdp_md, packet: *mut Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }) else { return NO_SLOT };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Standby) || packet.test_run != 0 || packet.family == kind::FAMILY_NONE {
        return NO_SLOT;
    }

    // A mitigation must see the node's reaction to its trickle.
    if packet.connection & TRICKLED != 0 {
        return NO_SLOT;
    }

    let rule = match index::find(context, packet) {
        Lookup::NoRule => return NO_SLOT,
        Lookup::Rule(rule) => rule,
        Lookup::Unknown => return UNKNOWN_RULE,
    };
    if needs_whole_rule(packet) {
        return undecided(rule);
    }

    let next = shortcut::next_step::<Attempt>(rule, &*packet);
    match next & step::MASK {
        step::PASS => return NO_SLOT,
        step::DROP => {}
        step::REPLY if mark_for_reply(context, packet) => {}
        _ => return undecided(rule),
    }
    let slot = next >> step::SLOT_SHIFT;
    count_live(slot, Counted::Drop, packet.length);
    slot
}

/// Marks the packet for its challenge or its truncated answer, and returns true. Returns false for a packet that may pass.
#[inline(always)]
fn mark_for_reply(context: *mut xdp_md, packet: &mut Packet) -> bool {
    if packet.protocol == protocol::TCP {
        let is_dropped = sequence(context, packet)
            .is_some_and(|number| syn::try_drop_at_once::<Attempt>(&*packet, number));
        if is_dropped {
            packet.connection |= GETS_CHALLENGE;
        }
        return is_dropped;
    }

    let is_dropped = truncation::try_drop_at_once::<Attempt>(&*packet, any_rule_has(PASSES_STUBS), || {
        Some(Frame::new(context).by(Access::Helper))
    });
    if is_dropped {
        // The product avoids a branch.
        let offload_flag = any_rule_has(GENERIC) as u32 * MAY_BE_OFFLOADED;
        packet.connection |= GETS_TRUNCATED | offload_flag;
    }
    is_dropped
}

/// Whether the shortcut must leave the packet to `rule.rs`. That holds for a sampled packet, which may trickle, and for one that a
/// filter or a load balancer has already tested.
#[inline(always)]
fn needs_whole_rule(packet: &Packet) -> bool {
    // One comparison serves all three conditions.
    let was_tested = packet.chosen | packet.decapsulated | (packet.connection & RETRY_TESTED) != 0;
    was_tested || was_chosen()
}

/// Returns the result of [`take_shortcut`] that leaves the packet to this rule.
#[inline(always)]
fn undecided(rule: &IndexedRule) -> u32 {
    let Some(number) = (rule.number as u32).checked_sub(1) else { return UNKNOWN_RULE };
    // The index puts the capacities last, so no defence matches.
    let is_capacity = table::table().capacities >> (number % 64) & 1 != 0;
    if is_capacity { NO_SLOT } else { UNDECIDED | number }
}
