//! Turns a DNS query into a truncated answer, which asks the resolver to come back over TCP. It is never longer than the query.

use aya_ebpf::bindings::xdp_action::{XDP_ABORTED, XDP_DROP, XDP_TX};
use aya_ebpf::bindings::xdp_md;
use sluice_abi::{Feature, kind};

use super::permit::{LIMITS_NETWORK, has_budget, take_permit};
use super::reply::finish;
use super::segment::Segment;
use super::trust::Trust;
use crate::barrier::{computed, opaque, untracked};
use crate::constants::enabled;
use crate::fields::Fields;
use crate::flow_table::served::may_be_served;
use crate::flow_table::unknown::attempt_of;
use crate::frame::{Access, Frame};
use crate::headers::{self, Headers};
use crate::ip_header::{checksum, ipv4, ipv6_start};
use crate::packet::connection::MAY_BE_OFFLOADED;
use crate::packet::{Packet, header_length, protocol};
use crate::reply::headers::address_sum;
use crate::retry::EarlyDrop;

pub const DNS_PORT: u32 = 53;
/// Offsets from the UDP header.
const UDP_LENGTH: usize = 4;
const UDP_CHECKSUM: usize = 6;
const FLAGS: usize = 10;
const ADDITIONAL_COUNT: usize = 18;
pub const QUESTION: usize = 20;
const MAX_NAME_BYTES: usize = u8::MAX as usize;
const MAX_LABEL_BYTES: u8 = 63;
/// The reverse name of an IPv6 address has 34 labels. A query with more than this gets the retry test.
const MAX_LABELS: usize = 48;
/// The length of an OPT record without options, and its first three bytes: the root name and the type.
const OPT_BYTES: usize = 11;
const OPT_START: u64 = 41;
/// QR, AA and TC. The C library skips a server whose empty answer has neither AA nor RA.
const TRUNCATED_FLAGS: u16 = 0x8600;
/// RD and CD, which the answer copies from the query.
const COPIED_FLAGS: u16 = 0x0110;
/// QR and the opcode, which are 0 in a standard query.
const QR_AND_OPCODE: u16 = 0xf800;
const RECURSION_DESIRED: u16 = 0x0100;
/// The flags and the first three counts of a standard query with one question, 16 bits each.
const ONE_QUESTION: u64 = 1 << 32;
/// The type and the class behind the question's name.
const TYPE_AND_CLASS: usize = 4;
/// The UDP payload size that the answer's OPT record offers, in bytes.
const EDNS_PAYLOAD_SIZE: u64 = 1_232;
/// The flag DO, in the eighth byte of an OPT record.
const DNSSEC_OK: u64 = 0x80;
/// The first two words of the answer's IPv4 header: no options, the header's own length, and the flag Don't Fragment.
const IPV4_FIRST_WORD: u32 = 0x4500_0014;
const IPV4_SECOND_WORD: u32 = 0x4000;

/// Returns the offset behind the question, or 0 unless the packet is a standard query with one question.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn question_end(context: *mut xdp_md, packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Standby) {
        return 0;
    }

    find_question_end(Frame::new(context).by(Access::Helper), packet).unwrap_or(0)
}

#[inline(always)]
fn find_question_end(frame: Frame, packet: &Packet) -> Option<u32> {
    let udp = packet.transport as usize;
    let ip_header = if packet.is_v6() { header_length::IPV6 } else { header_length::IPV4 };
    let is_plain = packet.fragment == kind::WHOLE
        && packet.malformed == 0
        && packet.transport == packet.network + ip_header;
    if !is_plain {
        return None;
    }

    // QR and the opcode must be 0. There must be one question, and no answer or authority record.
    let flags_and_counts = u64::from_be(frame.read(udp + FLAGS)?);
    let compared_bits = (QR_AND_OPCODE as u64) << 48 | 0xffff_ffff_ffff;
    if flags_and_counts & compared_bits != ONE_QUESTION {
        return None;
    }

    let mut offset = udp + QUESTION;
    for _ in 0..opaque(MAX_LABELS as u64) {
        let label_length = frame.read::<u8>(offset)?;
        if label_length > MAX_LABEL_BYTES {
            return None;
        }
        offset += 1 + label_length as usize;
        if label_length == 0 {
            let name_length = untracked(u8::try_from(offset - udp - QUESTION).ok()?);
            let end = (udp + QUESTION + TYPE_AND_CLASS) as u32 + name_length as u32;
            return if end <= packet.end { Some(end) } else { None };
        }
    }
    None
}

/// Whether the packet is a standard query that asks for recursion and has no additional record.
#[inline(always)]
pub fn is_of_stub(frame: Frame, packet: &Packet) -> bool {
    let read = |offset| frame.read::<u16>(packet.transport as usize + offset).map(u16::from_be);
    read(FLAGS).is_some_and(|flags| flags & (QR_AND_OPCODE | RECURSION_DESIRED) == RECURSION_DESIRED)
        && read(ADDITIONAL_COUNT) == Some(0)
}

