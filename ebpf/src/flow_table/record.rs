//! The flow recorder: a program at tc egress that writes each outgoing packet's flow to the table. It changes no packet.

use core::mem::MaybeUninit;

use aya_ebpf::macros::classifier;
use aya_ebpf::programs::TcContext;
use sluice_abi::defence_word::RECORDED_INTERFACES;
use sluice_abi::flow_state::{
    ACKNOWLEDGED, CLOSING, CONNECTED, CONVERSING, FORWARDED, HALF_OPEN, NO_SUCH_NAME, REJECTED, SENT,
};
use sluice_abi::{FLOW_WAYS, Feature, FlowEntry, FlowKey, REJECTION_REPLACES, kind};

use super::closing::note_fin;
use super::handshake::note_syn_ack;
use super::lookup::is_ruled_out;
use super::served::note_served;
use super::summarise::summarise;
use super::{Bucket, Flow, now, remote_end};
use crate::barrier::computed;
use crate::constants::enabled;
use crate::established::icmp_error;
use crate::frame::{Access, Context, Frame, OFFSET_MASK};
use crate::maps::DEFENCE;
use crate::packet::{Packet, SPECIAL, ether_type, protocol};
use crate::parse::{Ipv4, Ipv6, parse};

/// `TCX_NEXT` and `TC_ACT_UNSPEC`: the next program runs.
const CONTINUE: i32 = -1;
const NETWORK: usize = 14;
const TCP_FLAGS: usize = 13;
const DNS_PORT: u16 = 53;
/// Counted from the UDP header.
const DNS_FLAGS: usize = 10;
const FIN: u32 = 0x01;
const SYN: u32 = 0x02;
const RST: u32 = 0x04;
const ACK: u32 = 0x10;

