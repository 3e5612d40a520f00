//! Validates and parses the match fields `dns`, `p0f` and `pcap`.

use sluice_abi::MAX_CHECKED_RULES;
use sluice_crds::{
    DnsMatch as ApiDns, FilterRule, MAX_DNS_NAMES, MAX_FEW_ENTRIES, MAX_P0F_SIGNATURES, MAX_PATTERN_LENGTH,
    MAX_PCAP_LENGTH, Match, P0fSignature,
};
use sluice_pattern::{PatternError, classic, dns, p0f};
use sluice_policy::Patterns;
use sluice_policy::pattern::{DnsMatch, PcapFilter};

use crate::error::Validator;

/// Characters on each side of an error that its message quotes.
const QUOTED_CHARACTERS: usize = 40;

const _: () = assert!(MAX_PCAP_LENGTH == crate::pcap::MAX_LENGTH);

pub(crate) fn patterns(
    dns: Option<&ApiDns>,
    p0f: &[P0fSignature],
    pcap: Option<&str>,
    path: &str,
    validator: &mut Validator,
) -> Patterns {
    let signatures = p0f.iter().map(P0fSignature::as_str);
    Patterns {
        dns: dns.map(|dns| dns_match(dns, &format!("{path}.dns"), validator)),
        p0f: parse_patterns(signatures, MAX_P0F_SIGNATURES, p0f::parse, &format!("{path}.p0f"), validator),
        pcap: pcap.and_then(|text| {
            parse_pattern(text, MAX_PCAP_LENGTH, expression, format!("{path}.pcap"), validator)
        }),
        ..Patterns::default()
    }
}

/// Rejects a filter that has more rules with patterns than a node allows. Returns whether the filter is within that limit.
pub(crate) fn check_count(rules: &[FilterRule], validator: &mut Validator) -> bool {
    let has_pattern = |matches: &Match| {
        matches.dns.is_some()
            || !matches.p0f.is_empty()
            || matches.pcap.is_some()
            || !matches.queues.is_empty()
    };
    let count = rules.iter().filter(|rule| has_pattern(&rule.matches)).count();
    if count > MAX_CHECKED_RULES {
        let message = format!(
            "has {count} rules with dns, p0f, pcap or queues, and the limit is {MAX_CHECKED_RULES}: merge rules that have the same action"
        );
        validator.reject("spec.rules", message);
    }
    count <= MAX_CHECKED_RULES
}

fn expression(text: &str) -> Result<PcapFilter, PatternError> {
    let filter = crate::pcap::compile(text)?;
    // The translation only checks that a node can run the program. The compiler translates it again.
    classic::translate(&filter.instructions).map_err(|message| PatternError::at(text, 0, message))?;
    Ok(filter)
}

fn dns_match(api_dns: &ApiDns, path: &str, validator: &mut Validator) -> DnsMatch {
    let ApiDns { names, types, ignore_case, malformed } = api_dns;
    let names = names.iter().map(|name| name.as_str());
    let names = parse_patterns(names, MAX_DNS_NAMES, dns::parse_name, &format!("{path}.names"), validator);
    validator.at_most(types.len(), MAX_FEW_ENTRIES, &format!("{path}.types"));
    let types = validator.parse_each(types, &format!("{path}.types"), |text| dns::parse_type(text.as_str()));
    DnsMatch { names, types, ignore_case: ignore_case.unwrap_or(true), malformed: *malformed }
}

fn parse_patterns<'a, T>(
    texts: impl ExactSizeIterator<Item = &'a str>,
    limit: usize,
    parse: fn(&str) -> Result<T, PatternError>,
    path: &str,
    validator: &mut Validator,
) -> Vec<T> {
    validator.at_most(texts.len(), limit, path);
    let mut patterns = Vec::new();
    for (index, text) in texts.take(limit).enumerate() {
        patterns.extend(parse_pattern(
            text,
            MAX_PATTERN_LENGTH,
            parse,
            format!("{path}[{index}]"),
            validator,
        ));
    }
    patterns
}

fn parse_pattern<T>(
    text: &str,
    max_length: usize,
    parse: fn(&str) -> Result<T, PatternError>,
    path: String,
    validator: &mut Validator,
) -> Option<T> {
    let length = text.chars().count();
    if length > max_length {
        validator.reject(path, format!("has {length} characters: write at most {max_length}"));
        return None;
    }
    let result = parse(text).map_err(|error| format!("\"{}\", {error}", excerpt(text, error.column)));
    validator.parsed(result, &path)
}

/// Returns the part of the text around a column.
fn excerpt(text: &str, column: usize) -> String {
    let start = column.saturating_sub(QUOTED_CHARACTERS);
    let end = column + QUOTED_CHARACTERS;
    let ellipsis = |is_cut: bool| if is_cut { "…" } else { "" };
    let part: String = text.chars().take(end).skip(start).collect();
    format!("{}{part}{}", ellipsis(start > 0), ellipsis(text.chars().count() > end))
}
