//! Signs that packets come from real clients although the baseline has none like them.

use crate::mine::baseline::Baseline;
use crate::mine::candidate::Candidate;
use crate::mine::condition::Conditions;
use crate::mine::counts::{self, count_where, holds_for_most};
use crate::mine::field::{Bytes, Field};
use crate::mine::packet::{ACK, FIN, Packet, RST, SYN};
use crate::mine::reaction::{Reaction, ReactionCounts};

/// The leading payload bytes in which a protocol's constants are expected.
const PROTOCOL_HEADER_BYTES: u8 = 12;
/// A payload byte is a constant if this share of the packets has the same value there.
const CONSTANT_BYTE_SHARE: f64 = 0.8;
/// A packet follows a protocol if it has at least one in this many of that protocol's constants.
const MATCHING_CONSTANTS_ONE_IN: usize = 3;
/// The payloads of a stream have at least this many constant bytes.
const MIN_STREAM_CONSTANTS: usize = 2;
/// Packets repeat their contents if each distinct content occurs this often on average.
const MIN_PACKETS_PER_CONTENT: usize = 10;
/// Downloads, calls and tunnels put most of their packets into at most this many flows.
const FEW_FLOWS: usize = 8;
/// Flows last if they have more than this many packets on average, and are fewer than [`MAX_LASTING_FLOWS`].
const PACKETS_PER_LASTING_FLOW: usize = 2;
const MAX_LASTING_FLOWS: usize = 1000;
/// Flows or senders recur if they number less than this share of the packets. One packet in 50 is then a repeat, which shows lasting
/// flows even if there are 25 times as many flows as samples.
const MAX_DISTINCT_PERCENT: usize = 98;
/// One in this many client payloads may start with the same two bytes as a flood by chance.
const CHANCE_START_ONE_IN: usize = 10_000;
/// Packets belong to connections if their companions exceed the usual number by this share of them, and by [`MIN_COMPANIONS`].
const MIN_COMPANION_SHARE: f64 = 0.05;
const MIN_COMPANIONS: f64 = 2.0;
/// Segment sizes of common links. TCP stacks open with a multiple of the segment size as their window.
const SEGMENT_SIZES: [u32; 8] = [1460, 1452, 1440, 1420, 1410, 1400, 1360, 8961];
/// Opening windows of Windows, BSD and Apple systems, and of Linux on loopback-sized links.
const FIXED_WINDOWS: [u32; 5] = [8192, 16_384, 65_535, 65_495, 43_690];

/// False if the node's reactions show that these packets of an anomaly cannot be new ordinary traffic.
pub fn may_be_clients(packets: &[&Packet]) -> bool {
    let are_syns = holds_for_most(packets, Packet::is_syn);
    let reactions: ReactionCounts = packets.iter().map(|packet| packet.reaction).collect();
    match reactions.typical() {
        Reaction::Unknown => true,
        Reaction::Rejected => false,
        Reaction::Unanswered => !are_syns && has_recurring_senders(packets),
        _ => !are_syns,
    }
}

/// Returns the family, the protocol and the destination ports, if the candidate names single ones.
pub(crate) fn service(conditions: &Conditions) -> Conditions {
    let fields = [Field::Family, Field::Protocol, Field::DestinationPort];
    fields.into_iter().filter_map(|field| conditions.exact(field)).cloned().collect()
}

/// True if most packets repeat the contents of another one. Streams number or encrypt their packets.
pub(crate) fn repeats_contents(members: &[&Packet]) -> bool {
    let contents = members.iter().map(|packet| {
        (Field::TcpSequence.read(packet), Field::TcpAcknowledgment.read(packet), packet.payload.bytes())
    });
    counts::ranked(contents).len() * MIN_PACKETS_PER_CONTENT <= members.len()
}

/// True if a few flows carry most packets, as in a download, a call or a tunnel.
pub(crate) fn is_few_streams(members: &[&Packet]) -> bool {
    let in_largest_flows: usize = counts::flow_sizes(members).iter().take(FEW_FLOWS).sum();
    in_largest_flows * 2 > members.len()
}

/// True if flows have several packets each. A flood with forged sources or ports starts a flow with nearly every packet.
pub(crate) fn has_lasting_flows(members: &[&Packet]) -> bool {
    let flows = counts::flow_sizes(members).len();
    flows < members.len() / PACKETS_PER_LASTING_FLOW && flows < MAX_LASTING_FLOWS
}

/// True if enough packets repeat a flow.
pub(crate) fn has_recurring_flows(members: &[&Packet]) -> bool {
    counts::flow_sizes(members).len() * 100 < members.len() * MAX_DISTINCT_PERCENT
}

