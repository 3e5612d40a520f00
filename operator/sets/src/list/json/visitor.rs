//! Walks a JSON document and collects its entries. Addresses under unknown keys are set aside, so that none is ignored silently.
//!
//! The visit of a value returns only its uncollected addresses. The enclosing object or array gets any other result from [`Records`]:
//! `last_scalar` holds an address or a number, and `captured_string` holds a string that it has asked for with `captures_next_string`.

use std::fmt;

use serde::Deserializer;
use serde::de::{DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

use super::decision::{self, Decision};
use super::record::{CONTAINER_KEYS, LIST_KEYS, Record, normalize};
use super::records::{Records, Scalar};
use crate::error::{ListError, quote};
use crate::list::ends;
use crate::list::entry::Entry;
use crate::list::header::is_remark;
use crate::list::role::Role;

/// Only GitHub's range file has this key. All of its other keys with addresses are names of services.
const GITHUB_KEY: &str = "verifiablepasswordauthentication";
/// The key of a [`Scalar`] that is an item of an array.
const NO_KEY: &str = "";

/// What a value is expected to hold.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// Entries, objects with entries, or arrays of either. Anything else is an error.
    List,
    /// Objects that may have entries or lists.
    Container,
    /// Anything. The visitor returns the addresses in it.
    Unknown,
    /// Anything. The visitor only looks for the chosen keys.
    Unchosen,
    /// The same as `List`, but a single string is not collected yet. Its object may be a CrowdSec [`Decision`] about a
    /// country or a user.
    DecisionValue,
}

/// Visits one value. Returns the addresses in it that it has not collected.
pub struct Entries<'a> {
    records: &'a mut Records,
    scope: Scope,
}

impl<'a> Entries<'a> {
    pub fn top(records: &'a mut Records) -> Entries<'a> {
        let scope = if records.chosen.is_empty() { Scope::List } else { Scope::Unchosen };
        Entries { records, scope }
    }

    fn inner(&mut self, scope: Scope) -> Entries<'_> {
        Entries { records: self.records, scope }
    }

    /// Notes the start of an array or an object.
    fn begin_collection(&mut self) {
        self.records.has_begun = true;
        self.records.captures_next_string = false;
        if self.scope == Scope::DecisionValue {
            self.scope = Scope::List;
        }
    }

    /// Visits a number, a boolean or null, none of which can be an entry.
    fn visit_other<E: Error>(self, value: impl ToString) -> Result<Vec<Entry>, E> {
        self.records.captures_next_string = false;
        if matches!(self.scope, Scope::List | Scope::DecisionValue) {
            self.records.add::<E>(Err(value.to_string()))?;
        }
        Ok(Vec::new())
    }

    /// Visits an object whose keys have no meaning, unless the user has chosen them.
    fn search_for_chosen_keys<'de, A: MapAccess<'de>>(
        mut self,
        mut fields: A,
    ) -> Result<Vec<Entry>, A::Error> {
        let mut uncollected = Vec::new();
        let mut scalars = Vec::new();
        let mut decision = Decision::default();
        while let Some(key) = fields.next_key::<String>()? {
            let name = normalize(&key);
            self.records.missing.remove(&name);
            let is_read = self.records.chosen.contains(&name);
            let scope = if !is_read {
                self.scope
            } else if name == decision::VALUE_KEY {
                Scope::DecisionValue
            } else {
                Scope::List
            };
            self.records.captures_next_string = scope == Scope::DecisionValue || Decision::needs_text(&name);
            uncollected.extend(fields.next_value_seed(self.inner(scope))?);
            let string_value = self.records.captured_string.take();
            decision.take_field(&name, is_read, string_value);
            scalars.extend(self.take_scalar(&key, is_read));
        }
        match decision.finish() {
            Some(decision::Subject::Entry(text)) => {
                self.inner(Scope::List).visit_str::<A::Error>(&text)?;
                self.records.last_scalar = None;
            }
            Some(decision::Subject::TimedEntry(text, duration)) => match Entry::parse(text.trim()) {
                Some(entry) => self.records.collector.add_timed(entry, duration),
                None => self.records.add::<A::Error>(Err(format!("\"{}\"", quote(&text))))?,
            },
            Some(decision::Subject::OtherScope(scope)) => {
                self.records.collector.warn_of_unread(|| ListError::OtherScope(quote(&scope)))
            }
            None => {}
        }
        self.records.detect_split_entries(&scalars);
        Ok(uncollected)
    }

    /// Returns the value that was visited last, if it is an address or a number. `is_read` marks it as an entry of the list.
    fn take_scalar(&mut self, key: &str, is_read: bool) -> Option<Scalar> {
        self.records.last_scalar.take().map(|value| Scalar { key: key.to_owned(), value, is_read })
    }

