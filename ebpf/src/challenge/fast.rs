//! Challenges a SYN or truncates a query in the generated fast path. The agent copies the instructions of these programs into it.
//!
//! Each takes the address of the IP header. It returns the verdict, or [`UNDECIDED`] for a packet that may pass.

use aya_ebpf::bindings::xdp_action::{XDP_DROP, XDP_TX};
use aya_ebpf::bindings::xdp_md;
use sluice_abi::defence_result::UNDECIDED;

use super::permit::{has_budget, may_reply};
use super::reply::{TCP_HEADER, finish, ipv4_header, ipv6_header, tcp_header};
use super::segment::Segment;
use super::truncation::{QUESTION, find_question_end, rewrite, sum_answer};
use super::trust::Trust;
use crate::flow_table::served::may_be_served;
use crate::flow_table::unknown::attempt_of;
use crate::frame::{Access, Frame};
use crate::headers::{Headers, Shape};
use crate::packet::Packet;
use crate::packet::connection::MAY_BE_OFFLOADED;
use crate::retry::queue::FastAttempt;
use crate::source_bucket::SourceBucket;

#[unsafe(no_mangle)]
#[unsafe(link_section = "xdp.frags")]
pub extern "C" fn sluice_challenge_v4(context: *mut xdp_md, network: *mut u8) -> u32 {
    challenge(context, Headers { network, is_v6: false, shape: Shape::Tcp })
}

#[unsafe(no_mangle)]
#[unsafe(link_section = "xdp.frags")]
pub extern "C" fn sluice_challenge_v6(context: *mut xdp_md, network: *mut u8) -> u32 {
    challenge(context, Headers { network, is_v6: true, shape: Shape::Tcp })
}

/// `generic` is not 0 if a program runs in generic mode.
#[unsafe(no_mangle)]
#[unsafe(link_section = "xdp.frags")]
pub extern "C" fn sluice_truncate_v4(context: *mut xdp_md, network: *mut u8, generic: u32) -> u32 {
    truncate(context, Headers { network, is_v6: false, shape: Shape::Udp }, generic)
}

#[unsafe(no_mangle)]
#[unsafe(link_section = "xdp.frags")]
pub extern "C" fn sluice_truncate_v6(context: *mut xdp_md, network: *mut u8, generic: u32) -> u32 {
    truncate(context, Headers { network, is_v6: true, shape: Shape::Udp }, generic)
}

#[inline(always)]
fn segment(headers: Headers) -> Segment {
    Segment { ports: headers.ports(), ..Segment::of(&headers.packet()) }
}

#[inline(always)]
fn reply_bucket(headers: Headers) -> Option<SourceBucket> {
    if has_budget() { segment(headers).reply_bucket() } else { None }
}

#[inline(always)]
fn challenge(context: *mut xdp_md, headers: Headers) -> u32 {
    let (transport, frame) = (headers.transport(), Frame::new(context).by(Access::FirstBuffer));
    let attempt = FastAttempt::begin(segment(headers).attempt(u32::from_be(headers.read(transport + 4))));
    let bucket = reply_bucket(headers);
    if Trust::may_exist(segment(headers).source_hash()) || !attempt.is_dropped() {
        return UNDECIDED;
    }
    if !may_reply(frame, bucket) {
        return XDP_DROP;
    }
    let (syn, packet) = (segment(headers), headers.packet());
    headers.write(transport, tcp_header(&syn));
    if headers.is_v6 {
        headers.write(0, ipv6_header(&syn));
    } else {
        headers.write(0, ipv4_header(&syn));
    }
    finish(frame, packet.end as i32 - (packet.transport + TCP_HEADER) as i32).map_or(XDP_DROP, |()| XDP_TX)
}

/// A packet that gets no answer takes the retry test.
#[inline(always)]
fn truncate(context: *mut xdp_md, headers: Headers, generic: u32) -> u32 {
    let bucket = reply_bucket(headers);
    if Trust::may_exist(segment(headers).source_hash()) || may_be_served(&headers.packet()) {
        return UNDECIDED;
    }
    let whole = Frame::new(context).by(Access::FirstBuffer);
    if bucket.is_some()
        && let Some(frame) = headers.frame::<QUESTION>(context)
        && let Some(question_end) = find_question_end(frame, &headers.packet())
        && may_reply(whole, bucket)
    {
        let packet =
            Packet { connection: if generic == 0 { 0 } else { MAY_BE_OFFLOADED }, ..headers.packet() };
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
    if FastAttempt::begin(attempt_of(&headers.packet())).is_dropped() { XDP_DROP } else { UNDECIDED }
}
