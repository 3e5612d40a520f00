//! Adds the fields that nearly all samples of a candidate share. Each one makes an accidental match less likely.

use crate::mine::baseline::Baseline;
use crate::mine::candidate::{Candidate, Origin};
use crate::mine::condition::{Condition, Conditions, Form, MAX_U16};
use crate::mine::counts;
use crate::mine::field::{Bytes, Field, Range};
use crate::mine::packet::{CONTROL_FLAGS, EXTENSIONS, Fragment, Packet, TCP, UDP};
use crate::mine::signature::Signature;
use crate::mine::tolerances::{MIN_SAMPLES, TTL_MARGIN, is_nearly_all};

/// A lower limit on the length up to this one excludes too few packets to be worth a condition.
const SHORT_PACKET: u32 = 48;
const MAX_LISTED_PORTS: usize = 4;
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
    header_conditions(&closed).into_iter().for_each(|condition| closed.narrow(condition));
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
    range_conditions(&closed).into_iter().for_each(|condition| closed.narrow(condition));
    closed
}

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
    let is_direct = matches!(seed.origin, Origin::Frequent | Origin::Abnormal);
    if !is_direct || conditions.protocol() != Some(TCP) || conditions.signature().is_some() {
        return None;
    }
    let signature = Signature::frequent(members, 1, members.len() / 2).pop()?;
    let count = members.iter().filter(|packet| signature.matches(packet)).count();
    is_nearly_all(count, members.len()).then(|| Condition::of(Form::Signature(signature)))
}

/// The seed's protocol and source port.
fn neighbourhood(candidate: &Candidate) -> Conditions {
    let is_kept = |field| matches!(field, Field::Family | Field::Protocol | Field::SourcePort);
    candidate.seed.conditions.iter().filter(|condition| is_kept(condition.field)).cloned().collect()
}

fn header_conditions(candidate: &Candidate) -> Vec<Condition> {
    let Candidate { conditions, members, seed } = candidate;
    let mut found: Vec<Condition> = shared(members, Field::IpOptions).into_iter().collect();
    // A match can require only one extension header.
    if conditions.is_ipv6() && !conditions.iter().any(|one| matches!(one.field, Field::Extension(_))) {
        found.extend(EXTENSIONS.into_iter().find_map(|number| shared(members, Field::Extension(number))));
    }
    let fragment = shared(members, Field::Fragment).filter(|kind| !kind.contains(Fragment::None as u32));

    found.extend(fragment);
    // Transport fields are valid in a match only together with their protocol.
    if conditions.protocol().is_some() {
        found.extend(shared(members, Field::TcpFlags(CONTROL_FLAGS)));
        found.extend(shared(members, Field::Icmp).filter(|_| seed.origin != Origin::SideEffect));
        found.extend(ports(candidate));
    }
    found
}

fn range_conditions(candidate: &Candidate) -> Vec<Condition> {
    let Candidate { conditions, members, seed } = candidate;
    let is_fragment =
        conditions.get(Field::Fragment).is_some_and(|kind| !kind.contains(Fragment::None as u32));
    let is_stable = members.len() >= MIN_SAMPLES && !is_fragment;
    let is_open = conditions.get(Field::Length).is_none()
        && (seed.origin != Origin::SideEffect || conditions.get(Field::Icmp).is_none());
    let length = shared(members, Field::Length).filter(|_| is_stable).or_else(|| {
        let (first, last) = length_range(members).filter(|_| is_open)?;
        (first > SHORT_PACKET || last < MAX_U16).then(|| Condition::between(Field::Length, first, last))
    });
    // The TTL describes the path of a sender. UDP reflectors come and go, and each has its own path.
    let is_direct = matches!(seed.origin, Origin::Frequent | Origin::Abnormal);
    let wants_ttl = (is_direct && is_stable) || conditions.protocol() == Some(TCP);
    length.into_iter().chain(ttl(members).filter(|_| wants_ttl)).collect()
}

fn ports(candidate: &Candidate) -> Vec<Condition> {
    let Candidate { conditions, members, .. } = candidate;
    let fields = [Field::SourcePort, Field::DestinationPort];
    let open = fields.into_iter().filter(|field| conditions.exact(*field).is_none());
    let mut found: Vec<Condition> = open.filter_map(|field| few_values(members, field)).collect();
    // A flood between random ports loses little if replies from well-known ports stay exempt.
    let unprivileged = Condition::between(Field::SourcePort, 1024, MAX_U16);
    if found.is_empty()
        && fields.iter().all(|field| conditions.exact(*field).is_none())
        && counts::share(members.iter().filter(|packet| unprivileged.holds(packet)).count(), members.len())
            >= 0.95
    {
        found.push(unprivileged);
    }
    found
}

/// The conditions that take a `payload` entry, the most telling first.
fn byte_conditions(members: &[&Packet]) -> Vec<Condition> {
    let non_zero = |field| shared(members, field).filter(|condition| !condition.contains(0));
    let payload =
        shared(members, Field::PAYLOAD_START).or_else(|| shared(members, Field::Payload(Bytes::at(0, 1))));
    let found =
        [shared(members, Field::TcpWindow), non_zero(Field::IpId), non_zero(Field::TcpSequence), payload];
    found.into_iter().flatten().collect()
}

fn shared(members: &[&Packet], field: Field) -> Option<Condition> {
    let (value, count) = counts::majority(members, field)?;
    is_nearly_all(count, members.len()).then(|| Condition::equal(field, value))
}

fn few_values(members: &[&Packet], field: Field) -> Option<Condition> {
    let mut values = counts::values(members, field);
    values.truncate(MAX_LISTED_PORTS);
    // A rare value suggests that there are more, which the sample lacks.
    values.retain(|(_, count)| *count >= 3 && count * 20 >= members.len());
    is_nearly_all(values.iter().map(|(_, count)| count).sum(), members.len())
        .then(|| Condition::one_of(field, values.iter().map(|(value, _)| *value)))
}

/// Returns the lengths of the samples, widened by a quarter for those that the sample missed.
pub(crate) fn length_range(members: &[&Packet]) -> Option<Range> {
    let (shortest, longest) = counts::span(members, Field::Length)?;
    let spacing = (longest - shortest) / members.len() as u32;
    let first = shortest.saturating_sub((shortest / 4).max(2 * spacing));
    Some((first, if longest >= 1200 { MAX_U16 } else { longest + longest / 4 }))
}

fn ttl(members: &[&Packet]) -> Option<Condition> {
    let (lowest, highest) = counts::span(members, Field::Ttl)?;
    if lowest >= HIGH_TTL.0 {
        return Some(Condition::between(Field::Ttl, HIGH_TTL.0, HIGH_TTL.1));
    }
    (highest - lowest <= TTL_MARGIN)
        .then(|| Condition::between(Field::Ttl, lowest.saturating_sub(TTL_MARGIN), highest + TTL_MARGIN))
}
