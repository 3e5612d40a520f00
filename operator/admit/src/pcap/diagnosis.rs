//! Adds a position and a fix to libpcap's messages, which have neither.
//!
//! The position comes from a binary search for the shortest prefix that fails in the same way.

use sluice_pattern::PatternError;

use crate::pcap::libpcap;
use crate::pcap::tokens::{self, Token};

/// An invalid address that is appended to test a part of an expression. libpcap's scanner rejects it with another message than a
/// syntax error, but reaches it only if the parser has accepted all earlier tokens.
const PROBE: &str = "::999.0.0.0";
const SYNTAX_ERROR: &str = "expression: syntax error";
const MANUAL: &str = "see `man pcap-filter`";

/// A part of libpcap's message, and the fix.
const FIXES: [(&str, &str); 19] = [
    ("unknown ether host", "names are never resolved, so write a MAC address such as 02:00:00:00:00:01"),
    ("unknown host", "names are never resolved, so write an address such as 192.0.2.1"),
    ("unknown network", "names are never resolved, so write a prefix such as 192.0.2.0/24"),
    ("decnet name", "write the address as AREA.NODE"),
    ("'gateway'", "write `ether host MAC and not host ADDRESS`"),
    ("unknown port", "only common names are built in, so write the port's number"),
    ("' is tcp", "write the port's number"),
    ("' is udp", "write the port's number"),
    (" proto '", "only common names are built in, so write the protocol's number"),
    ("unknown protocol", "write the protocol's number"),
    ("syntax error in", "put a keyword such as `host` or `port` before the value"),
    ("non-network bits", "clear the address's bits beyond the prefix length"),
    ("illegal port number", "use a port from 0 to 65535"),
    ("overflows", "use a smaller number"),
    ("by zero", "use a divisor other than 0"),
    ("shift by more", "shift by 0 to 31 bits"),
    ("data size", "compare longer fields in several parts"),
    ("too many registers", "simplify the expression, or split it into several rules"),
    ("supported", "remove the term, because filters see Ethernet frames"),
];

/// Explains an error that occurs without the optimizer.
pub fn of_parser(expression: &str, message: &str) -> PatternError {
    let tokens = tokens::split(expression);
    let text_through = |token: &Token| &expression[..token.end()];
    if !message.contains(SYNTAX_ERROR) {
        let precedes_error =
            |token: &Token| libpcap::compile(text_through(token)).err().as_deref() != Some(message);
        let offset = tokens.get(tokens.partition_point(precedes_error)).map_or(0, |token| token.start);
        return PatternError::at(expression, offset, with_fix(message));
    }
    let is_accepted = |token: &Token| {
        !libpcap::compile(&format!("{} {PROBE}", text_through(token)))
            .is_err_and(|error| error.contains(SYNTAX_ERROR))
    };
    let (accepted, rejected) = tokens.split_at(tokens.partition_point(is_accepted));
    let Some(Token { text, start }) = rejected.first() else {
        let message = "the expression ends too early; complete the last term and close every parenthesis";
        return PatternError::at(expression, expression.trim_end().len(), message);
    };
    let is_name = text.starts_with(|first: char| first.is_ascii_alphabetic());
    let fix = match accepted.last().map(|token| token.text) {
        Some("proto" | "protochain") if is_name => format!("it is a keyword, so write `\\{text}`"),
        _ => format!("check the term before it, and join terms with `and` or `or` ({MANUAL})"),
    };
    PatternError::at(expression, *start, format!("unexpected `{text}`; {fix}"))
}

/// Explains an error that only the optimizer finds. It concerns the whole expression.
pub fn of_optimizer(expression: &str, message: &str) -> PatternError {
    if message.contains("rejects all packets") {
        let message =
            "the expression matches no packet; look for an `and` between terms that exclude each other";
        return PatternError::at(expression, 0, message);
    }
    PatternError::at(expression, 0, with_fix(message))
}

fn with_fix(message: &str) -> String {
    match FIXES.iter().find(|(part, _)| message.contains(part)) {
        Some((_, fix)) => format!("{message}; {fix}"),
        None => format!("{message}; correct the term ({MANUAL})"),
    }
}
