//! Parses country codes, AS numbers and AS names as databases write them.

use sluice_crds::printable;
use sluice_policy::parse_asn;

const MAX_NAME_CHARS: usize = 64;

/// Whether the text stands for a missing value. `NA` is Namibia.
pub fn is_unknown(text: &str) -> bool {
    ["", "-", "--", "?", "??", "none", "null", "nan", "n/a", "#n/a", "unknown"]
        .iter()
        .any(|word| word.eq_ignore_ascii_case(text))
}

/// Returns the code in upper case. MaxMind's older tables also have codes such as `A1`, for proxies.
pub fn country(text: &str) -> Option<String> {
    let is_code = matches!(text.as_bytes(), [first, second] if first.is_ascii_alphabetic() && second.is_ascii_alphanumeric());
    is_code.then(|| text.to_ascii_uppercase())
}

/// Parses `64500`, `AS64500` and `AS64500 Example`. Returns the numbers and the name. Routing tables join several numbers with `_`,
/// and with `,` if `has_sets` is true. Spreadsheets may add `.0`.
pub fn systems(text: &str, has_sets: bool) -> Option<(Vec<u32>, Option<&str>)> {
    let (numbers, name) = match text.split_once(' ') {
        Some((number, name)) if number.starts_with("AS") => (number, Some(name)),
        _ => (text.trim_suffix(".0"), None),
    };
    let numbers = numbers.split(|char| char == '_' || (has_sets && char == ',')).map(parse_asn);
    Some((numbers.collect::<Option<_>>()?, name))
}

pub fn name(text: &str) -> Option<String> {
    let text = text.trim();
    if is_unknown(text) {
        return None;
    }
    let shorten = |text: &str| text.chars().take(MAX_NAME_CHARS).collect::<String>();
    // Escaping can lengthen the text again.
    Some(shorten(&printable(&shorten(text))))
}