#[classifier]
#[inline(always)]
pub fn sluice_record(context: TcContext) -> i32 {
    let context = context.skb.skb;
    // SAFETY: the kernel provides a valid context.
    let ingress = unsafe { (*context).ingress_ifindex };
    if ingress != 0 && has_recorder(ingress) {
        record_forwarded(context);
    }
    match plain(Frame::new(context).by(Access::FirstBuffer)) {
        Some((flow, state)) if state != ACKNOWLEDGED && state != CLOSING => record(flow, state),
        _ => _ = record_parsed(context),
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
    let mut place = MaybeUninit::uninit();
    let Some(packet) = read(context, &mut place).filter(|packet| packet.family != kind::FAMILY_NONE) else {
        return 0;
    };
    let flow = Flow::incoming(packet);
    let is_syn = packet.tcp_flags & (SPECIAL | SYN | RST | ACK) == SYN;
    refresh_flow(flow, flow.keys(), now(), FORWARDED | is_syn as u64 * HALF_OPEN);
    1
}

/// Returns `None` if the packet is malformed.
#[inline(always)]
pub(super) fn read(context: *mut Context, place: &mut MaybeUninit<Packet>) -> Option<&Packet> {
    Packet::hand_over(place, 0);
    Packet::unread(place, context);
    // SAFETY: the packet was just set.
    (parse(context, place.as_mut_ptr()) == 0).then(|| unsafe { place.assume_init_ref() })
}

/// Reads unfragmented TCP or UDP without VLAN tags, IP options or extension headers. Returns its flow and its state.
#[inline(always)]
fn plain(frame: Frame) -> Option<(Flow, u64)> {
    match u16::from_be(frame.read(NETWORK - 2)?) as u32 {
        ether_type::IPV4 => {
            let header: Ipv4 = frame.read(NETWORK)?;
            (header.version_length == 0x45 && u16::from_be(header.fragment) & 0x3fff == 0).then_some(())?;
            transport::<Ipv4>(frame, [0, u32::from_be(header.destination) as u64], header.protocol)
        }
        ether_type::IPV6 => {
            let Ipv6 { destination, next_header, .. } = frame.read(NETWORK)?;
            transport::<Ipv6>(frame, destination.map(u64::from_be), next_header)
        }
        _ => None,
    }
}

#[inline(always)]
fn transport<Network>(frame: Frame, remote: [u64; 2], protocol: u8) -> Option<(Flow, u64)> {
    let (at, protocol) = (NETWORK + size_of::<Network>(), protocol as u32);
    let ports = u32::from_be(frame.read(at)?).rotate_left(16);
    let state = match protocol {
        protocol::TCP => state_of_segment(frame.read::<u8>(at + TCP_FLAGS)? as u32),
        protocol::UDP if ports as u16 == DNS_PORT && is_nxdomain(frame, at) => SENT | NO_SUCH_NAME,
        protocol::UDP => SENT,
        _ => return None,
    };
    Some((Flow { remote, ports, protocol }, state))
}

/// Whether the datagram whose header begins at `at` is a DNS response with the code 3.
#[inline(always)]
fn is_nxdomain(frame: Frame, at: usize) -> bool {
    frame.read::<u16>(at + DNS_FLAGS).is_some_and(|flags| u16::from_be(flags) & 0x800f == 0x8003)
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
    let mut place = MaybeUninit::uninit();
    let Some(packet) = read(context, &mut place) else { return 0 };
    if let Some((flow, state)) = parsed(Frame::new(context), packet) {
        let sequence =
            || Frame::new(context).by(Access::Helper).read((packet.transport as usize + 4) & OFFSET_MASK);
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

#[inline(always)]
fn parsed(frame: Frame, packet: &Packet) -> Option<(Flow, u64)> {
    if packet.family == kind::FAMILY_NONE || packet.is_later() {
        return None;
    }
    let flow = |protocol, ports| Flow::of_parsed(packet.family, packet.destination, protocol, ports);
    // The kernel answers every echo request, so of ICMP only the node's own requests show that it wants a reply.
    if packet.icmp & SPECIAL == 0 && !matches!(packet.icmp >> 8, 8 | 0x180) {
        // The protocol or port is unreachable, or a firewall has rejected the packet. IPv6 has the same at other codes.
        matches!(packet.icmp, 0x302 | 0x303 | 0x309 | 0x30a | 0x30d | 0x1_0101 | 0x1_0104 | 0x1_0401)
            .then_some(())?;
        // The quoted packet is an incoming one here, so its two ends are swapped.
        let quoted = icmp_error::connection(frame, packet)?;
        return Some((flow(quoted.protocol, [quoted.local_port, quoted.remote_port]), REJECTED));
    }
    let state = if packet.protocol == protocol::TCP { state_of_segment(packet.tcp_flags) } else { SENT };
    Some((flow(packet.protocol, [packet.destination_port as u16, packet.source_port as u16]), state))
}

#[inline(always)]
fn record(flow: Flow, state: u64) {
    let (keys @ [_, peer], now) = (flow.keys(), now());
    let was_stale = refresh_flow(flow, keys, now, state);
    if flow.protocol == protocol::UDP && state & !NO_SUCH_NAME == SENT {
        refresh(peer.peer_bucket(), FlowEntry::new(peer, (flow.ports >> 16) as u16, now, SENT));
        if was_stale {
            computed(note_served(peer.bits(), flow.ports).into());
        }
    }
}

/// Updates the remote end only together with the flow's own entry, so a busy flow pays for it once per second. Returns
/// whether it did.
#[inline(always)]
fn refresh_flow(flow: Flow, [key, peer]: [FlowKey; 2], now: u64, state: u64) -> bool {
    let was_stale = refresh(key.flow_bucket(), FlowEntry::new(key, flow.ports as u16, now, state));
    if was_stale && enabled(Feature::RemoteEnds) {
        let end = remote_end(peer, flow.protocol, flow.ports);
        update_flow(end.flow_bucket(), FlowEntry::new(end, flow.ports as u16, now, state).0);
    }
    was_stale
}

/// Returns whether the entry needed an update. Most packets belong to a flow that has already been recorded in this second.
#[inline(always)]
fn refresh(index: u32, packet: FlowEntry) -> bool {
    // A datagram changes neither of these two states, which differ in one bit.
    let ignored = if packet.state() == SENT { SENT ^ CONVERSING } else { 0 };
    let is_stale = Bucket::at(index)
        .is_some_and(|bucket| bucket.find(|entry| entry.0 | ignored == packet.0 | ignored).is_none());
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
    let (Some(bucket), packet) = (Bucket::at(index), FlowEntry(packet)) else { return 0 };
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
        lowest = computed(lowest.min(flow_retention(bucket.get(way).0, packet.0) * ways + way as u64));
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