/// True if enough packets repeat a source and its destination port. Flows may not recur, because a sender may open a socket for each packet.
pub(crate) fn has_recurring_senders(members: &[&Packet]) -> bool {
    let senders = members.iter().map(|packet| (packet.source, packet.destination_port()));
    counts::ranked(senders).len() * 100 < members.len() * MAX_DISTINCT_PERCENT
}

/// True if the payloads have the constant bytes that the service's clients send, such as a DNS header.
pub(crate) fn speaks_protocol(members: &[&Packet], clients: &[&Packet]) -> bool {
    let with_data: Vec<&Packet> = clients.iter().copied().filter(|packet| packet.has_data).collect();
    let mut constants = constant_bytes(&with_data);
    constants.retain(|(_, value)| *value != 0);

    holds_for_most(members, |packet| {
        let matching = constants.iter().filter(|(field, value)| field.read(packet) == Some(*value)).count();
        matching > 0 && matching * MATCHING_CONSTANTS_ONE_IN >= constants.len()
    })
}

/// Returns the leading payload bytes that hardly vary, each with its value.
fn constant_bytes(packets: &[&Packet]) -> Vec<(Field, u32)> {
    let mut constants = Vec::new();
    for offset in 0..PROTOCOL_HEADER_BYTES {
        let field = Field::Payload(Bytes::at(offset, 1));
        if let Some((value, count)) = counts::majority(packets, field)
            && counts::share(count, packets.len()) >= CONSTANT_BYTE_SHARE
        {
            constants.push((field, value));
        }
    }
    constants
}

/// True if the payloads differ and share a header, as those of a media stream or a tunnel do. Junk is random, or always the same.
pub(crate) fn is_stream(members: &[&Packet]) -> bool {
    let shares_header = constant_bytes(members).len() >= MIN_STREAM_CONSTANTS;
    shares_header && members.iter().any(|packet| packet.payload.bytes() != members[0].payload.bytes())
}

/// True if the clients' payloads start with the same two bytes no more often than random ones would. A counter or a timestamp differs
/// only in later bytes.
pub(crate) fn has_foreign_start(members: &[&Packet], clients: &[&Packet]) -> bool {
    let field = Field::Payload(Bytes::at(0, 2));
    let start = counts::majority(members, field).map(|(value, _)| value);
    let with_same_start = count_where(clients, |packet| field.read(packet) == start);
    with_same_start <= clients.len().div_ceil(CHANCE_START_ONE_IN)
}

/// True if the packets are replies from a port whose ordinary replies have the same protocol, and no destination port sets
/// them apart.
pub(crate) fn are_usual_replies(candidate: &Candidate, baseline: &Baseline) -> bool {
    let Candidate { conditions, members, .. } = candidate;
    if conditions.exact(Field::DestinationPort).is_some() {
        return false;
    }
    let Some(source_ports) = conditions.exact(Field::SourcePort) else { return false };
    let replies: Vec<&Packet> = baseline.matching(&service(conditions).with(source_ports.clone())).collect();
    speaks_protocol(members, &replies)
}

/// True if the TCP packets come with the rest of their connections: requests beside handshakes and acknowledgments, or the
/// reverse. `ordinary_packets` estimates the number of ordinary packets in the attack sample.
pub(crate) fn has_connections(
    candidate: &Candidate,
    uncovered: &[&Packet],
    baseline: &Baseline,
    ordinary_packets: usize,
) -> bool {
    let Candidate { conditions, members, .. } = candidate;
    let is_data = holds_for_most(members, |packet| packet.has_data);
    let mut similar = service(conditions);
    if let Some(ttl) = conditions.get(Field::Ttl) {
        similar.insert(ttl.clone());
    }
    let is_companion = |packet: &Packet| {
        Field::TcpFlags(SYN | ACK | RST | FIN).read(packet) == Some(ACK.into())
            && packet.has_data != is_data
            && similar.holds(packet)
    };
    let from_new_clients =
        count_where(uncovered, |packet| is_companion(packet) && baseline.packets_from(packet.source) == 0);
    // Sources that the baseline has only once estimate the usual share of new clients (Good-Turing).
    let is_usual = |packet: &&Packet| is_companion(packet) && baseline.packets_from(packet.source) == 1;
    let usual_share = counts::share(baseline.samples.iter().filter(is_usual).count(), baseline.samples.len());

    let extra_companions = from_new_clients as f64 - usual_share * ordinary_packets as f64;
    extra_companions >= (MIN_COMPANION_SHARE * members.len() as f64).max(MIN_COMPANIONS)
}

/// True if a common operating system opens connections with this window.
pub(crate) fn is_common_window(window: u32) -> bool {
    FIXED_WINDOWS.contains(&window)
        || (window > 0 && SEGMENT_SIZES.iter().any(|size| window.is_multiple_of(*size)))
}
