//! Signs that packets come from real clients although the baseline has none like them.

use crate::mine::baseline::Baseline;
use crate::mine::candidate::Candidate;
use crate::mine::condition::Conditions;
use crate::mine::counts;
use crate::mine::field::{Bytes, Field};
use crate::mine::packet::{ACK, FIN, Packet, RST, SYN};
use crate::mine::reaction::{Reaction, ReactionCounts};

/// The leading payload bytes in which a protocol's constants are expected.
const PROTOCOL_HEADER: u8 = 12;
/// Segment sizes of common links. TCP stacks open with a multiple of the segment size as their window.
const SEGMENT_SIZES: [u32; 8] = [1460, 1452, 1440, 1420, 1410, 1400, 1360, 8961];
/// Opening windows of Windows, BSD and Apple systems, and of Linux on loopback-sized links.
const FIXED_WINDOWS: [u32; 5] = [8192, 16_384, 65_535, 65_495, 43_690];

/// False if the node's reactions show that these packets of an anomaly cannot be new ordinary traffic.
pub fn may_be_clients(packets: &[&Packet]) -> bool {
    let are_syns = packets.iter().filter(|packet| packet.is_syn()).count() * 2 > packets.len();
    match packets.iter().map(|packet| packet.reaction).collect::<ReactionCounts>().typical() {
        Reaction::Unknown => true,
        Reaction::Rejected => false,
        _ if are_syns => false,
        Reaction::Unanswered => has_recurring_senders(packets),
        _ => true,
    }
}

/// The family, the protocol and the destination ports, if the candidate names single ones.
pub(crate) fn service(conditions: &Conditions) -> Conditions {
    let fields = [Field::Family, Field::Protocol, Field::DestinationPort];
    fields.into_iter().filter_map(|field| conditions.exact(field)).cloned().collect()
}

/// True if most packets repeat the contents of another one. Streams number or encrypt their packets.
pub(crate) fn repeats_contents(members: &[&Packet]) -> bool {
    let contents = members.iter().map(|packet| {
        (Field::TcpSequence.read(packet), Field::TcpAcknowledgment.read(packet), packet.payload.bytes())
    });
    counts::ranked(contents).len() * 10 <= members.len()
}

/// True if a few flows carry most packets, as in a download, a call or a tunnel.
pub(crate) fn is_few_streams(members: &[&Packet]) -> bool {
    counts::flow_sizes(members).iter().take(8).sum::<usize>() * 2 > members.len()
}

/// True if flows have several packets each. A flood with forged sources or ports starts a flow with nearly every packet.
pub(crate) fn has_lasting_flows(members: &[&Packet]) -> bool {
    counts::flow_sizes(members).len() < (members.len() / 2).min(1000)
}

/// True if one packet in 50 repeats a flow. That shows lasting flows even if there are 25 times as many as samples.
pub(crate) fn has_recurring_flows(members: &[&Packet]) -> bool {
    counts::flow_sizes(members).len() * 50 < members.len() * 49
}

/// The same for a source and its destination port, because a sender may open a socket for each packet.
pub(crate) fn has_recurring_senders(members: &[&Packet]) -> bool {
    let senders = members.iter().map(|packet| (packet.source, packet.destination_port()));
    counts::ranked(senders).len() * 50 < members.len() * 49
}

/// True if the payloads have the constant bytes that the service's clients send, such as a DNS header.
pub(crate) fn speaks_protocol(members: &[&Packet], clients: &[&Packet]) -> bool {
    let clients: Vec<&Packet> = clients.iter().copied().filter(|packet| packet.has_data).collect();
    let constant = |offset| {
        let field = Field::Payload(Bytes::at(offset, 1));
        let (value, count) = counts::majority(&clients, field)?;
        (value != 0 && counts::share(count, clients.len()) >= 0.8).then_some((field, value))
    };
    let constants: Vec<(Field, u32)> = (0..PROTOCOL_HEADER).filter_map(constant).collect();
    let conforms = |packet: &&&Packet| {
        let equal = constants.iter().filter(|(field, value)| field.read(packet) == Some(*value)).count();
        equal > 0 && equal * 3 >= constants.len()
    };
    members.iter().filter(conforms).count() * 2 > members.len()
}

/// True if the payloads differ and share a header, as those of a media stream or a tunnel do. Junk is random, or always the same.
pub(crate) fn is_stream(members: &[&Packet]) -> bool {
    let majorities = (0..PROTOCOL_HEADER)
        .filter_map(|offset| counts::majority(members, Field::Payload(Bytes::at(offset, 1))));
    majorities.filter(|(_, count)| counts::share(*count, members.len()) >= 0.8).count() > 1
        && members.iter().any(|one| one.payload.bytes() != members[0].payload.bytes())
}

/// True if the clients' payloads start with the same two bytes no more often than random ones would. A counter or a timestamp differs
/// only in later bytes.
pub(crate) fn has_foreign_start(members: &[&Packet], clients: &[&Packet]) -> bool {
    let field = Field::Payload(Bytes::at(0, 2));
    let start = counts::majority(members, field).map(|(value, _)| value);
    clients.iter().filter(|packet| field.read(packet) == start).count() <= clients.len().div_ceil(10_000)
}

/// True if the packets are replies from a port whose ordinary replies have the same protocol, and no destination port sets
/// them apart.
pub(crate) fn are_usual_replies(candidate: &Candidate, baseline: &Baseline) -> bool {
    let Candidate { conditions, members, .. } = candidate;
    let ports =
        conditions.exact(Field::SourcePort).filter(|_| conditions.exact(Field::DestinationPort).is_none());
    ports.is_some_and(|ports| {
        let replies: Vec<&Packet> = baseline.matching(&service(conditions).with(ports.clone())).collect();
        speaks_protocol(members, &replies)
    })
}

/// True if the TCP packets come with the rest of their connections: requests beside handshakes and acknowledgments, or the
/// reverse. `others` is an estimate of the number of ordinary packets in the attack sample.
pub(crate) fn has_connections(
    candidate: &Candidate,
    uncovered: &[&Packet],
    baseline: &Baseline,
    others: usize,
) -> bool {
    let Candidate { conditions, members, .. } = candidate;
    let is_data = members.iter().filter(|packet| packet.has_data).count() * 2 > members.len();
    let mut similar = service(conditions);
    if let Some(ttl) = conditions.get(Field::Ttl) {
        similar.insert(ttl.clone());
    }
    let is_companion = |packet: &Packet| {
        Field::TcpFlags(SYN | ACK | RST | FIN).read(packet) == Some(ACK.into())
            && packet.has_data != is_data
            && similar.holds(packet)
    };
    let from_new_clients = uncovered
        .iter()
        .filter(|packet| is_companion(packet) && baseline.packets_from(packet.source) == 0)
        .count();
    // Sources that the baseline has only once estimate the usual share of new clients (Good-Turing).
    let is_usual = |packet: &&Packet| is_companion(packet) && baseline.packets_from(packet.source) == 1;
    let usual = counts::share(baseline.samples.iter().filter(is_usual).count(), baseline.samples.len());
    from_new_clients as f64 - usual * others as f64 >= (0.05 * members.len() as f64).max(2.0)
}

/// True if a common operating system opens connections with this window.
pub(crate) fn is_common_window(window: u32) -> bool {
    FIXED_WINDOWS.contains(&window)
        || (window > 0 && SEGMENT_SIZES.iter().any(|size| window.is_multiple_of(*size)))
}
