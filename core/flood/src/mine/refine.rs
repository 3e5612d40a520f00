//! Splits a refused candidate into narrower ones.

use crate::mine::baseline::Baseline;
use crate::mine::candidate::{Candidate, Origin};
use crate::mine::closure::{HIGH_TTL, length_range};
use crate::mine::condition::{Condition, Form, MAX_U16, gaps};
use crate::mine::counts;
use crate::mine::field::{Field, Range};
use crate::mine::packet::{CONTROL_FLAGS, Fragment, Packet, TCP, UDP};
use crate::mine::signature::Signature;
use crate::mine::tolerances::MIN_SERVICE_SAMPLES;
use crate::mine::{reflected_dns, subdomains};

const SPLIT_FIELDS: [Field; 12] = [
    Field::Fragment,
    Field::IpOptions,
    Field::SourcePort,
    Field::DestinationPort,
    Field::TcpFlags(CONTROL_FLAGS),
    Field::Icmp,
    Field::Length,
    Field::IpId,
    Field::TcpWindow,
    Field::TcpSequence,
    Field::TcpAcknowledgment,
    Field::PAYLOAD_START,
];
const VALUES_PER_FIELD: usize = 4;
/// This many different lengths show that a flood picks them at random.
const RANDOM_LENGTHS: usize = 32;
const COMMON_LENGTH_SAMPLES: usize = 5;
const MAX_LENGTH_RANGES: usize = 6;
/// A baseline with more destination ports probably uses others too.
const MAX_EXEMPT_PORTS: usize = 16;
const FIRST_EPHEMERAL_PORT: u32 = 32_768;

/// Returns conditions that at least `min_support` samples may satisfy. `closed` is the closure of `candidate`.
pub(crate) fn splits(
    candidate: &Candidate,
    closed: &Candidate,
    baseline: &Baseline,
    min_support: usize,
) -> Vec<Condition> {
    let Candidate { conditions, members, .. } = candidate;
    let mut found = Vec::new();
    let fields = if conditions.protocol().is_some() { &SPLIT_FIELDS[..] } else { &[Field::Protocol] };
    for field in fields.iter().copied().filter(|field| conditions.value(*field).is_none()) {
        let values = counts::values(members, field).into_iter().take(VALUES_PER_FIELD);
        let frequent = values.filter(|(_, count)| *count >= min_support);
        found.extend(frequent.map(|(value, _)| Condition::equal(field, value)));
    }
    if conditions.protocol() == Some(TCP) {
        found.push(Condition::between(Field::Ttl, HIGH_TTL.0, HIGH_TTL.1));
    }
    if matches!(conditions.protocol(), None | Some(TCP)) {
        return found;
    }
    // The TTL is left out because clients at any distance count.
    let similar =
        closed.conditions.iter().filter(|condition| !matches!(condition.field, Field::Ttl | Field::Length));
    let ordinary: Vec<&Packet> = baseline.matching(&similar.cloned().collect()).collect();
    found.extend(unused_lengths(closed, &ordinary));
    found.extend(unused_ports(closed, &ordinary));
    found
}

/// Returns the candidates with a p0f signature or DNS names. Only a seed is split in this way, because that is expensive.
pub(crate) fn by_content<'a>(
    candidate: &Candidate<'a>,
    baseline: &Baseline,
    min_support: usize,
) -> Vec<Candidate<'a>> {
    let Candidate { conditions, members, seed } = candidate;
    let splits = match (seed.origin, conditions.protocol()) {
        _ if *conditions != seed.conditions => Vec::new(),
        (Origin::Frequent | Origin::Abnormal, Some(TCP)) => {
            let signatures = Signature::frequent(members, VALUES_PER_FIELD, min_support).into_iter();
            let of_tools = signatures.filter(|signature| !signature.stack.is_common());
            of_tools.map(|signature| vec![Condition::of(Form::Signature(signature))]).collect()
        }
        (Origin::ReflectorPort, _) => {
            reflected_dns::splits(candidate, min_support).into_iter().map(|one| vec![one]).collect()
        }
        (Origin::Frequent, Some(UDP)) => subdomains::splits(candidate, baseline, min_support),
        _ => Vec::new(),
    };
    let narrowed = |conditions: Vec<Condition>| {
        let mut narrower = candidate.clone();
        conditions.into_iter().for_each(|condition| narrower.narrow(condition));
        narrower
    };
    splits.into_iter().map(narrowed).collect()
}

