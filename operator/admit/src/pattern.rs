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
const QUOTED: usize = 40;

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
        dns: dns.map(|found| dns_match(found, &format!("{path}.dns"), validator)),
        p0f: list(signatures, MAX_P0F_SIGNATURES, p0f::parse, &format!("{path}.p0f"), validator),
        pcap: pcap.and_then(|text| one(text, MAX_PCAP_LENGTH, expression, format!("{path}.pcap"), validator)),
        ..Patterns::default()
    }
}

/// Returns whether the filter could fit a node. It spares compiling a thousand expressions that would be rejected anyway.
pub(crate) fn check_count(rules: &[FilterRule], validator: &mut Validator) -> bool {
    let has_pattern = |wanted: &Match| {
        wanted.dns.is_some() || !wanted.p0f.is_empty() || wanted.pcap.is_some() || !wanted.queues.is_empty()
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
    classic::translate(&filter.instructions).map_err(|message| PatternError::at(text, 0, message))?;
    Ok(filter)
}

fn dns_match(found: &ApiDns, path: &str, validator: &mut Validator) -> DnsMatch {
    let ApiDns { names, types, ignore_case, malformed } = found;
    let names = names.iter().map(|name| name.as_str());
    let names = list(names, MAX_DNS_NAMES, dns::parse_name, &format!("{path}.names"), validator);
    validator.at_most(types.len(), MAX_FEW_ENTRIES, &format!("{path}.types"));
    let types = types.iter().enumerate().filter_map(|(index, text)| {
        dns::parse_type(text.as_str())
            .map_err(|message| validator.reject(format!("{path}.types[{index}]"), message))
            .ok()
    });
    DnsMatch {
        names,
        types: types.collect(),
        ignore_case: ignore_case.unwrap_or(true),
        malformed: *malformed,
    }
}

fn list<'a, T>(
    texts: impl ExactSizeIterator<Item = &'a str>,
    limit: usize,
    parse: fn(&str) -> Result<T, PatternError>,
    path: &str,
    validator: &mut Validator,
) -> Vec<T> {
    validator.at_most(texts.len(), limit, path);
    let indexed = texts.take(limit).enumerate();
    indexed
        .filter_map(|(index, text)| {
            one(text, MAX_PATTERN_LENGTH, parse, format!("{path}[{index}]"), validator)
        })
        .collect()
}

fn one<T>(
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
    parse(text)
        .map_err(|error| validator.reject(path, format!("\"{}\", {error}", excerpt(text, error.column))))
        .ok()
}

/// Returns the part of the text around a column.
fn excerpt(text: &str, column: usize) -> String {
    let (start, end) = (column.saturating_sub(QUOTED), column + QUOTED);
    let mark = |is_cut: bool| if is_cut { "…" } else { "" };
    let part: String = text.chars().take(end).skip(start).collect();
    format!("{}{part}{}", mark(start > 0), mark(text.chars().count() > end))
}