    /// Reads the fields of one object, and collects the lists in it at once. Appends its addresses and numbers to `scalars`.
    fn read_fields<'de, A: MapAccess<'de>>(
        &mut self,
        mut fields: A,
        scalars: &mut Vec<Scalar>,
    ) -> Result<Record, A::Error> {
        let mut record = Record::default();
        let mut arrays = Vec::new();
        while let Some(key) = fields.next_key::<String>()? {
            let name = normalize(&key);
            self.records.is_github |= name == GITHUB_KEY;
            self.records.missing.remove(&name);
            let is_chosen = self.records.chosen.contains(&name);
            if is_chosen || (LIST_KEYS.contains(&name.as_str()) && !record.has_entry()) {
                record.has_list = true;
                fields.next_value_seed(self.inner(Scope::List))?;
                scalars.extend(self.take_scalar(&key, true));
            } else if Record::wants(&name) {
                match fields.next_value()? {
                    list @ Value::Array(_) if Record::is_entry_key(&name) => arrays.push((key, list)),
                    value => {
                        let parse_string = || value.as_str().and_then(|text| ends::Value::parse(text.trim()));
                        self.records.last_scalar =
                            value.as_u64().map(ends::Value::Number).or_else(parse_string);
                        scalars.extend(self.take_scalar(&key, false));
                        record.set(&name, key, value);
                    }
                }
            } else if is_remark(&name) {
                fields.next_value::<IgnoredAny>()?;
            } else {
                let is_container = CONTAINER_KEYS.contains(&name.as_str()) && !record.has_entry();
                let scope = if is_container { Scope::Container } else { Scope::Unknown };
                let entries_before = self.records.collector.entries();
                let uncollected = fields.next_value_seed(self.inner(scope))?;
                record.has_list |= self.records.collector.entries() > entries_before;
                scalars.extend(self.take_scalar(&key, false));
                record.set_aside(key, uncollected);
            }
        }
        // Beside a single entry, an array only describes that entry.
        let scope = if record.has_entry() { Scope::Unknown } else { Scope::List };
        for (key, array) in arrays {
            record.has_list |= scope == Scope::List;
            let uncollected = self.inner(scope).deserialize(array).map_err(A::Error::custom)?;
            record.set_aside(key, uncollected);
        }
        Ok(record)
    }

    /// Collects the entries of one object, and sets its other addresses aside.
    fn add_record<E: Error>(&mut self, record: Record, mut scalars: Vec<Scalar>) -> Result<(), E> {
        let role = record.role();
        let (entries, others) = record.into_entries();
        for text in entries {
            self.inner(Scope::List).visit_str::<E>(&text)?;
            let Some(read) = self.records.last_scalar.take() else { continue };
            let is_entry =
                |scalar: &&mut Scalar| scalar.value == read && Record::is_entry_key(&normalize(&scalar.key));
            if let Some(scalar) = scalars.iter_mut().find(is_entry) {
                scalar.is_read = true;
            }
        }
        self.records.detect_split_entries(&scalars);

        for (key, addresses) in others {
            if role.is_some_and(|role| Role::of(&key).competes_with(role)) {
                self.records.is_ambiguous = true;
            }
            self.records.others.entry(key).or_default().extend(addresses);
        }
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for Entries<'_> {
    type Value = Vec<Entry>;

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<Vec<Entry>, D::Error> {
        self.records.last_scalar = None;
        input.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Entries<'_> {
    type Value = Vec<Entry>;

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("an address or a prefix, as \"192.0.2.0/24\"")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Vec<Entry>, E> {
        let entry = || Entry::parse(text.trim());
        self.records.last_scalar = ends::Value::parse(text.trim());
        if std::mem::take(&mut self.records.captures_next_string) {
            self.records.captured_string = Some(text.to_owned());
        }
        match self.scope {
            Scope::List => self.records.add::<E>(entry().ok_or_else(|| format!("\"{}\"", quote(text))))?,
            Scope::Container | Scope::Unknown => return Ok(entry().into_iter().collect()),
            Scope::Unchosen | Scope::DecisionValue => {}
        }
        Ok(Vec::new())
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Vec<Entry>, E> {
        self.records.last_scalar = Some(ends::Value::Number(number));
        self.visit_other(number)
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Vec<Entry>, E> {
        self.visit_other(number)
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Vec<Entry>, E> {
        self.visit_other(number)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Vec<Entry>, E> {
        self.visit_other(value)
    }

    fn visit_unit<E: Error>(self) -> Result<Vec<Entry>, E> {
        self.visit_other("null")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<Vec<Entry>, A::Error> {
        self.begin_collection();
        let scope = self.scope;
        let mut uncollected = Vec::new();
        let mut item_count: usize = 0;
        // The addresses and numbers among the first two items.
        let mut pair = Vec::new();
        let is_nested = std::mem::replace(&mut self.records.in_array, true);
        while let Some(in_item) = items.next_element_seed(self.inner(scope))? {
            uncollected.extend(in_item);
            // Two addresses in an array of arrays may be a range. Elsewhere they are one only if they look like a network.
            let is_read = is_nested || item_count == 0;
            let scalar = self.take_scalar(NO_KEY, is_read);
            item_count += 1;
            if item_count <= 2 {
                pair.extend(scalar);
            }
            // An item that is an array or an object has cleared the flag.
            self.records.in_array = true;
        }
        self.records.in_array = false;
        let is_pair = item_count == 2;
        if scope == Scope::List && is_pair {
            self.records.detect_split_entries(&pair);
        }
        Ok(uncollected)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, fields: A) -> Result<Vec<Entry>, A::Error> {
        self.begin_collection();
        self.records.in_array = false;
        if matches!(self.scope, Scope::Unknown | Scope::Unchosen) {
            return self.search_for_chosen_keys(fields);
        }
        let mut scalars = Vec::new();
        let record = self.read_fields(fields, &mut scalars)?;
        if record.is_metadata && !record.has_entry() {
            return self.records.close(record.records).map(|()| Vec::new());
        }
        if self.scope == Scope::List && record.is_empty() {
            let message = "a JSON object has no address: write it under the key cidr, ip, prefix or network, or name \
                           its key in spec.columns";
            return Err(A::Error::custom(message));
        }
        // The object has addresses only under unknown keys, so they may be the list itself.
        if self.scope == Scope::List && !record.has_entry() && !record.has_list {
            self.records.is_ambiguous = true;
        }
        self.add_record::<A::Error>(record, scalars)?;
        Ok(Vec::new())
    }
}
