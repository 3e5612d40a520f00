//! Reads JSON lists: JSON lines, arrays, and the range files of cloud providers.
//!
//! The visitor never builds a tree, so memory use follows the number of entries and not the size of the document.

mod record;

use std::fmt;

use serde::Deserializer;
use serde::de::{DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::error::Category;

use super::collector::Collector;
use super::entry::Entry;
use super::error::{ListError, quote};
use super::lines;
use crate::address_list::AddressList;
use record::{LIST_KEYS, Record};

pub fn read(text: &[u8]) -> Result<AddressList, ListError> {
    parse(text)?.collector.finish()
}

/// Also requires the closing line with which Spamhaus ends its lists.
pub fn read_spamhaus(text: &[u8]) -> Result<AddressList, ListError> {
    let records = parse(text)?;
    if records.closed_after != Some(records.collector.entries()) {
        return Err(ListError::NoClosingLine);
    }
    records.collector.finish()
}

pub fn is_spamhaus(text: &[u8]) -> bool {
    text.starts_with(b"{")
        && lines::with_content(text).next().is_some_and(|line| line.text.contains("\"sblid\""))
}

#[derive(Default)]
struct Records {
    collector: Collector,
    /// The number of entries before the last metadata line.
    closed_after: Option<u64>,
    /// The announced and the actual number of entries, if they differ.
    miscount: Option<(u64, u64)>,
    /// Whether the current top-level value has begun. Otherwise the end of the input is the end of the list.
    has_begun: bool,
}

fn parse(text: &[u8]) -> Result<Records, ListError> {
    let text = without_comments(text);
    let mut input = serde_json::Deserializer::from_str(&text);
    let mut records = Records::default();
    loop {
        records.has_begun = false;
        let Err(error) = Entries(&mut records).deserialize(&mut input) else { continue };
        let line = error.line();
        let problem = match (records.miscount, error.classify()) {
            (Some((named, found)), _) => return Err(ListError::NotWhole { line, named, found }),
            (_, Category::Eof) if !records.has_begun && text.trim_end().ends_with(['}', ']']) => {
                return Ok(records);
            }
            (_, Category::Eof) if text.trim().is_empty() => return Ok(records),
            (_, Category::Eof) => "the JSON ends in the middle of a value: the list was cut short".to_owned(),
            (_, Category::Data) => {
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
        kept.extend([if number > 1 { "\n" } else { "" }, if line.has_content() { &line.text } else { "" }]);
    }
    kept
}

/// Visits an entry, an object with entries, or an array of either.
struct Entries<'a>(&'a mut Records);

impl<'de> DeserializeSeed<'de> for Entries<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<(), D::Error> {
        input.deserialize_any(self)
    }
}

impl Entries<'_> {
    fn not_an_entry<E: Error>(found: impl fmt::Display) -> E {
        E::custom(format!("{found} is not a prefix or an address: write \"192.0.2.0/24\" or \"192.0.2.7\""))
    }

    fn close<E: Error>(self, announced: Option<u64>) -> Result<(), E> {
        let found = self.0.collector.entries();
        self.0.closed_after = Some(found);
        self.0.miscount = announced.filter(|named| *named != found).map(|named| (named, found));
        self.0.miscount.map_or(Ok(()), |_| Err(E::custom("wrong number of records")))
    }
}

impl<'de> Visitor<'de> for Entries<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("an address or a prefix, as \"192.0.2.0/24\"")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        let entry =
            Entry::parse(text.trim()).ok_or_else(|| Self::not_an_entry(format!("\"{}\"", quote(text))))?;
        self.0.collector.add(entry);
        Ok(())
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<(), E> {
        Err(Self::not_an_entry(number))
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Err(Self::not_an_entry("null"))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        self.0.has_begun = true;
        while items.next_element_seed(Entries(&mut *self.0))?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<(), A::Error> {
        self.0.has_begun = true;
        let mut record = Record::default();
        while let Some(key) = fields.next_key::<String>()? {
            let name = key.replace(['_', '-'], "").to_ascii_lowercase();
            if LIST_KEYS.contains(&name.as_str()) && record.entries.is_empty() {
                record.has_list = true;
                fields.next_value_seed(Entries(&mut *self.0))?;
            } else if Record::wants(&name) {
                record.set(&name, fields.next_value()?);
            } else {
                fields.next_value::<IgnoredAny>()?;
            }
        }
        if record.is_metadata && record.entries.is_empty() {
            return self.close(record.records);
        }
        for text in record.into_entries().map_err(A::Error::custom)? {
            Entries(&mut *self.0).visit_str(&text)?;
        }
        Ok(())
    }
}
