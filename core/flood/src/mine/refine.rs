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
/// A length with fewer baseline samples is rare.
const COMMON_LENGTH_SAMPLES: usize = 5;
const MAX_LENGTH_RANGES: usize = 6;
/// A flood with random lengths spares this many bytes around each length of a baseline that has no rare ones.
const COMPLETE_MARGIN_BYTES: u32 = 2;
/// With rare lengths in the baseline, it spares a sixteenth of each length, and at least this many bytes.
const MIN_INCOMPLETE_MARGIN_BYTES: u32 = 8;
/// Similar clients may differ by a quarter of a length, and at least by this many bytes.
const MIN_SIMILAR_MARGIN_BYTES: u32 = 16;
/// A flood picks its destination ports at random if they number at least this share of its samples.
const RANDOM_PORTS_PERCENT: usize = 25;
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
    let mut splits = Vec::new();
    let fields = if conditions.protocol().is_some() { &SPLIT_FIELDS[..] } else { &[Field::Protocol] };
    for field in fields.iter().copied().filter(|field| conditions.value(*field).is_none()) {
        let values = counts::values(members, field).into_iter().take(VALUES_PER_FIELD);
        let frequent = values.filter(|(_, count)| *count >= min_support);
        splits.extend(frequent.map(|(value, _)| Condition::equal(field, value)));
    }
    if conditions.protocol() == Some(TCP) {
        splits.push(Condition::between(Field::Ttl, HIGH_TTL.0, HIGH_TTL.1));
    }
    if matches!(conditions.protocol(), None | Some(TCP)) {
        return splits;
    }
    // The TTL is left out because clients at any distance count.
    let similar =
        closed.conditions.iter().filter(|condition| !matches!(condition.field, Field::Ttl | Field::Length));
    let ordinary: Vec<&Packet> = baseline.matching(&similar.cloned().collect()).collect();
    splits.extend(unused_lengths(closed, &ordinary));
    splits.extend(unused_ports(closed, &ordinary));
    splits
}

/// Returns the candidates with a p0f signature or DNS names. Only a seed is split in this way, because that is expensive.
pub(crate) fn by_content<'a>(
    candidate: &Candidate<'a>,
    baseline: &Baseline,
    min_support: usize,
) -> Vec<Candidate<'a>> {
    let Candidate { conditions, members, seed } = candidate;
    let is_seed = *conditions == seed.conditions;
    if !is_seed {
        return Vec::new();
    }

    let mut candidates = Vec::new();
    match (seed.origin, conditions.protocol()) {
        (Origin::Frequent | Origin::Abnormal, Some(TCP)) => {
            for signature in Signature::frequent(members, VALUES_PER_FIELD, min_support) {
                if !signature.stack.is_common() {
                    candidates.push(candidate.narrowed(Condition::of(Form::Signature(signature))));
                }
            }
        }
        (Origin::ReflectorPort, _) => {
            for condition in reflected_dns::splits(candidate, min_support) {
                candidates.push(candidate.narrowed(condition));
            }
        }
        (Origin::Frequent, Some(UDP)) => {
            for zone_conditions in subdomains::splits(candidate, baseline, min_support) {
                let mut narrower = candidate.clone();
                for condition in zone_conditions {
                    narrower.narrow(condition);
                }
                candidates.push(narrower);
            }
        }
        _ => {}
    }
    candidates
}

/// Returns the length ranges that the flood uses and that are not close to any ordinary packet.
fn unused_lengths(candidate: &Candidate, ordinary: &[&Packet]) -> Option<Condition> {
    let Candidate { conditions, members, seed } = candidate;
    let is_service = conditions.protocol() == Some(UDP)
        && conditions.value(Field::Fragment) != Some(Fragment::Later as u32);
    if ordinary.is_empty() || (is_service && ordinary.len() < MIN_SERVICE_SAMPLES) {
        return None;
    }
    let mut excluded = spared_lengths(members, ordinary);
    if let Some(allowed) = seed.conditions.get(Field::Length) {
        excluded.extend(gaps((0, MAX_U16), allowed.ranges.clone()));
    }
    let samples_in = |&(first, last): &Range| {
        counts::count_where(members, |packet| (first..=last).contains(&packet.length.into()))
    };
    let mut ranges = gaps(length_range(members)?, excluded);
    ranges.retain(|range| samples_in(range) > 0);
    ranges.sort_by_cached_key(|range| std::cmp::Reverse(samples_in(range)));
    ranges.truncate(MAX_LENGTH_RANGES);
    ranges.sort_unstable();

    // Small gaps between many ordinary lengths are chance, and other clients will fill them.
    let covered: usize = ranges.iter().map(samples_in).sum();
    let covers_two_thirds = covered * 3 >= members.len() * 2;
    covers_two_thirds.then_some(Condition::within(Field::Length, ranges))
}

/// Returns a range around each length of the ordinary packets.
fn spared_lengths(flood: &[&Packet], ordinary: &[&Packet]) -> Vec<Range> {
    let is_random = counts::values(flood, Field::Length).len() >= RANDOM_LENGTHS;
    let lengths = counts::values(ordinary, Field::Length);
    // If the baseline has no rare length, it probably has all that the clients use.
    let is_complete = lengths.iter().all(|(_, count)| *count >= COMMON_LENGTH_SAMPLES);
    let spared = |length: u32| {
        if !is_random {
            similar_lengths(length)
        } else if is_complete {
            around(length, COMPLETE_MARGIN_BYTES)
        } else {
            around(length, MIN_INCOMPLETE_MARGIN_BYTES.max(length / 16))
        }
    };
    lengths.iter().map(|(length, _)| spared(*length)).collect()
}

/// Returns the lengths that another client of the same kind might send.
pub(crate) fn similar_lengths(length: u32) -> Range {
    around(length, MIN_SIMILAR_MARGIN_BYTES.max(length / 4))
}

fn around(length: u32, margin: u32) -> Range {
    (length.saturating_sub(margin), length + margin)
}

/// Returns all destination ports except those in use, for a flood to random ports.
fn unused_ports(candidate: &Candidate, ordinary: &[&Packet]) -> Option<Condition> {
    let flood_ports = counts::values(&candidate.members, Field::DestinationPort).len();
    let is_random = flood_ports * 100 >= candidate.members.len() * RANDOM_PORTS_PERCENT;
    if !is_random || candidate.conditions.get(Field::DestinationPort).is_some() {
        return None;
    }

    let used = counts::values(ordinary, Field::DestinationPort);
    let are_services = (1..=MAX_EXEMPT_PORTS).contains(&used.len())
        && used.iter().all(|(port, _)| is_service_port(*port, ordinary));
    if !are_services {
        return None;
    }
    let exempt = used.iter().map(|(port, _)| (*port, *port)).collect();
    Some(Condition::within(Field::DestinationPort, gaps((0, MAX_U16), exempt)))
}

/// Whether the port belongs to a service. An ephemeral port with one peer belongs to a connection, and the next one gets another port.
fn is_service_port(port: u32, ordinary: &[&Packet]) -> bool {
    if port < FIRST_EPHEMERAL_PORT {
        return true;
    }
    let to_port: Vec<&Packet> =
        ordinary.iter().copied().filter(|packet| Field::DestinationPort.read(packet) == Some(port)).collect();
    counts::sources(&to_port).len() > 1
}
