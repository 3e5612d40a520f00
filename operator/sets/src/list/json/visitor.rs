//! Walks a JSON document and collects its entries. Addresses under unknown keys are set aside, so that none is ignored silently.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Deserializer;
use serde::de::{DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

use super::record::{CONTAINER_KEYS, LIST_KEYS, Record, normalize};
use crate::address_list::AddressList;
use crate::list::collector::Collector;
use crate::list::entry::Entry;
use crate::list::error::{ListError, quote};
use crate::list::header::is_remark;
use crate::list::role::Role;

/// Only GitHub's range file has this key. All of its other keys with addresses are names of services.
const GITHUB_KEY: &str = "verifiablepasswordauthentication";
const MAX_NAMED_KEYS: usize = 12;

#[derive(Default)]
pub struct Records {
    collector: Collector,
    /// The keys that the user has chosen, normalized, and those of them that have not appeared yet.
    chosen: BTreeSet<String>,
    missing: BTreeMap<String, String>,
    /// The addresses under unknown keys.
    others: BTreeMap<String, Vec<Entry>>,
    is_github: bool,
    /// Some addresses under unknown keys may be the list itself.
    is_ambiguous: bool,
    /// The number of entries before the last metadata line.
    closed_after: Option<u64>,
    /// The announced and the actual number of entries, if they differ.
    pub miscount: Option<(u64, u64)>,
    /// Whether the current top-level value has begun. Otherwise the end of the input is the end of the list.
    pub has_begun: bool,
}

impl Records {
    pub fn new(keys: &[String], max_invalid_lines: u32) -> Records {
        let missing: BTreeMap<_, _> = keys.iter().map(|key| (normalize(key), key.clone())).collect();
        let chosen = missing.keys().cloned().collect();
        Records { collector: Collector::skipping(max_invalid_lines), chosen, missing, ..Records::default() }
    }

    pub fn is_closed(&self) -> bool {
        self.closed_after == Some(self.collector.entries())
    }

    pub fn finish(mut self) -> Result<AddressList, ListError> {
        if let Some(key) = self.missing.values().next() {
            return Err(ListError::MissingColumn(quote(key)));
        }
        if self.is_github {
            self.others.into_values().flatten().for_each(|entry| self.collector.add(entry));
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

    fn add<E: Error>(&mut self, entry: Result<Entry, String>) -> Result<(), E> {
        self.collector.add_or_skip(entry.map_err(ListError::JsonEntry)).map_err(E::custom)
    }

    fn close<E: Error>(&mut self, announced: Option<u64>) -> Result<(), E> {
        let found = self.collector.entries();
        self.closed_after = Some(found);
        self.miscount = announced.filter(|named| *named != found).map(|named| (named, found));
        self.miscount.map_or(Ok(()), |_| Err(E::custom("wrong number of records")))
    }
}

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

    fn visit_other<E: Error>(self, found: impl ToString) -> Result<Vec<Entry>, E> {
        if self.scope == Scope::List {
            self.records.add::<E>(Err(found.to_string()))?;
        }
        Ok(Vec::new())
    }

    /// Visits an object whose keys have no meaning, unless the user has chosen them.
    fn search<'de, A: MapAccess<'de>>(mut self, mut fields: A) -> Result<Vec<Entry>, A::Error> {
        let mut found = Vec::new();
        while let Some(key) = fields.next_key::<String>()? {
            let scope = if self.is_chosen(&normalize(&key)) { Scope::List } else { self.scope };
            found.extend(fields.next_value_seed(self.inner(scope))?);
        }
        Ok(found)
    }

    fn is_chosen(&mut self, name: &str) -> bool {
        self.records.missing.remove(name);
        self.records.chosen.contains(name)
    }

    fn read_fields<'de, A: MapAccess<'de>>(&mut self, mut fields: A) -> Result<Record, A::Error> {
        let (mut record, mut arrays) = (Record::default(), Vec::new());
        while let Some(key) = fields.next_key::<String>()? {
            let name = normalize(&key);
            self.records.is_github |= name == GITHUB_KEY;
            if self.is_chosen(&name) || LIST_KEYS.contains(&name.as_str()) && !record.has_entry() {
                record.has_list = true;
                fields.next_value_seed(self.inner(Scope::List))?;
            } else if Record::wants(&name) {
                match fields.next_value()? {
                    list @ Value::Array(_) if Record::is_entry_key(&name) => arrays.push((key, list)),
                    value => record.set(&name, key, value),
                }
            } else if is_remark(&name) {
                fields.next_value::<IgnoredAny>()?;
            } else {
                let is_container = CONTAINER_KEYS.contains(&name.as_str()) && !record.has_entry();
                let before = self.records.collector.entries();
                let found = fields.next_value_seed(self.inner(if is_container {
                    Scope::Container
                } else {
                    Scope::Unknown
                }))?;
                record.has_list |= self.records.collector.entries() > before;
                record.set_aside(key, found);
            }
        }
        // Beside a single entry, an array only describes that entry.
        let scope = if record.has_entry() { Scope::Unknown } else { Scope::List };
        for (key, array) in arrays {
            record.has_list |= scope == Scope::List;
            record.set_aside(key, self.inner(scope).deserialize(array).map_err(A::Error::custom)?);
        }
        Ok(record)
    }
}

impl<'de> DeserializeSeed<'de> for Entries<'_> {
    type Value = Vec<Entry>;

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<Vec<Entry>, D::Error> {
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
        match self.scope {
            Scope::List => self.records.add::<E>(entry().ok_or_else(|| format!("\"{}\"", quote(text))))?,
            Scope::Container | Scope::Unknown => return Ok(entry().into_iter().collect()),
            Scope::Unchosen => {}
        }
        Ok(Vec::new())
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Vec<Entry>, E> {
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
        self.records.has_begun = true;
        let (scope, mut found) = (self.scope, Vec::new());
        while let Some(more) = items.next_element_seed(self.inner(scope))? {
            found.extend(more);
        }
        Ok(found)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, fields: A) -> Result<Vec<Entry>, A::Error> {
        self.records.has_begun = true;
        if matches!(self.scope, Scope::Unknown | Scope::Unchosen) {
            return self.search(fields);
        }
        let record = self.read_fields(fields)?;
        if record.is_metadata && !record.has_entry() {
            return self.records.close(record.records).map(|()| Vec::new());
        }
        if self.scope == Scope::List && record.is_empty() {
            let message = "a JSON object has no address: write it under the key cidr, ip, prefix or network, or name \
                           its key in spec.columns";
            return Err(A::Error::custom(message));
        }
        self.records.is_ambiguous |= self.scope == Scope::List && !record.has_entry() && !record.has_list;
        let role = record.role();
        let (entries, others) = record.into_entries();
        for text in entries {
            self.inner(Scope::List).visit_str::<A::Error>(&text)?;
        }
        for (key, found) in others {
            self.records.is_ambiguous |= role.is_some_and(|role| Role::of(&key).competes_with(role));
            self.records.others.entry(key).or_default().extend(found);
        }
        Ok(Vec::new())
    }
}
