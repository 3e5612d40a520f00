//! Turns a DNS query into a truncated answer, which asks the resolver to come back over TCP. It is never longer than the query.

use aya_ebpf::bindings::xdp_action::{XDP_ABORTED, XDP_DROP, XDP_TX};
use aya_ebpf::bindings::xdp_md;
use sluice_abi::{Feature, kind};

use super::permit::{NetworkBucket, has_budget, take_permit};
use super::reply::{address_sum, finish};
use super::segment::Segment;
use super::trust::Trust;
use crate::barrier::{computed, opaque, untracked};
use crate::constants::enabled;
use crate::fields::Fields;
use crate::flow_table::served::may_be_served;
use crate::flow_table::unknown::attempt_of;
use crate::frame::{Access, Frame};
use crate::headers::{self, Headers};
use crate::packet::connection::MAY_BE_OFFLOADED;
use crate::packet::{Packet, protocol};
use crate::retry::queue::FastAttempt;
use crate::tunnel::headers::{checksum, ipv4, ipv6_start};

pub const DNS_PORT: u32 = 53;
/// Offsets from the UDP header.
const FLAGS: usize = 10;
const ADDITIONAL: usize = 18;
pub const QUESTION: usize = 20;
const MAX_NAME: usize = u8::MAX as usize;
const MAX_LABEL: u8 = 63;
/// The name of an IPv6 address has 34. A query with more gets the retry test.
const MAX_LABELS: usize = 48;
/// The length of an OPT record without options, and its first three bytes: the root name and the type.
const OPT: usize = 11;
const OPT_START: u64 = 41;
/// QR, AA and TC. The C library skips a server whose empty answer has neither AA nor RA.
const TRUNCATED: u16 = 0x8600;
/// RD and CD.
const COPIED: u16 = 0x0110;

/// Returns the offset behind the question, or 0 unless the packet is a standard query with one question.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn question_end(context: *mut xdp_md, packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let packet = unsafe { packet.as_ref() }.filter(|_| enabled(Feature::Standby));
    packet.and_then(|packet| find_question_end(Frame::new(context).by(Access::Helper), packet)).unwrap_or(0)
}

#[inline(always)]
fn find_question_end(frame: Frame, packet: &Packet) -> Option<u32> {
    let (udp, ip_header) = (packet.transport as usize, if packet.is_v6() { 40 } else { 20 });
    (packet.fragment == kind::WHOLE
        && packet.malformed == 0
        && packet.transport == packet.network + ip_header)
        .then_some(())?;
    // QR and the opcode are 0. There is one question, and no answer or authority record.
    (u64::from_be(frame.read(udp + FLAGS)?) & 0xf800_ffff_ffff_ffff == 1 << 32).then_some(())?;
    let mut at = udp + QUESTION;
    for _ in 0..opaque(MAX_LABELS as u64) {
        let length = frame.read::<u8>(at).filter(|length| *length <= MAX_LABEL)?;
        at += 1 + length as usize;
        if length == 0 {
            let name = untracked(u8::try_from(at - udp - QUESTION).ok()?);
            return Some((udp + QUESTION + 4) as u32 + name as u32).filter(|end| *end <= packet.end);
        }
    }
    None
}

/// Whether the packet is a standard query that asks for recursion and has no additional record.
#[inline(always)]
pub fn is_of_stub(frame: Frame, packet: &Packet) -> bool {
    let read = |offset| frame.read::<u16>(packet.transport as usize + offset).map(u16::from_be);
    read(FLAGS).is_some_and(|flags| flags & 0xf900 == 0x0100) && read(ADDITIONAL) == Some(0)
}

/// Handles the bulk of a flood. Returns false, and changes nothing, for a datagram that may pass. `frame` has the query's header.
#[inline(always)]
pub fn is_dropped_at_once(
    fields: impl Fields,
    passes_stubs: bool,
    frame: impl Fn() -> Option<Frame>,
) -> bool {
    let attempt = FastAttempt::begin(attempt_of(&fields.packet()).at_any_port());
    NetworkBucket::of(&Segment::of(fields)).prefetch();
    let may_be_stub = || passes_stubs && frame().is_none_or(|frame| is_of_stub(frame, &fields.packet()));
    !Trust::may_exist(Segment::of(fields).source_hash())
        && !may_be_served(&fields.packet())
        && !may_be_stub()
        && attempt.is_dropped()
}

/// Sends the truncated answer to a query in the pipeline, and returns the verdict.
#[inline(always)]
pub fn send_truncated(context: *mut xdp_md, packet: &Packet) -> u32 {
    match truncate_in_place(context, packet) {
        XDP_ABORTED => truncate_by_helpers(context, packet),
        verdict => verdict,
    }
}

/// Returns `XDP_ABORTED`, and changes nothing, if the frame has a VLAN tag or several buffers.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn truncate_in_place(context: *mut xdp_md, packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }).filter(|_| enabled(Feature::Standby)) else {
        return XDP_DROP;
    };
    let may_be_offloaded = packet.connection & MAY_BE_OFFLOADED != 0;
    let verdict = headers::find::<false, _>(
        context,
        #[inline(always)]
        |headers| {
            if headers.shape.is_tcp() {
                None
            } else {
                Some(answer_in_place(context, headers, may_be_offloaded))
            }
        },
    );
    verdict.unwrap_or(XDP_ABORTED)
}

