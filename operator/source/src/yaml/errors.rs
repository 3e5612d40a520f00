//! Rewords the YAML library's errors, which mention its options and Rust's types.

use serde_saphyr::Error;
use serde_saphyr::budget::BudgetBreach;
use sluice_crds::nearest;

use super::positions::{Position, Positions};

/// Whether a message shows the wrong value.
#[derive(Clone, Copy)]
pub enum Values {
    Quoted,
    Hidden,
}

pub fn describe(error: &Error, positions: &Positions, values: Values) -> String {
    let at = error.location().map_or_default(|at| Position { line: at.line(), column: at.column() });
    let key_path =
        |fallback: &str| positions.key_at(at).map_or_else(|| fallback.to_owned(), |(path, _)| path);
    // The library places its own errors at the value, and those of a type's deserializer at the key.
    let field = || match error.without_snippet() {
        Error::InvalidScalar { .. } | Error::Unexpected { .. } => positions.value_at(at),
        _ => positions.key_at(at).or_else(|| positions.value_at(at)),
    };
    let wrong_value = |wanted: &str| {
        let (path, problem) = match (field(), values) {
            (Some((path, description)), Values::Quoted) => (path, format!("found {description}")),
            (Some((path, _)), Values::Hidden) => (path, "wrong value".to_owned()),
            (None, _) => (String::new(), "wrong value".to_owned()),
        };
        let separator = if path.is_empty() { "" } else { ": " };
        format!("{path}{separator}{problem}: write {wanted}")
    };
    match error.without_snippet() {
        Error::AliasError { error, .. } => describe(error, positions, values),
        Error::DuplicateMappingKey { key: name, .. } => format!(
            "{} is given twice: remove one, or begin a new list item with - or a new object with ---",
            key_path(name.as_deref().unwrap_or("a key"))
        ),
        Error::SerdeUnknownField { field, expected, .. } => match nearest(field, expected.iter().copied()) {
            Some(near) => format!(
                "unknown field {}: did you mean {near}? The valid fields are {}",
                key_path(field),
                expected.join(", ")
            ),
            None => format!("unknown field {}: write one of {}", key_path(field), expected.join(", ")),
        },
        Error::SerdeMissingField { field, .. } => format!("the field {field} is missing: add it"),
        Error::SerdeUnknownVariant { expected, .. } => {
            wrong_value(&format!("one of {}", expected.join(", ")))
        }
        Error::InvalidScalar { ty: expected, .. } | Error::Unexpected { expected, .. } => {
            wrong_value(plain_type(expected))
        }
        Error::SerdeInvalidType { expected, .. } | Error::SerdeInvalidValue { expected, .. } => {
            wrong_value(plain_type(expected))
        }
        Error::NullIntoString { .. } => wrong_value("a value"),
        Error::NonFiniteFloat { .. } => wrong_value("a finite number, or text in quotes"),
        Error::Message { msg, .. } if msg.contains("address") => wrong_value("an address, as 192.0.2.7"),
        Error::MultipleDocuments { .. } => {
            "a second document begins here: this file takes only one".to_owned()
        }
        Error::UnknownAnchor { .. } => UNKNOWN_ANCHOR.to_owned(),
        Error::MergeValueNotMapOrSeqOfMaps { .. } => {
            "<< merges only mappings: write an alias of one".to_owned()
        }
        Error::Budget { breach: BudgetBreach::Depth { .. }, .. } => {
            "is nested more than 64 levels deep: check the brackets and the indentation".to_owned()
        }
        Error::Budget { .. } | Error::AliasReplayLimitExceeded { .. } => {
            "aliases expand to too many values: use fewer aliases, or an XdpAddressSet for addresses"
                .to_owned()
        }
        Error::Eof { .. } => "the file ends too early: complete it".to_owned(),
        Error::ExternalMessage { msg, .. } => syntax_error(msg, positions, at.line),
        _ => syntax_error("", positions, at.line),
    }
}

const TAB: &str = "a tab is used for indentation: write spaces";
const UNKNOWN_ANCHOR: &str =
    "* begins an alias, but this document has no such anchor: define it with &, or put the text in quotes";

/// Chooses advice from the offending line and from keywords in the parser's message.
fn syntax_error(message: &str, positions: &Positions, line_number: u64) -> String {
    let line = positions.line_text(line_number);
    let previous_line = positions.line_text(line_number.saturating_sub(1));
    let mentions = |words: &[&str]| words.iter().any(|word| message.contains(word));
    let advice = if line.contains("{{") {
        "the line has a template: render it first, as with helm template"
    } else if line.starts_with("```") {
        "the line is a Markdown fence: remove it"
    } else if line.contains('\u{a0}') {
        "the line has a no-break space: write an ordinary space"
    } else if is_indented_with_tab(line) || mentions(&["tab"]) {
        TAB
    } else if mentions(&["anchor", "alias"]) {
        UNKNOWN_ANCHOR
    } else if mentions(&["escape"]) {
        "a backslash in double quotes begins an unknown escape: write single quotes"
    } else if mentions(&["quote"]) {
        "a quote is not closed, or text follows it: check the quotes"
    } else if mentions(&["bracket", "flow", "']'", "'}'"]) {
        "brackets or commas do not match: check each [ ] and { } up to here"
    } else if line.contains(|char: char| char.is_control() && char != '\t') {
        "the line has a control character: remove it"
    } else if is_indented_with_tab(previous_line) {
        // The parser often notices a mistake one line late.
        TAB
    } else if previous_line.contains("{{") {
        "the line before has a template: render it first, as with helm template"
    } else {
        "check the indentation and the colons of this line and the one before it"
    };
    format!("invalid YAML: {advice}")
}

fn is_indented_with_tab(line: &str) -> bool {
    line.trim_start_matches(' ').starts_with('\t')
}

fn plain_type(expected: &str) -> &str {
    match expected {
        "u8" => "a whole number from 0 to 255",
        "u16" => "a whole number from 0 to 65535",
        "u32" => "a whole number from 0 to 4294967295",
        "u64" | "usize" => "a whole number, 0 or more",
        "i8" | "i16" | "i32" | "i64" => "a whole number",
        "f32" | "f64" | "floating point" => "a number",
        "bool" | "boolean" => "true or false",
        _ if expected.contains("nonzero") => "a whole number, 1 or more",
        _ if expected.contains("sequence") => "a list, as [a, b]",
        _ if expected.contains("map") || expected.contains("struct") => "a mapping, as {key: value}",
        _ if expected.contains("string") || expected.contains("scalar") => "a single value",
        _ => expected,
    }
}
