//! Parses name patterns such as `*.www.example.uk`.

use sluice_policy::pattern::{DnsLabel, DnsName};

use super::question::MAX_NAME;
use crate::PatternError;

/// The maximum number of labels of one pattern that are `*` or `*{min-max}`.
pub const MAX_WILDCARDS: usize = 8;
/// The maximum number of labels behind a leading `**.`.
pub const MAX_LABELS_AFTER_PREFIX: usize = 16;

/// A problem and its offset in the text.
type Problem = (usize, String);

/// # Errors
/// Returns the first problem with its position and the fix.
pub fn parse_name(text: &str) -> Result<DnsName, PatternError> {
    name(text).map_err(|(offset, message)| PatternError::at(text, offset, message))
}

fn name(text: &str) -> Result<DnsName, Problem> {
    let mut name = DnsName::default();
    if text == "." {
        return Ok(name);
    }
    let parts = split(text);
    // The length in wire format, beginning with the final zero.
    let mut length = 1;
    let mut wildcards = 0;
    for (number, &(start, part)) in parts.iter().enumerate() {
        let problem = |message: &str| Err((start, message.to_owned()));
        if part == "**" {
            let is_last = number + 1 == parts.len();
            if is_last && !name.any_prefix {
                name.any_suffix = true;
            } else if number == 0 {
                name.any_prefix = true;
            } else {
                return problem("** can stand at only one end of the name: write * for a single label");
            }
            continue;
        }
        let label = label(part).map_err(|(offset, message)| (start + offset, message))?;
        if matches!(label, DnsLabel::Any { .. }) {
            wildcards += 1;
        }
        length += 1 + match &label {
            DnsLabel::Any { min, .. } => usize::from(*min),
            DnsLabel::Bytes(bytes) => bytes.len(),
        };
        name.labels.push(label);
        if length > MAX_NAME {
            return problem("the name is longer than the 253 characters that DNS allows: shorten it");
        }
        if wildcards > MAX_WILDCARDS {
            return problem(&format!(
                "more than {MAX_WILDCARDS} labels are *: write ** for any number of labels"
            ));
        }
        if name.any_prefix && name.labels.len() > MAX_LABELS_AFTER_PREFIX {
            return problem(&format!(
                "more than {MAX_LABELS_AFTER_PREFIX} labels follow **: remove the first ones"
            ));
        }
    }
    Ok(name)
}

/// Splits at the dots that no backslash escapes, and returns each part with its offset. A final dot adds no empty part.
fn split(text: &str) -> Vec<(usize, &str)> {
    let mut parts = Vec::new();
    let mut start = 0;
    let mut is_escaped = false;
    for (offset, byte) in text.bytes().enumerate() {
        if byte == b'.' && !is_escaped {
            parts.push((start, &text[start..offset]));
            start = offset + 1;
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
    if start < text.len() || parts.is_empty() {
        parts.push((start, &text[start..]));
    }
    parts
}

fn label(text: &str) -> Result<DnsLabel, Problem> {
    if text.is_empty() {
        return Err((
            0,
            "the label is empty: write a name such as example.uk, or **.example.uk for its subdomains".into(),
        ));
    }
    if text == "*" {
        return Ok(DnsLabel::ANY);
    }
    if let Some(lengths) = text.strip_prefix("*{") {
        let message = "this is not a label length: write *{8} or *{4-12}, with lengths from 1 to 63";
        return any_label(lengths).ok_or_else(|| (1, message.into()));
    }
    let mut bytes = Vec::new();
    let mut offset = 0;
    while offset < text.len() {
        let (byte, length) =
            character(&text.as_bytes()[offset..]).map_err(|message| (offset, message.to_owned()))?;
        if bytes.len() == usize::from(DnsLabel::MAX_LENGTH) {
            return Err((offset, "the label is longer than 63 characters: shorten it, or add a dot".into()));
        }
        bytes.push(byte);
        offset += length;
    }
    Ok(DnsLabel::Bytes(bytes))
}

fn any_label(lengths: &str) -> Option<DnsLabel> {
    let lengths = lengths.strip_suffix('}')?;
    let (min, max) = lengths.split_once('-').unwrap_or((lengths, lengths));
    let min = min.parse().ok()?;
    let max = max.parse().ok()?;
    if min == 0 || min > max || max > DnsLabel::MAX_LENGTH {
        return None;
    }
    Some(DnsLabel::Any { min, max })
}

/// Returns the first byte of a label, or `None` for `?`, and how much of the text it took. Escapes are those of zone files.
fn character(text: &[u8]) -> Result<(Option<u8>, usize), &'static str> {
    const ESCAPE: &str =
        "this is not an escape: write \\ and a byte from 000 to 255, or \\ and a punctuation mark";
    match *text {
        [b'\\', byte, ..] if byte.is_ascii_punctuation() => Ok((Some(byte), 2)),
        [b'\\', ..] => {
            let digits = text.get(1..4).and_then(|digits| str::from_utf8(digits).ok());
            let byte = digits.and_then(|digits| digits.parse().ok()).ok_or(ESCAPE)?;
            Ok((Some(byte), 4))
        }
        [b'?', ..] => Ok((None, 1)),
        [b'*', ..] => Err("* must be a whole label: write ? for each unknown character"),
        [byte, ..] if byte.is_ascii_alphanumeric() || b"-_".contains(&byte) => Ok((Some(byte), 1)),
        [0x80..=0xff, ..] => Err("the name is not ASCII: write its Punycode form, which begins with xn--"),
        _ => Err("names have letters, digits, - and _: remove this character, or escape it as in \\032"),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn names_print_in_their_canonical_form() {
        for (text, printed) in [
            ("*.www.example.uk.", "*.www.example.uk"),
            ("*{4-4}.*{1-63}.*{2-9}.a?c", "*{4}.*.*{2-9}.a?c"),
            ("**._sip.Example", "**._sip.Example"),
            ("example.**", "example.**"),
            ("**.", "**"),
            (".", "."),
            (r"a\.b\\.\*\000", r"a\046b\092.\042\000"),
        ] {
            assert_eq!(parse_name(text).unwrap().to_string(), printed);
        }
    }

    #[test]
    fn errors_have_the_column_and_the_fix() {
        for (text, column, fix) in [
            ("", 1, "write a name"),
            (".example.uk", 1, "**.example.uk"),
            ("a..b", 3, "empty"),
            ("www*.example", 4, "write ?"),
            ("a.**.b", 3, "one end"),
            ("**.a.**", 6, "one end"),
            ("a.*{0-4}", 4, "1 to 63"),
            ("a.*{9-4}", 4, "*{4-12}"),
            ("bücher.example", 2, "xn--"),
            ("https://example.uk", 6, "remove"),
            (r"a\256", 2, "000 to 255"),
            (&"a".repeat(64), 64, "63 characters"),
            (&"a.".repeat(128), 255, "253 characters"),
            (&"*.".repeat(9), 17, "write **"),
            (&format!("**.{}", "a.".repeat(17)), 36, "follow **"),
        ] {
            let error = parse_name(text).unwrap_err();
            assert!(error.column == column && error.message.contains(fix), "{text}: {error}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 2000, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn any_text_is_rejected_or_survives_printing(text in r"(\*|\*\*|\*\{[0-9-]{1,4}\}|\.|\.|\?|\\|[0-9]|[a-c]|\PC){0,12}") {
            if let Ok(name) = parse_name(&text) {
                prop_assert_eq!(parse_name(&name.to_string()), Ok(name));
            }
        }
    }
}
