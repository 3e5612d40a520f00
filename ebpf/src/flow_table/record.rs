//! The flow recorder: a program at tc egress that writes each outgoing packet's flow to the table. It changes no packet.

use core::mem::MaybeUninit;

use aya_ebpf::macros::classifier;
use aya_ebpf::programs::TcContext;
use sluice_abi::defence_word::RECORDED_INTERFACES;
use sluice_abi::flow_state::{
    ACKNOWLEDGED, CLOSING, CONNECTED, CONVERSING, DOWNLOAD, FORWARDED, HALF_OPEN, NO_SUCH_NAME, REJECTED,
    SENT,
};
use sluice_abi::limiter::FULL_DATAGRAM_BYTES;
use sluice_abi::{FLOW_WAYS, Feature, FlowEntry, REJECTION_REPLACES, kind};

use super::closing::note_fin;
use super::handshake::note_syn_ack;
use super::lookup::is_ruled_out;
use super::served::note_served;
use super::summarise::summarise;
use super::{Bucket, Flow, Keys, now, remote_end};
use crate::barrier::computed;
use crate::constants::{enabled, lacks_ethernet};
use crate::established::icmp_error;
use crate::frame::{Access, Context, Frame, OFFSET_MASK};
use crate::maps::DEFENCE;
use crate::outer_headers::measure_outer_headers;
use crate::packet::{Packet, SPECIAL, ether_type, protocol};
use crate::parse::{Ipv4, Ipv6, parse};

/// `TCX_NEXT` and `TC_ACT_UNSPEC`: the next program runs.
const CONTINUE: i32 = -1;
const NETWORK: usize = 14;
const TCP_FLAGS: usize = 13;
const UDP_LENGTH: usize = 4;
const UDP_PAYLOAD: usize = 8;
const DNS_PORT: u16 = 53;
/// Counted from the UDP header.
const DNS_FLAGS: usize = 10;
/// The DNS flags QR and RCODE, and their value in the response NXDOMAIN.
const DNS_RESPONSE_AND_CODE: u16 = 0x800f;
const DNS_NXDOMAIN: u16 = 0x8003;
/// The first byte of an IPv4 header without options.
const PLAIN_IPV4: u8 = 0x45;
/// The flag More Fragments and the fragment offset of IPv4.
const FRAGMENT_BITS: u16 = 0x3fff;
const TCP_SEQUENCE: usize = 4;
const FIN: u32 = 0x01;
const SYN: u32 = 0x02;
const RST: u32 = 0x04;
const ACK: u32 = 0x10;

#[classifier]
#[inline(always)]
pub fn sluice_record(context: TcContext) -> i32 {
    let context = context.skb.skb;
    if lacks_ethernet() {
        measure_outer_headers(context);
    }
    // SAFETY: the kernel provides a valid context.
    let ingress = unsafe { (*context).ingress_ifindex };
    // The node's own packets have no ingress interface.
    if ingress != 0 && has_recorder(ingress) {
        record_forwarded(context);
    }
    // Only `record_parsed` notes the sequence number of a SYN-ACK or a FIN.
    match plain_flow(Frame::new(context).by(Access::FirstBuffer)) {
        Some((flow, state)) if state != ACKNOWLEDGED && state != CLOSING => record(flow, state),
        _ => {
            record_parsed(context);
        }
    }
    CONTINUE
}

#[inline(always)]
fn has_recorder(interface: u32) -> bool {
    // SAFETY: an aligned word of the map, which the agent writes.
    let interfaces = DEFENCE.get_ptr(RECORDED_INTERFACES).map_or(0, |word| unsafe { word.read_volatile() });
    interfaces >> (interface % 64) & 1 != 0
}

/// Records a packet that came from a network under the flow by which it came in. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn record_forwarded(context: *mut Context) -> u32 {
    let mut storage = MaybeUninit::uninit();
    let Some(packet) = read(context, &mut storage).filter(|packet| packet.family != kind::FAMILY_NONE) else {
        return 0;
    };

    let flow = Flow::incoming(packet);
    let is_syn = packet.tcp_flags & (SPECIAL | SYN | RST | ACK) == SYN;
    let state = if is_syn { FORWARDED | HALF_OPEN } else { FORWARDED };
    refresh_flow(flow, flow.keys(), now(), state);
    1
}

/// Parses the frame into `storage`. Returns `None` if the packet is malformed.
#[inline(always)]
pub(super) fn read(context: *mut Context, storage: &mut MaybeUninit<Packet>) -> Option<&Packet> {
    Packet::hand_over(storage, 0);
    Packet::reset(storage, context);
    if parse(context, storage.as_mut_ptr()) != 0 {
        return None;
    }
    // SAFETY: the packet was just set.
    Some(unsafe { storage.assume_init_ref() })
}

