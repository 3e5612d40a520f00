//! The stages of the fast path that every program has.

use aya_ebpf::bindings::xdp_action::XDP_DROP;
use sluice_abi::fast_path::{Decision, Stage};
use sluice_abi::{Counted, Feature, Stat, failsafe_bit, handover};

use super::passage::{Passage, defer, is_test_run};
use crate::challenge::segment::{ACK, RST, SYN, Segment};
use crate::constants::{defends_failsafe, enabled, may_be_failsafe, slots};
use crate::count::count_live;
use crate::direct_value::direct_value;
use crate::failsafe::{is_at_open_port, is_to_node};
use crate::frame::Context;
use crate::headers::{self, Headers};
use crate::maps::{PEER_PORTS, STATISTICS};
use crate::standby::index::{excluded_rules, is_armed, may_answer_challenge};
use crate::tap::{capture, flows};

/// The handover with which the pipeline runs all of its stages, and the classifier starts at the first entry.
const FIRST_ENTRY: u32 = 0;

/// The first stage. It defers the packets that a capture or the flow sampler takes, before any rule has counted them.
#[unsafe(no_mangle)]
#[unsafe(link_section = "xdp.frags")]
extern "C" fn fast_enter(context: *mut Context) -> u32 {
    enter(context).unwrap_or_else(|| defer(context, FIRST_ENTRY))
}

/// Returns the verdict, or `None` if the pipeline must take the packet.
#[inline(always)]
fn enter(context: *mut Context) -> Option<u32> {
    if enabled(Feature::Capture) && capture::is_captured(context) != 0 {
        return None;
    }

    let statistic = if enabled(Feature::Sampling) { Stat::SamplePool } else { Stat::Packets };
    let packets = STATISTICS.get_ptr_mut(statistic as u32)?;
    // SAFETY: the element is this CPU's own while the program runs.
    if flows::chooses(unsafe { *packets }) && !is_test_run(context) {
        return None;
    }

    headers::find::<{ headers::EVERY_SHAPE }, _>(
        context,
        #[inline(always)]
        |headers| {
            let passage = Passage { context, headers, packets, decision: Decision::NONE };
            if needs_pipeline(headers) {
                return None;
            }
            if let Some(excluded) = excluded_at_open_port(passage) {
                return Some(passage.decided(Decision::AT_FAILSAFE).jump(Stage::Armed, excluded));
            }
            Some(passage.jump(Stage::Rules, 0))
        },
    )
}

/// Returns the armed rules that cannot match, if some may match a segment at a failsafe port that is open to all sources.
///
/// Those rules come first there, so a flood need not be charged to the failsafe's buckets or meet the filters.
#[inline(always)]
fn excluded_at_open_port(Passage { context, headers, .. }: Passage) -> Option<u64> {
    let may_be_defended = headers.shape.is_tcp()
        && headers.shape.is_ordinary()
        && enabled(Feature::Failsafe)
        && !defends_failsafe()
        && is_armed()
        && may_be_failsafe(headers.ports() & 0xffff);
    if !may_be_defended || is_test_run(context) || !is_at_open_port(&headers.packet()) {
        return None;
    }
    if !is_to_node(&headers.packet()) {
        return None;
    }
    excluded_rules(headers)
}

/// Whether a segment may be a control peer's reply, which the failsafe passes, or is the answer to a challenge.
#[inline(always)]
fn needs_pipeline(headers: Headers) -> bool {
    may_be_control_reply(headers) || answers_challenge(headers)
}

#[inline(always)]
fn may_be_control_reply(headers: Headers) -> bool {
    if !headers.shape.is_tcp() || !enabled(Feature::Failsafe) {
        return false;
    }
    // SAFETY: an aligned word of the map.
    let peer_ports = unsafe { direct_value!(PEER_PORTS => u64).read_volatile() };
    let port_bit = failsafe_bit(headers.last_byte(headers.shape.source_port()) as u32);
    peer_ports & port_bit != 0 && headers.has_flags(ACK, ACK)
}

#[inline(always)]
fn answers_challenge(headers: Headers) -> bool {
    headers.has_flags(RST, RST)
        && (enabled(Feature::Challenge) || may_answer_challenge())
        && Segment::of(headers).is_answer(headers.sequence())
}

/// Continues with a packet that the rules have passed. `chosen` is the decision of a Challenge rule that has chosen it.
///
/// No rule counts or charges a packet between the `chosen` entry and here, so the pipeline can take it over at that entry.
#[inline(always)]
pub fn passed(passage: Passage, chosen: Decision) -> u32 {
    let headers = passage.headers;
    if is_test_run(passage.context) {
        return report(passage, Counted::Pass);
    }
    if headers.shape.is_tcp() && enabled(Feature::Challenge) && chosen != Decision::NONE {
        if headers.has_flags(SYN | RST | ACK, SYN) {
            return passage.jump(Stage::Reply, chosen.0.into());
        }
        count_live(chosen.slot(), Counted::Continue, passage.length());
    }
    if is_armed() {
        if !headers.shape.is_defended() {
            return passage.resume();
        }
        if let Some(excluded) = excluded_rules(headers) {
            return passage.jump(Stage::Armed, excluded);
        }
    }
    passage.leave()
}

#[inline(always)]
pub fn drop(passage: Passage, _: u64) -> u32 {
    if is_test_run(passage.context) {
        return report(passage, Counted::Drop);
    }
    let slot = passage.decision.slot();
    passage.count_packet();
    count_live(slot, Counted::Drop, passage.length());
    passage.show_drop(slot);
    XDP_DROP
}

/// Leaves the packet to the pipeline. The filters do not run again for a packet that they have passed.
#[inline(always)]
pub fn resume(passage: Passage, _: u64) -> u32 {
    if passage.decision == Decision::AT_FAILSAFE {
        return defer(passage.context, FIRST_ENTRY);
    }
    passage.count_decision(passage.length());
    defer(passage.context, handover::END)
}

/// Tells the pipeline how the fast path would have decided a test run.
#[inline(always)]
fn report(Passage { context, decision, .. }: Passage, counted: Counted) -> u32 {
    let counter = if decision == Decision::NONE {
        handover::NO_RULE
    } else {
        counted as u32 * slots() + decision.slot()
    };
    defer(context, counter | handover::DECIDED)
}
