//! DNS name patterns and query types.

mod compare;
mod name;
mod question;
mod tree;
mod types;

use std::collections::BTreeSet;

use sluice_plan::match_program::{Builder, Operation, Program};
use sluice_policy::pattern::DnsMatch;

pub use name::{MAX_LABELS_AFTER_PREFIX, MAX_WILDCARDS, parse_name};
pub use types::{parse_type, type_name};

use question::{END, RESULT, VALUE};

/// Returns a program for UDP packets, in whose result bit `i` tells whether `matches[i]` holds.
///
/// # Panics
/// If there are more than [`MAX_MATCHES`](crate::MAX_MATCHES).
pub fn compile(matches: &[&DnsMatch]) -> Program {
    assert!(matches.len() <= crate::MAX_MATCHES);
    let mut code = Builder::default();
    // A pattern with a leading `**` is compared with the name's last labels, so the parser must remember their positions.
    let names = matches.iter().flat_map(|dns| &dns.names);
    let last_labels = names.filter(|name| name.any_prefix).map(|name| name.labels.len()).max().unwrap_or(0);
    question::parse(&mut code, last_labels, bits_where(matches, |dns| dns.malformed));
    // A match without names accepts every readable name.
    code.set(RESULT, bits_where(matches, |dns| dns.names.is_empty() && !dns.is_only_malformed()));
    tree::match_names(&mut code, matches);

    match_types(&mut code, matches);
    code.exit(RESULT);
    code.finish()
}

/// Clears the bits of the matches that list only other query types.
fn match_types(code: &mut Builder, matches: &[&DnsMatch]) {
    let types: BTreeSet<u16> = matches.iter().flat_map(|dns| &dns.types).copied().collect();
    if types.is_empty() {
        return;
    }
    let cases: Vec<_> = types.iter().map(|qtype| (u64::from(*qtype), code.label())).collect();
    let other = code.label();
    code.load(VALUE, 2, Some(END), 0);
    code.switch(VALUE, &cases, other);
    for (qtype, (_, label)) in types.iter().zip(cases) {
        code.bind(label);
        let accepting = bits_where(matches, |dns| dns.types.is_empty() || dns.types.contains(qtype));
        code.compute(RESULT, Operation::And, accepting);
        code.exit(RESULT);
    }
    code.bind(other);
    code.compute(RESULT, Operation::And, bits_where(matches, |dns| dns.types.is_empty()));
}

/// Returns the result bits of the matches that satisfy the condition.
fn bits_where(matches: &[&DnsMatch], condition: impl Fn(&DnsMatch) -> bool) -> u64 {
    matches.iter().enumerate().filter(|(_, dns)| condition(dns)).map(|(bit, _)| 1 << bit).sum()
}