/// Reads unfragmented TCP or UDP without VLAN tags, IP options or extension headers. Returns its flow and its state.
#[inline(always)]
fn plain_flow(frame: Frame) -> Option<(Flow, u64)> {
    match u16::from_be(frame.read(NETWORK - 2)?) as u32 {
        ether_type::IPV4 => {
            let header: Ipv4 = frame.read(NETWORK)?;
            if header.version_length != PLAIN_IPV4 || u16::from_be(header.fragment) & FRAGMENT_BITS != 0 {
                return None;
            }
            read_transport::<Ipv4>(frame, [0, u32::from_be(header.destination) as u64], header.protocol)
        }
        ether_type::IPV6 => {
            let Ipv6 { destination, next_header, .. } = frame.read(NETWORK)?;
            read_transport::<Ipv6>(frame, destination.map(u64::from_be), next_header)
        }
        _ => None,
    }
}

#[inline(always)]
fn read_transport<Network>(frame: Frame, remote: [u64; 2], protocol: u8) -> Option<(Flow, u64)> {
    let offset = NETWORK + size_of::<Network>();
    let protocol = protocol as u32;
    // The rotation puts the destination port, which is the remote one, into the high half.
    let ports = u32::from_be(frame.read(offset)?).rotate_left(16);
    let state = match protocol {
        protocol::TCP => state_of_segment(frame.read::<u8>(offset + TCP_FLAGS)? as u32),
        protocol::UDP if ports as u16 == DNS_PORT && is_nxdomain(frame, offset) => SENT | NO_SUCH_NAME,
        protocol::UDP if ports as u16 != DNS_PORT && is_of_download(frame, offset) => SENT | DOWNLOAD,
        protocol::UDP => SENT,
        _ => return None,
    };
    Some((Flow { remote, ports, protocol }, state))
}

/// Whether the datagram whose header begins at `offset` is full, and begins with a clear bit. The data packets of QUIC, WireGuard and
/// OpenVPN do, and the long answers to the queries of games do not.
#[inline(always)]
fn is_of_download(frame: Frame, offset: usize) -> bool {
    let is_full = |length: u16| u32::from(u16::from_be(length)) >= FULL_DATAGRAM_BYTES;
    frame.read(offset + UDP_LENGTH).is_some_and(is_full)
        && frame.by(Access::Helper).read::<u8>(offset + UDP_PAYLOAD).is_some_and(|first| first & 0x80 == 0)
}

/// Whether the datagram whose header begins at `offset` is a DNS response with the code 3.
#[inline(always)]
fn is_nxdomain(frame: Frame, offset: usize) -> bool {
    frame
        .read::<u16>(offset + DNS_FLAGS)
        .is_some_and(|flags| u16::from_be(flags) & DNS_RESPONSE_AND_CODE == DNS_NXDOMAIN)
}

#[inline(always)]
pub(super) fn state_of_segment(flags: u32) -> u64 {
    match flags & (FIN | SYN | RST) {
        0 => CONNECTED,
        SYN if flags & ACK == 0 => SENT,
        SYN => ACKNOWLEDGED,
        FIN => CLOSING,
        _ => REJECTED,
    }
}

/// Records a SYN-ACK, a FIN or any other packet. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn record_parsed(context: *mut Context) -> u32 {
    let mut storage = MaybeUninit::uninit();
    let Some(packet) = read(context, &mut storage) else { return 0 };
    if let Some((flow, state)) = parsed_flow(Frame::new(context), packet) {
        let sequence = || {
            Frame::new(context)
                .by(Access::Helper)
                .read((packet.transport as usize + TCP_SEQUENCE) & OFFSET_MASK)
        };
        if state == ACKNOWLEDGED
            && let Some(sequence) = sequence()
        {
            note_syn_ack(flow, sequence);
        }
        if state == CLOSING
            && let Some(sequence) = sequence()
        {
            note_fin(flow.claim_key(), u32::from_be(sequence));
        }
        record(flow, state);
    }
    1
}

/// Returns the flow and the state that an outgoing packet stands for, or `None` if it says nothing about a flow.
#[inline(always)]
fn parsed_flow(frame: Frame, packet: &Packet) -> Option<(Flow, u64)> {
    if packet.family == kind::FAMILY_NONE || packet.is_later_fragment() {
        return None;
    }
    let flow = |protocol, ports| Flow::of_parsed(packet.family, packet.destination, protocol, ports);
    // The kernel answers every echo request, so among ICMP packets only the node's own requests show that it wants a reply.
    if packet.has_icmp_header() && !packet.is_echo_request() {
        if !is_rejection(packet.icmp) {
            return None;
        }
        // The quoted packet is an incoming one here, so its two ends are swapped.
        let quoted = icmp_error::connection(frame, packet)?;
        let ports = [quoted.local_port, quoted.remote_port];
        return Some((flow(quoted.protocol, ports), REJECTED));
    }

    let state = if packet.protocol == protocol::TCP { state_of_segment(packet.tcp_flags) } else { SENT };
    let ports = [packet.destination_port as u16, packet.source_port as u16];
    Some((flow(packet.protocol, ports), state))
}

