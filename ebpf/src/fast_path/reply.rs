//! The fast path's stage that challenges a SYN or truncates a query. It leaves a packet that may pass to the pipeline.

use sluice_abi::armed_flags::{GENERIC, PASSES_STUBS};
use sluice_abi::fast_path::Decision;
use sluice_abi::{Counted, handover};

use super::passage::{Passage, defer};
use crate::challenge::permit::LIMITS_NETWORK;
use crate::challenge::{reply, syn, truncation};
use crate::count::count_live;
use crate::frame::{Access, Frame};
use crate::headers::NETWORK;
use crate::retry::queue::FastAttempt;
use crate::standby::index::any_rule_has;

/// Drops a SYN or a query of a flood, and sends its challenge or its truncated answer.
///
/// `rule` has the slot that counts the packet, and the entry of a Challenge rule. An armed rule has [`handover::END`] instead.
#[inline(always)]
pub fn reply(passage: Passage, rule: Decision) -> u32 {
    let Passage { context, headers, .. } = passage;
    let is_dropped = if headers.shape.is_tcp() {
        syn::try_drop_at_once::<FastAttempt>(headers, headers.sequence())
    } else {
        truncation::try_drop_at_once::<FastAttempt>(headers, any_rule_has(PASSES_STUBS), || {
            headers.frame::<{ truncation::QUESTION }>(context)
        })
    };
    if !is_dropped {
        return if rule.entry() == handover::END { passage.resume() } else { defer(context, rule.entry()) };
    }

    let length = passage.length();
    count_live(rule.slot(), Counted::Drop, length);
    passage.count_decision(length);
    passage.count_packet();
    passage.show_drop(rule.slot());

    if headers.shape.is_tcp() {
        let whole = Frame::new(context).by(Access::FirstBuffer);
        reply::challenge(whole, headers.checked_frame(context), NETWORK, headers, LIMITS_NETWORK)
    } else {
        truncation::answer_in_place(context, headers, any_rule_has(GENERIC))
    }
}