/// Returns true, and remembers the attempt, if the query must certainly be dropped. That covers the bulk of a flood.
/// Returns false, and changes nothing, for a datagram that may pass. `frame` has the query's header.
#[inline(always)]
pub fn try_drop_at_once<Step: EarlyDrop>(
    fields: impl Fields,
    passes_stubs: bool,
    frame: impl Fn() -> Option<Frame>,
) -> bool {
    let attempt = Step::begin(attempt_of(&fields.packet()).at_any_port());
    Segment::of(fields).network_bucket().prefetch();
    let may_be_stub = || passes_stubs && frame().is_none_or(|frame| is_of_stub(frame, &fields.packet()));
    !Trust::may_exist(Segment::of(fields).source_hash())
        && !may_be_served(&fields.packet())
        && !may_be_stub()
        && attempt.try_drop()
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
    let Some(packet) = (unsafe { packet.as_ref() }) else { return XDP_DROP };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Standby) {
        return XDP_DROP;
    }

    let may_be_offloaded = packet.connection & MAY_BE_OFFLOADED != 0;
    let verdict = headers::find::<{ headers::ORDINARY_SHAPES }, _>(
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
    let Some(packet) = (unsafe { packet.as_ref() }) else { return XDP_DROP };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Standby) {
        return XDP_DROP;
    }

    let frame = Frame::new(context).by(Access::Helper);
    let end = question_end(context, packet);
    if end == 0 || !take_permit(frame, &Segment::of(packet), LIMITS_NETWORK) {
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
        && take_permit(whole, &Segment::of(headers), LIMITS_NETWORK)
    {
        let connection = if may_be_offloaded { MAY_BE_OFFLOADED } else { 0 };
        let packet = Packet { connection, ..headers.packet() };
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
    let udp_length = end - packet.transport;
    write_udp_header(frame, packet, udp_length, sum)?;
    write_ip_header(frame, packet, udp_length)?;
    Some(packet.length as i32 - end as i32)
}

#[inline(always)]
fn write_udp_header(
    frame: Frame,
    packet: &Packet,
    length: u32,
    sum: impl FnOnce(u32, u32) -> u32,
) -> Option<()> {
    let udp = packet.transport as usize;
    let addresses = computed(address_sum(packet.source, packet.destination) + protocol::UDP as u64);
    let pseudo_header = |length: u32| checksum(addresses + length as u64) ^ 0xffff;

    let query_word = u32::from_be(frame.read(udp + UDP_LENGTH)?);
    let query_length = query_word >> 16;
    let query_checksum = query_word & 0xffff;

    let ports = (packet.destination_port << 16 | packet.source_port) as u64;
    let length_and_checksum = (length << 16 | pseudo_header(length)) as u64;
    frame.write(udp, (ports << 32 | length_and_checksum).to_be())?;

    // The checksum field now has the sum of the pseudo-header, which is what a NIC with checksum offload expects.
    let is_offloaded =
        packet.connection & MAY_BE_OFFLOADED != 0 && query_checksum == pseudo_header(query_length);
    if !is_offloaded {
        let sum = sum(packet.transport, length) as u16;
        // In UDP, 0 means that there is no checksum, so all ones stand for it (RFC 768).
        frame.write(udp + UDP_CHECKSUM, if sum == 0 { u16::MAX } else { sum })?;
    }
    Some(())
}

#[inline(always)]
fn write_ip_header(frame: Frame, packet: &Packet, udp_length: u32) -> Option<()> {
    let network = packet.network as usize;
    let from = packet.destination;
    let to = packet.source;
    if packet.is_v6() {
        let [from_high, from_low, to_high, to_low] = [from[0], from[1], to[0], to[1]].map(u64::to_be);
        frame.write(network, [ipv6_start(0, udp_length, protocol::UDP), from_high, from_low, to_high, to_low])
    } else {
        let addresses = [from[1], to[1]].map(|low| (low as u32).to_be());
        let first_word = (IPV4_FIRST_WORD + udp_length).to_be();
        frame.write(network, ipv4(first_word, IPV4_SECOND_WORD.to_be(), protocol::UDP, addresses))
    }
}

/// Keeps the question, and an OPT record without its options. A resolver would otherwise conclude that the server lacks EDNS.
/// Returns the offset behind the message.
#[inline(always)]
fn write_message(frame: Frame, packet: &Packet, question_end: usize) -> Option<u32> {
    let udp = packet.transport as usize;
    let query_flags = frame.read::<u16>(udp + FLAGS)?;
    frame.write(udp + FLAGS, query_flags & COPIED_FLAGS.to_be() | TRUNCATED_FLAGS.to_be())?;

    let has_record =
        frame.read::<u16>(udp + ADDITIONAL_COUNT)? != 0 && question_end + OPT_BYTES <= packet.end as usize;
    let record_start = if has_record { u64::from_be(frame.read(question_end)?) } else { 0 };
    // The shift leaves the first three of the eight bytes.
    let has_opt = record_start >> 40 == OPT_START;
    frame.write(udp + ADDITIONAL_COUNT, (has_opt as u16).to_be())?;
    if !has_opt {
        return Some(question_end as u32);
    }

    // The record's name and type stay. The payload size, version 0, the query's flag DO and a data length of 0 follow them.
    let record_rest = EDNS_PAYLOAD_SIZE << 48 | (record_start & DNSSEC_OK) << 24;
    frame.write(question_end + 3, record_rest.to_be())?;
    Some((question_end + OPT_BYTES) as u32)
}

/// Runs [`sum_answer`] on a frame in any number of buffers.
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
    // The last eight bytes overlap with the whole words. Two shifts remove the overlap, because one shift by 64 has no effect.
    let last_word: u64 = frame.read((start + length - 8) as usize).unwrap_or(0);
    let mut sum = halves(last_word >> 8 >> (56 - 8 * (length % 8)));

    let whole_words = untracked((length / 8) as u8) as u64;
    for word in 0..opaque(((QUESTION + MAX_NAME_BYTES + TYPE_AND_CLASS + OPT_BYTES) / 8) as u64) {
        if computed(word) >= whole_words {
            break;
        }
        let Some(bytes) = frame.read(start as usize + 8 * word as usize) else { break };
        sum += halves(bytes);
    }
    checksum(sum)
}