/// Whether a value of [`Packet::icmp`] says that the protocol or the port is unreachable, or that a firewall has rejected a packet.
#[inline(always)]
fn is_rejection(icmp: u32) -> bool {
    const PROTOCOL_UNREACHABLE: u32 = 0x302;
    const PORT_UNREACHABLE: u32 = 0x303;
    const NETWORK_PROHIBITED: u32 = 0x309;
    const HOST_PROHIBITED: u32 = 0x30a;
    const FILTERED: u32 = 0x30d;
    const V6_PROHIBITED: u32 = 0x1_0101;
    const V6_PORT_UNREACHABLE: u32 = 0x1_0104;
    const V6_UNKNOWN_NEXT_HEADER: u32 = 0x1_0401;
    matches!(
        icmp,
        PROTOCOL_UNREACHABLE
            | PORT_UNREACHABLE
            | NETWORK_PROHIBITED
            | HOST_PROHIBITED
            | FILTERED
            | V6_PROHIBITED
            | V6_PORT_UNREACHABLE
            | V6_UNKNOWN_NEXT_HEADER
    )
}

/// Records an outgoing packet in its flow's entry. A datagram also records its destination as a peer and as served.
#[inline(always)]
fn record(flow: Flow, state: u64) {
    let keys = flow.keys();
    let now = now();
    let was_stale = refresh_flow(flow, keys, now, state);
    if flow.protocol == protocol::UDP && state & !(NO_SUCH_NAME | DOWNLOAD) == SENT {
        let peer = keys.peer;
        let remote_port = (flow.ports >> 16) as u16;
        refresh(peer.peer_bucket(), FlowEntry::new(peer, remote_port, now, SENT));
        if was_stale {
            computed(note_served(peer.bits(), flow.ports).into());
        }
    }
}

/// Updates the flow's entry, and returns whether it was stale. The entry of the remote end is updated only then, so a busy flow pays
/// for that once per second.
#[inline(always)]
fn refresh_flow(flow: Flow, Keys { flow: key, peer }: Keys, now: u64, state: u64) -> bool {
    let was_stale = refresh(key.flow_bucket(), FlowEntry::new(key, flow.ports as u16, now, state));
    if was_stale && enabled(Feature::RemoteEnds) {
        let end = remote_end(peer, flow.protocol, flow.ports);
        update_flow(end.flow_bucket(), FlowEntry::new(end, flow.ports as u16, now, state).0);
    }
    was_stale
}

/// Updates the entry unless it is current, and returns whether it was stale.
/// Most packets belong to a flow that has already been recorded in this second.
#[inline(always)]
fn refresh(index: u32, packet: FlowEntry) -> bool {
    // A datagram changes neither of these two states, which differ in one bit.
    let ignored_bit = if packet.state() == SENT { SENT ^ CONVERSING } else { 0 };
    // A short datagram does not end a download within the same second.
    let ignored_bits = ignored_bit | !packet.0 & DOWNLOAD;
    let is_current = |entry: FlowEntry| entry.0 | ignored_bits == packet.0 | ignored_bits;
    let is_stale = Bucket::at(index).is_some_and(|bucket| bucket.find(is_current).is_none());
    if is_stale {
        update_flow(index, packet.0);
    }
    is_stale
}

/// Updates the flow's entry or adds one, and makes the summary show it. Two CPUs that race lose one update, which the flow's next
/// packet repeats. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn update_flow(index: u32, packet: u64) -> u32 {
    let Some(bucket) = Bucket::at(index) else { return 0 };
    let packet = FlowEntry(packet);
    if let Some((way, entry)) = bucket.find(|entry| entry.has_tag_of(packet)) {
        let updated = entry.after(packet);
        if updated != entry {
            bucket.set(way, updated);
        }
        let is_shown = entry.may_be_wanted(now()) && !is_ruled_out(index, packet);
        if !is_shown && updated.state() != REJECTED {
            summarise(index);
        }
        return 0;
    }

    insert(bucket, packet);
    if packet.state() != REJECTED {
        summarise(index);
    }
    1
}

/// Replaces the entry with the lowest retention. A rejection replaces only the least valuable ones.
#[inline(always)]
pub(super) fn insert(bucket: Bucket, packet: FlowEntry) {
    let ways = FLOW_WAYS as u64;
    // The lowest retention, with its position in the lowest bits.
    let mut lowest = u64::MAX;
    for way in 0..FLOW_WAYS {
        let retention = flow_retention(bucket.get(way).0, packet.0);
        lowest = computed(lowest.min(retention * ways + way as u64));
        // No entry has a lower retention than an empty one.
        if lowest < ways {
            break;
        }
    }
    if packet.state() != REJECTED || lowest / ways < REJECTION_REPLACES {
        bucket.set(lowest as usize, packet);
    }
}

/// Inlined, its branches would multiply the verifier's work for each entry of the bucket.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn flow_retention(entry: u64, new: u64) -> u64 {
    FlowEntry(entry).retention(FlowEntry(new))
}