#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn truncate_by_helpers(context: *mut xdp_md, packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }).filter(|_| enabled(Feature::Standby)) else {
        return XDP_DROP;
    };
    let frame = Frame::new(context).by(Access::Helper);
    let end = question_end(context, packet);
    if end == 0 || take_permit(frame, &Segment::of(packet), true).is_none() {
        return XDP_DROP;
    }
    let excess = rewrite(frame, packet, end, |start, length| checksum_of(context, start, length));
    excess.and_then(|excess| finish(frame, excess)).map_or(XDP_DROP, |()| XDP_TX)
}

/// Turns a query into its answer if the budgets allow that, and returns the verdict.
#[inline(always)]
pub fn answer_in_place(context: *mut xdp_md, headers: Headers, may_be_offloaded: bool) -> u32 {
    let whole = Frame::new(context).by(Access::FirstBuffer);
    if has_budget(&Segment::of(headers))
        && let Some(frame) = headers.frame::<QUESTION>(context)
        && let Some(question_end) = find_question_end(frame, &headers.packet())
        && take_permit(whole, &Segment::of(headers), true).is_some()
    {
        let packet = Packet { connection: may_be_offloaded as u32 * MAY_BE_OFFLOADED, ..headers.packet() };
        let excess = rewrite(
            frame,
            &packet,
            question_end,
            #[inline(always)]
            |start, length| sum_answer(frame, start, length),
        );
        return excess.and_then(|excess| finish(whole, excess)).map_or(XDP_DROP, |()| XDP_TX);
    }
    XDP_DROP
}

/// Writes the answer from the IP header on, and returns the number of bytes behind it. `sum` runs [`sum_answer`].
#[inline(always)]
fn rewrite(
    frame: Frame,
    packet: &Packet,
    question_end: u32,
    sum: impl FnOnce(u32, u32) -> u32,
) -> Option<i32> {
    let end = write_message(frame, packet, question_end as usize)?;
    let (udp, length) = (packet.transport as usize, end - packet.transport);
    let addresses = computed(address_sum(&Segment::of(packet)) + protocol::UDP as u64);
    let pseudo_header = |length: u32| checksum(addresses + length as u64) ^ 0xffff;
    let old = u32::from_be(frame.read(udp + 4)?);
    let ports = (packet.destination_port << 16 | packet.source_port) as u64;
    frame.write(udp, (ports << 32 | (length << 16 | pseudo_header(length)) as u64).to_be())?;
    // The checksum field now has the sum of the pseudo-header, which is what a NIC with checksum offload expects.
    if packet.connection & MAY_BE_OFFLOADED == 0 || old & 0xffff != pseudo_header(old >> 16) {
        let sum = sum(packet.transport, length) as u16;
        frame.write(udp + 6, if sum == 0 { u16::MAX } else { sum })?;
    }
    let (network, from, to) = (packet.network as usize, packet.destination, packet.source);
    if packet.is_v6() {
        let [a, b, c, d] = [from[0], from[1], to[0], to[1]].map(u64::to_be);
        frame.write(network, [ipv6_start(0, length, protocol::UDP), a, b, c, d])?;
    } else {
        let addresses = [from[1], to[1]].map(|low| (low as u32).to_be());
        frame.write(
            network,
            ipv4((0x4500_0014 + length).to_be(), 0x4000u32.to_be(), protocol::UDP, addresses),
        )?;
    }
    Some(packet.length as i32 - end as i32)
}

/// Keeps the question, and an OPT record without its options. A resolver would otherwise conclude that the server lacks EDNS.
/// Returns the offset behind the message.
#[inline(always)]
fn write_message(frame: Frame, packet: &Packet, question_end: usize) -> Option<u32> {
    let udp = packet.transport as usize;
    frame.write(udp + FLAGS, frame.read::<u16>(udp + FLAGS)? & COPIED.to_be() | TRUNCATED.to_be())?;
    let has_record = frame.read::<u16>(udp + ADDITIONAL)? != 0 && question_end + OPT <= packet.end as usize;
    let start = if has_record { u64::from_be(frame.read(question_end)?) } else { 0 };
    let has_opt = start >> 40 == OPT_START;
    frame.write(udp + ADDITIONAL, (has_opt as u16).to_be())?;
    if !has_opt {
        return Some(question_end as u32);
    }
    // A payload size of 1,232 bytes, version 0, the query's flag DO, and no data.
    frame.write(question_end + 3, (1_232 << 48 | (start & 0x80) << 24).to_be())?;
    Some((question_end + OPT) as u32)
}

#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn checksum_of(context: *mut xdp_md, start: u32, length: u32) -> u32 {
    if enabled(Feature::Standby) {
        sum_answer(Frame::new(context).by(Access::Helper), start, length)
    } else {
        0
    }
}

/// Returns the Internet checksum of a truncated answer, in network byte order.
#[inline(always)]
fn sum_answer(frame: Frame, start: u32, length: u32) -> u32 {
    let halves = |word: u64| (word >> 32) + (word as u32 as u64);
    // The last eight bytes overlap with the whole words.
    let last: u64 = frame.read((start + length - 8) as usize).unwrap_or(0);
    let (mut sum, words) =
        (halves(last >> 8 >> (56 - 8 * (length % 8))), untracked((length / 8) as u8) as u64);
    for word in 0..opaque(((QUESTION + MAX_NAME + 4 + OPT) / 8) as u64) {
        if computed(word) >= words {
            break;
        }
        let Some(bytes) = frame.read(start as usize + 8 * word as usize) else { break };
        sum += halves(bytes);
    }
    checksum(sum)
}
