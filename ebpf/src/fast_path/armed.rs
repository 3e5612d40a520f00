//! The fast path's stage for the armed rules.

use sluice_abi::armed_index::step;
use sluice_abi::fast_path::{Decision, Stage};
use sluice_abi::handover;

use super::passage::Passage;
use crate::retry::queue::FastAttempt;
use crate::standby::index::{Lookup, first_match};
use crate::standby::shortcut::next_step;

/// Applies the armed rules to a packet. `excluded` has a bit for each rule that cannot match.
#[inline(always)]
pub fn apply(passage: Passage, excluded: u64) -> u32 {
    let next = match first_match(passage.context, passage.headers, !excluded) {
        Lookup::NoRule => step::PASS,
        Lookup::Rule(rule) => next_step::<FastAttempt>(rule, passage.headers),
        Lookup::Unknown => step::DEFER,
    };
    let decision = Decision::new(handover::END, next >> step::SLOT_SHIFT);
    match next & step::MASK {
        step::PASS if passage.decision != Decision::AT_FAILSAFE => passage.leave(),
        step::DROP => {
            passage.count_decision(passage.length());
            passage.decided(decision).jump(Stage::Drop, 0)
        }
        step::REPLY if passage.headers.shape.is_ordinary() => passage.jump(Stage::Reply, decision.0.into()),
        _ => passage.resume(),
    }
}
