//! The state of a JSON list while it is read.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::Error;

use super::record::normalize;
use crate::error::{ListError, quote};
use crate::list::collector::Collector;
use crate::list::ends::{Field, Value};
use crate::list::entry::Entry;
use crate::list::parsed::ParsedList;

const MAX_NAMED_KEYS: usize = 12;

#[derive(Default)]
pub struct Records {
    pub collector: Collector,
    /// The keys that the user has chosen, normalized.
    pub chosen: BTreeSet<String>,
    /// The chosen keys that have not appeared yet. It maps the normalized key to the user's spelling.
    pub missing: BTreeMap<String, String>,
    /// The addresses under unknown keys.
    pub others: BTreeMap<String, Vec<Entry>>,
    /// The list is GitHub's range file, in which the addresses under all keys are entries.
    pub is_github: bool,
    /// Some addresses under unknown keys may be the list itself.
    pub is_ambiguous: bool,
    /// The number of entries before the last metadata line.
    closed_after: Option<u64>,
    pub miscount: Option<Miscount>,
    /// Whether the current top-level value has begun. Otherwise the end of the input is the end of the list.
    pub has_begun: bool,
    /// The value that was visited last, if it is an address or a number.
    pub last_scalar: Option<Value>,
    /// If the next value is a string, the visitor copies it to `captured_string`.
    pub captures_next_string: bool,
    pub captured_string: Option<String>,
    /// The next value is an item of an array.
    pub in_array: bool,
}

/// A metadata line has announced another number of entries than the list has.
#[derive(Clone, Copy)]
pub struct Miscount {
    pub announced: u64,
    pub actual: u64,
}

impl Records {
    pub fn new(keys: &[String], collector: Collector) -> Records {
        let missing: BTreeMap<_, _> = keys.iter().map(|key| (normalize(key), key.clone())).collect();
        let chosen = missing.keys().cloned().collect();
        Records { collector, chosen, missing, ..Records::default() }
    }

    pub fn is_closed(&self) -> bool {
        self.closed_after == Some(self.collector.entries())
    }

    pub fn finish(mut self) -> Result<ParsedList, ListError> {
        if let Some(key) = self.missing.values().next() {
            return Err(ListError::MissingColumn(quote(key)));
        }
        if self.is_github {
            for entry in self.others.into_values().flatten() {
                self.collector.add(entry);
            }
        } else if !self.others.is_empty() {
            let keys: Vec<_> =
                self.others.keys().take(MAX_NAMED_KEYS).map(|key| format!("\"{}\"", quote(key))).collect();
            let problem = ListError::OtherKeys(keys.join(", "));
            if self.is_ambiguous {
                return Err(problem);
            }
            self.collector.warn_of_unread(|| problem);
        }
        self.collector.finish()
    }

    pub fn add<E: Error>(&mut self, entry: Result<Entry, String>) -> Result<(), E> {
        self.collector.add_or_skip(entry.map_err(ListError::JsonEntry)).map_err(E::custom)
    }

    /// Looks among the addresses and numbers of one object or array for the separate parts of a range or a network.
    pub fn detect_split_entries(&mut self, scalars: &[Scalar]) {
        if scalars.len() > 1 && scalars.iter().any(|scalar| scalar.is_read) {
            let field = |scalar: &Scalar| Field::named(&scalar.key, scalar.value, scalar.is_read);
            self.collector.detect_split_entries(&scalars.iter().map(field).collect::<Vec<_>>(), None);
        }
    }

    /// Handles a metadata line, which may announce the number of entries before it.
    pub fn close<E: Error>(&mut self, announced: Option<u64>) -> Result<(), E> {
        let actual = self.collector.entries();
        self.closed_after = Some(actual);
        if let Some(announced) = announced
            && announced != actual
        {
            self.miscount = Some(Miscount { announced, actual });
            return Err(E::custom("wrong number of records"));
        }
        Ok(())
    }
}

/// An address or a number in an object or an array.
pub struct Scalar {
    pub key: String,
    pub value: Value,
    pub is_read: bool,
}
