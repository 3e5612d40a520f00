//! The steps that the generated rules run. Each returns [`MATCH`] if the rule's action applies, and [`UNDECIDED`] if the pipeline must
//! take the packet over at the rule.

use aya_ebpf::bindings::xdp_action::XDP_PASS;
use sluice_abi::defence_result::{KNOWN as NO_MATCH, UNDECIDED, UNKNOWN as MATCH};
use sluice_abi::{Counted, NO_ENTRY, NO_FRONT, Stage, limit_request, sample_origin};

use super::passage::{is_test_run, sender};
use super::programs::programs;
use crate::challenge::segment::{ACK, RST, SYN};
use crate::classify::checks::match_program;
use crate::classify::limit::{charge, is_over_limit};
use crate::constants::sparing_entries;
use crate::count::count_live;
use crate::established::{Connection, udp_ports};
use crate::flow_table::reply::is_reply;
use crate::flow_table::socket_flow::may_have_sent;
use crate::flow_table::unknown::test_connection;
use crate::flow_table::wanted::{is_wanted, request_of};
use crate::flow_table::{Flow, is_complete};
use crate::frame::{Context, Frame};
use crate::headers::Headers;
use crate::image::Image;
use crate::reject::permit::has_budget;
use crate::reply::limits::NetworkBucket;
use crate::retry::queue::FastAttempt;
use crate::retry::{Service, fold};
use crate::sets::{front, is_in_v4, is_in_v6};
use crate::tap::drops;

// The numbers are those of `Shape::numbered`, which `fast_path.rs` lists.
programs!(count for [0] (counter: u32));
programs!(show_audited for [0] (slot: u32));
programs!(in_set for [0 7] (high: u64, low: u64, element: u32));
programs!(limit for [0 7] (high: u64, low: u64, request: u64));
programs!(called_limit for [0 7] (high: u64, low: u64, request: u64));
programs!(unwanted for [0 1 2 3 6 7 8 9 10 13] (request: u32, counter: u32));
programs!(connection for [0 1 7 8] (request: u32));
programs!(established for [0 1 2 3 7 8] ());
programs!(answerable for [0 1 2 3 4 5 6 7 8 9 10 11 12 13] ());
programs!(run_program for [0 7] (transport: u64) -> u64);

/// Adds the packet to the counter with this index.
#[inline(always)]
fn count(context: *mut Context, _: Headers, counter: u32) -> u32 {
    if !is_test_run(context) {
        count_live(counter, Counted::Pass, Frame::new(context).first_length());
    }
    NO_MATCH
}

/// Offers the drop stream a packet that the rule with this counter slot would drop, if it were not in Audit mode.
#[inline(always)]
fn show_audited(context: *mut Context, headers: Headers, slot: u32) -> u32 {
    if drops::is_stream_on() {
        let origin = sample_origin(Stage::Filter as u8, XDP_PASS, NO_ENTRY, slot);
        drops::sample_drop(context, Frame::new(context).first_length(), origin, sender(context, headers));
    }
    NO_MATCH
}

/// Matches an address that is in a set. `element` is the set's index in the maps. An IPv4 address is in `high`.
#[inline(always)]
fn in_set(_: *mut Context, headers: Headers, high: u64, low: u64, element: u32) -> u32 {
    if headers.shape.is_v6 {
        return if front::may_contain(element, [high, low]) {
            is_in_v6(element, high, low)
        } else {
            NO_MATCH
        };
    }
    const { assert!(NO_MATCH == 0 && MATCH == 1 && NO_FRONT > 1) };
    match front::look_up(element, high as u32) {
        known @ (NO_MATCH | MATCH) => known,
        front => is_in_v4(element, high as u32, front),
    }
}

/// Matches a packet above the rate, and counts any other. `request` has that counter's index above the `limit_request`.
#[inline(always)]
fn limit(context: *mut Context, headers: Headers, high: u64, low: u64, request: u64) -> u32 {
    limit_by(
        context,
        headers,
        [high, low],
        request,
        #[inline(always)]
        |request, high, low, length| charge(request, high, low, length) == Some(false),
    )
}

/// Like [`limit`], but with a call, which keeps the code small.
#[inline(always)]
fn called_limit(context: *mut Context, headers: Headers, high: u64, low: u64, request: u64) -> u32 {
    limit_by(
        context,
        headers,
        [high, low],
        request,
        #[inline(always)]
        |request, high, low, length| is_over_limit(request, high, low, length) != 0,
    )
}