/// Returns the length ranges that the flood uses and that are not close to any ordinary packet.
fn unused_lengths(candidate: &Candidate, ordinary: &[&Packet]) -> Option<Condition> {
    let Candidate { conditions, members, seed } = candidate;
    let is_service = conditions.protocol() == Some(UDP)
        && conditions.value(Field::Fragment) != Some(Fragment::Later as u32);
    if ordinary.is_empty() || (is_service && ordinary.len() < MIN_SERVICE_SAMPLES) {
        return None;
    }
    let is_random = counts::values(members, Field::Length).len() >= RANDOM_LENGTHS;
    let lengths = counts::values(ordinary, Field::Length);
    // If the baseline has no rare length, it probably has all that the clients use.
    let is_complete = lengths.iter().all(|(_, count)| *count >= COMMON_LENGTH_SAMPLES);
    let margin = |length: u32| match (is_random, is_complete) {
        (true, true) => (length.saturating_sub(2), length + 2),
        (true, false) => (length.saturating_sub(8.max(length / 16)), length + 8.max(length / 16)),
        (false, _) => similar_lengths(length),
    };
    let mut used: Vec<Range> = lengths.iter().map(|(length, _)| margin(*length)).collect();
    if let Some(allowed) = seed.conditions.get(Field::Length) {
        used.extend(gaps((0, MAX_U16), allowed.ranges.clone()));
    }
    let within = |(first, last): Range| {
        members.iter().filter(|packet| (first..=last).contains(&packet.length.into())).count()
    };
    let mut ranges = gaps(length_range(members)?, used);
    ranges.retain(|range| within(*range) > 0);
    ranges.sort_by_cached_key(|range| std::cmp::Reverse(within(*range)));
    ranges.truncate(MAX_LENGTH_RANGES);
    ranges.sort_unstable();
    // Small gaps between many ordinary lengths are chance, and other clients will fill them.
    let is_most = ranges.iter().map(|range| within(*range)).sum::<usize>() * 3 >= members.len() * 2;
    is_most.then_some(Condition::within(Field::Length, ranges))
}

/// Returns the lengths that another client of the same kind might send.
pub(crate) fn similar_lengths(length: u32) -> Range {
    let margin = 16.max(length / 4);
    (length.saturating_sub(margin), length + margin)
}

/// Returns all destination ports except those in use, for a flood to random ports.
fn unused_ports(candidate: &Candidate, ordinary: &[&Packet]) -> Option<Condition> {
    let used = counts::values(ordinary, Field::DestinationPort);
    let targets = counts::values(&candidate.members, Field::DestinationPort);
    let is_random = targets.len() * 4 >= candidate.members.len();
    let is_open = candidate.conditions.get(Field::DestinationPort).is_none();
    // A port that has one peer and is in the ephemeral range belongs to a connection, and the next one gets another port.
    let is_service = |port: u32| {
        let to_port =
            ordinary.iter().copied().filter(|packet| Field::DestinationPort.read(packet) == Some(port));
        port < FIRST_EPHEMERAL_PORT || counts::sources(&to_port.collect::<Vec<_>>()).len() > 1
    };
    let are_services =
        (1..=MAX_EXEMPT_PORTS).contains(&used.len()) && used.iter().all(|(port, _)| is_service(*port));
    (is_open && is_random && are_services).then(|| {
        Condition::within(
            Field::DestinationPort,
            gaps((0, MAX_U16), used.iter().map(|(port, _)| (*port, *port)).collect()),
        )
    })
}
