//! Challenges a SYN or truncates a query in the fast path. A packet that may pass is left to the pipeline.

use aya_ebpf::bindings::xdp_action::{XDP_DROP, XDP_TX};
use aya_ebpf::bindings::xdp_md;
use sluice_abi::Counted;
use sluice_abi::armed_flags::{GENERIC, PASSES_STUBS};
use sluice_abi::defence_result::UNDECIDED;
use sluice_abi::fast_path::Decision;
use sluice_abi::shape::Transport;

use super::passage::Passage;
use crate::challenge::permit::{NetworkBucket, has_budget, take_permit};
use crate::challenge::reply::{TCP_HEADER, finish, ipv4_header, ipv6_header, tcp_header};
use crate::challenge::segment::Segment;
use crate::challenge::truncation::{QUESTION, find_question_end, is_of_stub, rewrite, sum_answer};
use crate::challenge::trust::Trust;
use crate::count::count_live;
use crate::flow_table::served::may_be_served;
use crate::flow_table::unknown::attempt_of;
use crate::frame::{Access, Frame};
use crate::headers::Headers;
use crate::packet::Packet;
use crate::packet::connection::MAY_BE_OFFLOADED;
use crate::retry::queue::FastAttempt;
use crate::standby::index::index;
use crate::tap::drops;

/// The options of macOS, which has the longest.
const MAX_PADDING: u32 = 24;

/// The stage that replies. `rule` has the slot that counts the packet, and the entry at which the pipeline would take it over.
#[inline(always)]
pub fn reply(passage: Passage, rule: Decision) -> u32 {
    let (Passage { context, headers, .. }, length) = (passage, passage.length());
    let verdict = match headers.shape.transport {
        // Only the pipeline shows such a packet in the drop stream.
        _ if drops::is_wanted() => UNDECIDED,
        Transport::Tcp => challenge(context, headers),
        _ => truncate(context, headers),
    };
    if verdict == UNDECIDED {
        return passage.decided(rule).resume();
    }
    count_live(rule.slot(), Counted::Drop, length);
    passage.finish(length, verdict)
}

#[inline(always)]
fn segment(headers: Headers) -> Segment {
    Segment { ports: headers.ports(), ..Segment::of(&headers.packet()) }
}

#[inline(always)]
fn challenge(context: *mut xdp_md, headers: Headers) -> u32 {
    let (transport, frame) = (headers.shape.transport(), Frame::new(context).by(Access::FirstBuffer));
    let attempt = FastAttempt::begin(segment(headers).attempt(u32::from_be(headers.read(transport + 4))));
    NetworkBucket::of(&segment(headers)).prefetch();
    if Trust::may_exist(segment(headers).source_hash()) || !attempt.is_dropped() {
        return UNDECIDED;
    }
    if take_permit(frame, &segment(headers), true).is_none() {
        return XDP_DROP;
    }
    let (syn, packet) = (segment(headers), headers.packet());
    headers.write(transport, tcp_header(&syn));
    if headers.shape.is_v6 {
        headers.write(0, ipv6_header(&syn));
    } else {
        headers.write(0, ipv4_header(&syn));
    }
    let excess = packet.end - (packet.transport + TCP_HEADER);
    finish(frame, if pad(frame, headers, excess).is_some() { 0 } else { excess as i32 })
        .map_or(XDP_DROP, |()| XDP_TX)
}

/// Turns the options of a usual SYN into padding, which is cheaper than a call that cuts them off. Zeros change no checksum.
#[inline(always)]
fn pad(frame: Frame, headers: Headers, excess: u32) -> Option<()> {
    (excess % 4 == 0 && excess <= MAX_PADDING).then_some(())?;
    let (start, end) = (headers.shape.headers(), frame.bounds().1);
    for offset in (0..MAX_PADDING).step_by(4).take_while(|offset| *offset < excess) {
        headers
            .has_bytes(start + offset as i16 + 4, end)
            .then(|| headers.write(start + offset as i16, [0u32]))?;
    }
    Some(())
}

/// Every packet takes the retry test, and a query that fails gets a truncated answer.
#[inline(always)]
fn truncate(context: *mut xdp_md, headers: Headers) -> u32 {
    let attempt = FastAttempt::begin(attempt_of(&headers.packet()).at_any_port());
    NetworkBucket::of(&segment(headers)).prefetch();
    let may_be_stub = || {
        index().flags & PASSES_STUBS != 0
            && headers.frame::<QUESTION>(context).is_none_or(|frame| is_of_stub(frame, &headers.packet()))
    };
    if Trust::may_exist(segment(headers).source_hash())
        || may_be_served(&headers.packet())
        || may_be_stub()
        || !attempt.is_dropped()
    {
        return UNDECIDED;
    }
    let whole = Frame::new(context).by(Access::FirstBuffer);
    if has_budget(&segment(headers))
        && let Some(frame) = headers.frame::<QUESTION>(context)
        && let Some(question_end) = find_question_end(frame, &headers.packet())
        && take_permit(whole, &segment(headers), true).is_some()
    {
        let packet = Packet {
            connection: if index().flags & GENERIC == 0 { 0 } else { MAY_BE_OFFLOADED },
            ..headers.packet()
        };
        let excess = rewrite(
            frame,
            &packet,
            question_end,
            #[inline(always)]
            |start, length| sum_answer(frame, start, length),
        );
        let Some(excess) = excess else { return XDP_DROP };
        return finish(whole, excess).map_or(XDP_DROP, |()| XDP_TX);
    }
    XDP_DROP
}
