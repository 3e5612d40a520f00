//! Adds the fields that nearly all samples of a candidate share. Each one makes an accidental match less likely.

use crate::mine::baseline::Baseline;
use crate::mine::candidate::{Candidate, Origin};
use crate::mine::condition::{Condition, Conditions, Form, MAX_U16};
use crate::mine::counts::{self, count_where};
use crate::mine::field::{Bytes, Field, Range};
use crate::mine::packet::{CONTROL_FLAGS, EXTENSIONS, Fragment, Packet, TCP, UDP};
use crate::mine::signature::Signature;
use crate::mine::tolerances::{MIN_SAMPLES, TTL_MARGIN, is_nearly_all};

/// A lower limit on the length up to this one excludes too few packets to be worth a condition.
const SHORT_PACKET_BYTES: u32 = 48;
/// The range of lengths has no upper limit if the flood has packets of this length.
const LONG_PACKET_BYTES: u32 = 1200;
const MAX_LISTED_PORTS: usize = 4;
/// A listed port has at least this many samples, and this share of all. A rarer one suggests that the sample lacks further ports.
const MIN_PORT_SAMPLES: usize = 3;
const MIN_PORT_PERCENT: usize = 5;
const FIRST_UNPRIVILEGED_PORT: u32 = 1024;
/// A pattern leaves out the well-known source ports if this share of the flood comes from others.
const UNPRIVILEGED_SHARE: f64 = 0.95;
/// A pattern stops taking optional `payload` entries once it has this many.
const MAX_ENTRIES_PER_PATTERN: usize = 2;
/// TTLs that started at 255, which few clients use.
pub(crate) const HIGH_TTL: Range = (129, 255);

/// Returns the candidate with its shared fields. `fits` tells whether the `payload` entries of conditions are within the budget.
pub(crate) fn close<'a>(
    candidate: &Candidate<'a>,
    baseline: &Baseline,
    fits: impl Fn(&Conditions) -> bool,
) -> Candidate<'a> {
    let mut closed = candidate.clone();
    let origin = candidate.seed.origin;
    // Reflectors differ from each other, so their replies get no learned fields unless ordinary traffic is similar.
    let has_neighbours = baseline.matches(&neighbourhood(candidate));
    if origin == Origin::Amplified && !has_neighbours {
        return closed;
    }
    if let Some(protocol) = shared(&closed.members, Field::Protocol) {
        closed.narrow(protocol);
    }
    for condition in header_conditions(&closed) {
        closed.narrow(condition);
    }
    let wants_bytes = match closed.conditions.protocol() {
        Some(TCP | UDP) => true,
        protocol => protocol.is_some() && has_neighbours,
    };
    if wants_bytes && origin != Origin::SideEffect {
        add_bytes(&mut closed, fits);
    }
    if let Some(condition) = content_condition(&closed) {
        closed.narrow(condition);
    }
    // Ranges come last, because the ordinary packets that the other fields remove would widen them.
    for condition in range_conditions(&closed) {
        closed.narrow(condition);
    }
    closed
}

/// Adds the shared values that take a `payload` entry, as far as the pattern and the budget have room.
fn add_bytes(closed: &mut Candidate, fits: impl Fn(&Conditions) -> bool) {
    for condition in byte_conditions(&closed.members) {
        let has_field = closed.conditions.iter().any(|old| match (old.field, condition.field) {
            (Field::Payload(_), Field::Payload(_)) => true,
            (old, new) => old == new,
        });
        let has_room = closed.conditions.payload_entries().count() < MAX_ENTRIES_PER_PATTERN;
        if !has_field && has_room && fits(&closed.conditions.with(condition.clone())) {
            closed.narrow(condition);
        }
    }
}

/// Returns the query type that goes with DNS names, or the signature of a direct SYN flood.
fn content_condition(candidate: &Candidate) -> Option<Condition> {
    let Candidate { conditions, members, seed } = candidate;
    if conditions.names().is_some() {
        return shared(members, Field::DnsType);
    }
    if !seed.origin.is_direct() || conditions.protocol() != Some(TCP) || conditions.signature().is_some() {
        return None;
    }
    let signature = Signature::frequent(members, 1, members.len() / 2).pop()?;
    let count = count_where(members, |packet| signature.matches(packet));
    is_nearly_all(count, members.len()).then(|| Condition::of(Form::Signature(signature)))
}

/// Returns the seed's family, protocol and source port.
fn neighbourhood(candidate: &Candidate) -> Conditions {
    let is_kept = |field| matches!(field, Field::Family | Field::Protocol | Field::SourcePort);
    candidate.seed.conditions.iter().filter(|condition| is_kept(condition.field)).cloned().collect()
}

/// Returns the conditions on the shared options, extension headers, fragment kind, flags, ICMP type and ports.
fn header_conditions(candidate: &Candidate) -> Vec<Condition> {
    let Candidate { conditions, members, seed } = candidate;
    let mut additions: Vec<Condition> = shared(members, Field::IpOptions).into_iter().collect();

    // A match can require only one extension header.
    let has_extension = conditions.iter().any(|condition| matches!(condition.field, Field::Extension(_)));
    if conditions.is_ipv6() && !has_extension {
        additions.extend(EXTENSIONS.into_iter().find_map(|number| shared(members, Field::Extension(number))));
    }
    if let Some(fragment) = shared(members, Field::Fragment)
        && !fragment.contains(Fragment::None as u32)
    {
        additions.push(fragment);
    }

    // Transport fields are valid in a match only together with their protocol.
    if conditions.protocol().is_some() {
        additions.extend(shared(members, Field::TcpFlags(CONTROL_FLAGS)));
        if seed.origin != Origin::SideEffect {
            additions.extend(shared(members, Field::Icmp));
        }
        additions.extend(port_conditions(candidate));
    }
    additions
}

