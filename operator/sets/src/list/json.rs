//! Reads JSON lists: JSON lines, arrays, and the range files of cloud providers.
//!
//! The visitor never builds a tree, so memory use follows the number of entries and not the size of the document.

mod decision;
mod record;
mod records;
mod visitor;

use serde::de::DeserializeSeed;
use serde_json::error::Category;

use super::collector::Collector;
use super::lines;
use super::parsed::ParsedList;
use crate::error::ListError;
use records::{Miscount, Records};
use visitor::Entries;

/// `keys` are the keys that the user has chosen, if any.
pub fn read(text: &[u8], keys: &[String], collector: Collector) -> Result<ParsedList, ListError> {
    parse(text, Records::new(keys, collector))?.finish()
}

/// Also requires the closing line with which Spamhaus ends its lists.
pub fn read_spamhaus(text: &[u8], max_invalid_lines: u32) -> Result<ParsedList, ListError> {
    let records = parse(text, Records::new(&[], Collector::skipping(max_invalid_lines)))?;
    if !records.is_closed() {
        return Err(ListError::NoClosingLine);
    }
    records.finish()
}

/// Whether the text is a JSON list without entries. Programs in Go, such as CrowdSec, write that as `null`.
pub fn is_empty(text: &[u8]) -> bool {
    let visible = || text.iter().filter(|byte| !byte.is_ascii_whitespace());
    visible().eq(b"null") || visible().eq(b"[]")
}

pub fn is_spamhaus(text: &[u8]) -> bool {
    text.starts_with(b"{")
        && lines::with_content(text).next().is_some_and(|line| line.text.contains("\"sblid\""))
}

/// Visits each top-level value. The deserializer reports the end of the input as an error, even after a complete value.
fn parse(text: &[u8], mut records: Records) -> Result<Records, ListError> {
    let text = without_comments(text);
    let mut input = serde_json::Deserializer::from_str(&text);
    loop {
        records.has_begun = false;
        let Err(error) = Entries::top(&mut records).deserialize(&mut input) else { continue };
        let line = error.line();
        if let Some(Miscount { announced, actual }) = records.miscount {
            return Err(ListError::NotWhole { line, named: announced, actual });
        }
        let problem = match error.classify() {
            Category::Eof => {
                let ends_after_value = !records.has_begun && text.trim_end().ends_with(['}', ']']);
                if ends_after_value || text.trim().is_empty() {
                    return Ok(records);
                }
                "the JSON ends in the middle of a value: the list was cut short".to_owned()
            }
            Category::Data => {
                let message = error.to_string();
                message.rsplit_once(" at line ").map_or(&*message, |(problem, _)| problem).to_owned()
            }
            _ => format!(
                "invalid JSON in column {}: write objects as {{\"cidr\":\"192.0.2.0/24\"}}",
                error.column()
            ),
        };
        return Err(ListError::Json { line, problem });
    }
}

/// Blanks comment lines, which keeps the line numbers.
fn without_comments(text: &[u8]) -> String {
    let mut kept = String::with_capacity(text.len());
    for (number, bytes) in lines::numbered(text) {
        let line = lines::Line::new(number, bytes);
        if number > 1 {
            kept.push('\n');
        }
        if line.has_content() {
            kept.push_str(&line.text);
        }
    }
    kept
}