#[inline(always)]
fn limit_by(
    context: *mut Context,
    headers: Headers,
    [high, low]: [u64; 2],
    request: u64,
    exceeds: impl FnOnce(u32, u64, u64, u32) -> bool,
) -> u32 {
    if is_test_run(context) {
        return NO_MATCH;
    }
    let length = Frame::new(context).first_length();
    // The generated code passes an IPv4 address in `high`, and the limit expects it in the low half.
    let flags = if headers.shape.is_v6 { 0 } else { limit_request::IPV4 };
    let [high, low] = if headers.shape.is_v6 { [high, low] } else { [0, high] };
    if exceeds(request as u32 | flags, high, low, length) {
        // The pipeline decides the packets of banned sources, and adds the bans.
        return if request as u32 & limit_request::BANS == 0 { MATCH } else { UNDECIDED };
    }
    let counter = (request >> 32) as u32;
    count_live(counter, Counted::Pass, length);
    NO_MATCH
}

/// Matches a test run, and a packet of a flow that the node does not want. It counts any other.
#[inline(always)]
fn unwanted(context: *mut Context, headers: Headers, request: u32, counter: u32) -> u32 {
    if is_test_run(context) {
        return MATCH;
    }
    // Only the pipeline finds out beforehand whether a packet goes on to a backend.
    if request != 0 && Image::if_destination_may_be_vip(headers).is_some() {
        return UNDECIDED;
    }
    if is_wanted(&headers.packet(), request) { count(context, headers, counter) } else { MATCH }
}

/// Evaluates the match `connection`. A test run has no flows.
#[inline(always)]
fn connection(context: *mut Context, headers: Headers, request: u32) -> u32 {
    if is_test_run(context) {
        return MATCH;
    }
    if Image::if_destination_may_be_vip(headers).is_some() {
        return UNDECIDED;
    }
    let packet = headers.packet();
    let request = request_of(&packet) | request;
    let service = || {
        Service::of_flow(
            fold(headers.shape.is_v6, headers.packet().destination),
            headers.ports() as u16,
            request,
        )
    };
    // A mitigation spares the sources that the node has served.
    test_connection::<FastAttempt>(
        Flow::incoming(&packet),
        request,
        || Some(service()),
        is_complete,
        || sparing_entries() != 0,
        || headers.packet().source,
    )
}

/// Matches the packets that `allowEstablished` passes. It asks the flow table before a socket.
#[inline(always)]
fn established(context: *mut Context, headers: Headers) -> u32 {
    if is_test_run(context) || headers.has_flags(SYN | ACK, SYN) {
        return NO_MATCH;
    }
    let packet = headers.packet();
    let shape = headers.shape;
    let may_have_socket =
        || shape.is_tcp() || (shape.has_ports() && udp_ports::needs_lookup(headers.ports() as u16));
    if is_reply(Flow::incoming(&packet), request_of(&packet)) {
        return MATCH;
    }
    if !may_have_socket() || !Connection::of_ports(&headers.packet()).has_connected_socket(context) {
        return NO_MATCH;
    }
    if shape.is_tcp() || may_have_sent(Flow::incoming(&headers.packet())) { MATCH } else { NO_MATCH }
}

/// Leaves a rejected packet to the pipeline if it may get an answer. The bulk of a flood gets none, and matches.
#[inline(always)]
fn answerable(context: *mut Context, headers: Headers) -> u32 {
    if is_test_run(context) || headers.has_flags(RST, RST) {
        return MATCH;
    }
    let network = NetworkBucket::of_source(headers.shape.is_v6, headers.address(headers.shape.source()));
    if has_budget(&network) { UNDECIDED } else { MATCH }
}

/// Returns the result of a match program, which the agent puts in place of the placeholder.
/// `transport` is the transport header's offset from the IP header, or 0 if the parser gives the packet none.
#[inline(always)]
fn run_program(context: *mut Context, headers: Headers, transport: u64) -> u64 {
    let (start, end) = Frame::new(context).bounds();
    let network = headers.network as u64 - start as u64;
    let transport = if transport == 0 { 0 } else { network + transport };
    let packet_end = network + headers.size() as u64;
    let frame_length = end as u64 - start as u64;
    match_program(context, network, transport, packet_end, frame_length)
}