/// Returns the conditions on the length and the TTL.
fn range_conditions(candidate: &Candidate) -> Vec<Condition> {
    let Candidate { conditions, members, seed } = candidate;
    let is_fragment =
        conditions.get(Field::Fragment).is_some_and(|kind| !kind.contains(Fragment::None as u32));
    let is_stable = members.len() >= MIN_SAMPLES && !is_fragment;

    let mut additions = Vec::new();
    if is_stable && let Some(exact_length) = shared(members, Field::Length) {
        additions.push(exact_length);
    } else {
        additions.extend(length_range_condition(candidate));
    }
    // The TTL describes the path of a sender. UDP reflectors come and go, and each has its own path.
    if (seed.origin.is_direct() && is_stable) || conditions.protocol() == Some(TCP) {
        additions.extend(ttl_condition(members));
    }
    additions
}

fn length_range_condition(candidate: &Candidate) -> Option<Condition> {
    let Candidate { conditions, members, seed } = candidate;
    let is_icmp_error = seed.origin == Origin::SideEffect && conditions.get(Field::Icmp).is_some();
    if conditions.get(Field::Length).is_some() || is_icmp_error {
        return None;
    }
    let (first, last) = length_range(members)?;
    let is_selective = first > SHORT_PACKET_BYTES || last < MAX_U16;
    is_selective.then(|| Condition::between(Field::Length, first, last))
}

fn port_conditions(candidate: &Candidate) -> Vec<Condition> {
    let Candidate { conditions, members, .. } = candidate;
    let mut has_exact_port = false;
    let mut additions = Vec::new();
    for field in [Field::SourcePort, Field::DestinationPort] {
        if conditions.exact(field).is_some() {
            has_exact_port = true;
        } else {
            additions.extend(few_ports(members, field));
        }
    }

    // A flood between random ports loses little if replies from well-known ports stay exempt.
    if additions.is_empty() && !has_exact_port {
        let unprivileged = Condition::between(Field::SourcePort, FIRST_UNPRIVILEGED_PORT, MAX_U16);
        let matching = count_where(members, |packet| unprivileged.holds(packet));
        if counts::share(matching, members.len()) >= UNPRIVILEGED_SHARE {
            additions.push(unprivileged);
        }
    }
    additions
}

/// Returns the conditions that take a `payload` entry, the most telling first.
fn byte_conditions(members: &[&Packet]) -> Vec<Condition> {
    let non_zero = |field| shared(members, field).filter(|condition| !condition.contains(0));
    let payload =
        shared(members, Field::PAYLOAD_START).or_else(|| shared(members, Field::Payload(Bytes::at(0, 1))));
    let by_priority =
        [shared(members, Field::TcpWindow), non_zero(Field::IpId), non_zero(Field::TcpSequence), payload];
    by_priority.into_iter().flatten().collect()
}

/// Returns a condition on the value that nearly all members have in this field.
fn shared(members: &[&Packet], field: Field) -> Option<Condition> {
    let (value, count) = counts::majority(members, field)?;
    is_nearly_all(count, members.len()).then(|| Condition::equal(field, value))
}

/// Returns a condition that lists the most frequent ports, if nearly all members have one of them.
fn few_ports(members: &[&Packet], field: Field) -> Option<Condition> {
    let mut ports = counts::values(members, field);
    ports.truncate(MAX_LISTED_PORTS);
    ports.retain(|(_, count)| *count >= MIN_PORT_SAMPLES && count * 100 >= members.len() * MIN_PORT_PERCENT);

    let covered = ports.iter().map(|(_, count)| count).sum();
    if !is_nearly_all(covered, members.len()) {
        return None;
    }
    Some(Condition::one_of(field, ports.iter().map(|(port, _)| *port)))
}

/// Returns the lengths of the samples, widened by a quarter for those that the sample missed.
pub(crate) fn length_range(members: &[&Packet]) -> Option<Range> {
    let (shortest, longest) = counts::span(members, Field::Length)?;
    let mean_gap = (longest - shortest) / members.len() as u32;
    let first = shortest.saturating_sub((shortest / 4).max(2 * mean_gap));
    let last = if longest >= LONG_PACKET_BYTES { MAX_U16 } else { longest + longest / 4 };
    Some((first, last))
}

/// Returns `None` unless the TTLs are all high, or close together.
fn ttl_condition(members: &[&Packet]) -> Option<Condition> {
    let (lowest, highest) = counts::span(members, Field::Ttl)?;
    if lowest >= HIGH_TTL.0 {
        return Some(Condition::between(Field::Ttl, HIGH_TTL.0, HIGH_TTL.1));
    }
    if highest - lowest > TTL_MARGIN {
        return None;
    }
    Some(Condition::between(Field::Ttl, lowest.saturating_sub(TTL_MARGIN), highest + TTL_MARGIN))
}
