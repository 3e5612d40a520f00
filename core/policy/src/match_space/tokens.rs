//! Represents the conditions that are no ranges of a header field.
//!
//! Each name pattern, signature and expression becomes a token, which is its hash. One rule therefore covers another only if it
//! lists everything that the other lists. Tokens can change between builds, so no plan may contain one.

use std::hash::{DefaultHasher, Hash, Hasher};

use super::accepted;
use super::packet_kind::PacketKind;
use crate::pattern::{DnsMatch, P0fSignature, Patterns};
use crate::payload::PayloadMatch;
use crate::ranges::Ranges;

/// Both DNS fields have this value in a message without a readable question. No `dns` match includes `u128::MAX`, so no
/// combination of them covers a rule without one.
const UNREADABLE: u128 = u128::MAX - 1;
const LAST_READABLE: u128 = UNREADABLE - 1;

pub fn all() -> Ranges {
    Ranges::between(0, u128::MAX)
}

/// Returns one token for all entries together. It omits the entries that later fragments lack.
pub fn payload(entries: &[PayloadMatch], kind: PacketKind) -> Ranges {
    let mut compared: Vec<&PayloadMatch> = entries.iter().collect();
    if kind.is_later_fragment() {
        compared.retain(|entry| !entry.from.is_layer4());
    }
    compared.sort_unstable();
    compared.dedup();
    if compared.is_empty() { all() } else { Ranges::single(token(&compared)) }
}

pub fn dns_names(dns: &DnsMatch) -> Ranges {
    let mut tokens = Vec::new();
    for name in &dns.names {
        let name = name.to_string();
        // A name that ignores case also covers its exact spelling.
        tokens.push(token(&(&name, "exact")));
        if dns.ignore_case {
            tokens.push(token(&(&name, "any case")));
        }
    }
    dns_field(dns, Ranges::numbers(tokens))
}

pub fn dns_types(dns: &DnsMatch) -> Ranges {
    dns_field(dns, accepted::numbers(&dns.types))
}

/// Applies the meanings of an empty list and of `malformed` to the listed names or types.
fn dns_field(dns: &DnsMatch, listed: Ranges) -> Ranges {
    let accepts_any = listed.is_empty() && !dns.is_only_malformed();
    let readable = if accepts_any { Ranges::between(0, LAST_READABLE) } else { listed };
    if dns.malformed { readable.union(&Ranges::single(UNREADABLE)) } else { readable }
}

pub fn p0f(signatures: &[P0fSignature]) -> Ranges {
    Ranges::numbers(signatures.iter().map(token))
}

pub fn has_opaque(patterns: &Patterns) -> bool {
    patterns.pcap.is_some() || !patterns.queues.is_empty() || patterns.connection.is_some()
}

/// Returns one token for `pcap`, `queues` and `connection` together.
pub fn opaque(patterns: &Patterns) -> Ranges {
    let expression = patterns.pcap.as_ref().map(|pcap| &pcap.expression);
    Ranges::single(token(&(expression, &patterns.queues, patterns.connection)))
}

fn token(condition: &impl Hash) -> u128 {
    let hash = |half: u8| {
        let mut hasher = DefaultHasher::new();
        (half, condition).hash(&mut hasher);
        u128::from(hasher.finish())
    };
    hash(0) << 64 | hash(1)
}
