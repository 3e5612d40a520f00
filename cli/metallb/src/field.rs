//! Typed access to an object's fields. Fields that no code reads are reported as unknown.

use std::ops::RangeInclusive;

use serde_json::Value;

use crate::Error;
use crate::object::Object;
use crate::report::Result;

/// A value with its path. A missing field is null.
#[derive(Clone)]
pub struct Field<'a> {
    pub object: &'a Object,
    pub path: String,
    pub value: &'a Value,
}

impl Object {
    pub fn new(place: &str, kind: String, value: Value) -> Result<Object> {
        let object = Object { place: place.to_owned(), kind, value, ..Object::default() };
        let metadata = object.root().get("metadata")?;
        let name = metadata.get("name")?.name()?.to_owned();
        let namespace = metadata.get("namespace")?.optional(Field::name)?.map(str::to_owned);
        Ok(Object { name, namespace, ..object })
    }

    pub fn root(&self) -> Field<'_> {
        Field { object: self, path: String::new(), value: &self.value }
    }

    pub fn spec(&self) -> Result<Field<'_>> {
        self.root().get("spec")
    }
}

impl<'a> Field<'a> {
    fn child(&self, key: &str) -> Field<'a> {
        let path = if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) };
        Field { object: self.object, path, value: &self.value[key] }
    }

    fn items(&self) -> impl Iterator<Item = Field<'a>> {
        let item =
            |(index, value)| Field { object: self.object, path: format!("{}[{index}]", self.path), value };
        self.value.as_array().into_iter().flatten().enumerate().map(item)
    }

    /// A missing field counts as an empty mapping.
    fn require_mapping(&self) -> Result<()> {
        if !self.value.is_null() && !self.value.is_object() {
            return Err(self.wrong("a mapping, as {key: value}"));
        }
        Ok(())
    }

    pub fn keys(&self) -> Result<impl Iterator<Item = &'a str> + use<'a>> {
        self.require_mapping()?;
        Ok(self.value.as_object().into_iter().flatten().map(|(key, _)| key.as_str()))
    }

    /// Returns a field of this mapping, and records that it was read.
    pub fn get(&self, key: &str) -> Result<Field<'a>> {
        self.require_mapping()?;
        let child = self.child(key);
        self.object.read_paths.borrow_mut().insert(child.path.clone());
        Ok(child)
    }

    pub fn list<T>(&self, mut read: impl FnMut(&Field<'a>) -> Result<T>) -> Result<Vec<T>> {
        if !self.value.is_null() && !self.value.is_array() {
            return Err(self.wrong("a list, as [a, b]"));
        }
        self.items().map(|item| read(&item)).collect()
    }

    /// Whether the field has a value. An empty text and 0 do not count, because Go's clients write them for unset fields.
    pub fn is_set(&self) -> bool {
        !(self.value.is_null() || self.value == "" || self.value == 0)
    }

    pub fn optional<T>(&self, read: impl FnOnce(&Field<'a>) -> Result<T>) -> Result<Option<T>> {
        if !self.is_set() {
            return Ok(None);
        }
        read(self).map(Some)
    }

    /// `expected` describes a valid value, for the error message.
    pub fn parse<T>(&self, expected: &str, parse: impl FnOnce(&'a str) -> Option<T>) -> Result<T> {
        self.value.as_str().and_then(parse).ok_or_else(|| self.wrong(expected))
    }

    pub fn text(&self) -> Result<&'a str> {
        self.parse("text in quotes", Some)
    }

    /// Reads a text that `is_valid` accepts.
    pub fn text_where(&self, expected: &str, is_valid: impl FnOnce(&str) -> bool) -> Result<&'a str> {
        match self.value.as_str() {
            Some(text) if is_valid(text) => Ok(text),
            _ => Err(self.wrong(expected)),
        }
    }

    /// Reads the name of a Kubernetes object, which needs no quotes in a shell.
    pub fn name(&self) -> Result<&'a str> {
        let expected = "a name of lowercase letters, digits and hyphens, such as \"edge-1\"";
        self.text_where(expected, |text| text.split('.').all(is_dns_label))
    }

    pub fn flag(&self) -> Result<Option<bool>> {
        match self.value {
            Value::Null | Value::Bool(_) => Ok(self.value.as_bool()),
            _ => Err(self.wrong("true or false")),
        }
    }

    pub fn number(&self, range: RangeInclusive<u32>) -> Result<Option<u32>> {
        if !self.is_set() {
            return Ok(None);
        }
        match self.value.as_u64().and_then(|number| u32::try_from(number).ok()) {
            Some(number) if range.contains(&number) => Ok(Some(number)),
            _ => Err(self.wrong(&format!(
                "a number from {} to {}, without quotes",
                range.start(),
                range.end()
            ))),
        }
    }

    /// Returns the error for an invalid value. `expected` describes a valid one.
    pub fn wrong(&self, expected: &str) -> Error {
        // A typing mistake can make a password line part of another field's value.
        let is_secret = format!("{}{}", self.path, self.value).contains("password");
        let actual = match self.value {
            Value::Null => "nothing".to_owned(),
            Value::Array(_) => "a list".to_owned(),
            Value::Object(_) => "a mapping".to_owned(),
            _ if is_secret => "a value that may hold a password".to_owned(),
            other => format!("{:.100}", other.to_string()),
        };
        self.object.error(&self.path, &format!("found {actual}: write {expected}"))
    }

    pub fn note(&self, difference: &str, action: &str) {
        self.object.note(&self.path, difference, action);
    }

    /// Adds a note if the field has an effect in MetalLB.
    pub fn note_if_enabled(&self, difference: &str, action: &str) {
        if self.is_set() && self.value != false && self.value != "0s" {
            self.note(difference, action);
        }
    }

    /// Adds a note for each field below this one that no code has read.
    pub fn note_unread(&self) {
        for item in self.items() {
            item.note_unread();
        }
        for key in self.keys().into_iter().flatten() {
            let child = self.child(key);
            if ["apiVersion", "kind", "metadata", "status"].contains(&child.path.as_str()) {
                continue;
            }
            if self.object.read_paths.borrow().contains(&child.path) {
                child.note_unread();
                continue;
            }
            // Without a space after the colon, `{password:text}` is one key.
            let key_without_value = key.split_inclusive([':', '=', ' ']).next().unwrap_or(key);
            self.child(key_without_value).note(
                "the field is unknown and was not imported",
                "check its spelling, and whether it restricts addresses or announcements",
            );
        }
    }
}

fn is_dns_label(label: &str) -> bool {
    let has_valid_characters = label.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    has_valid_characters && !label.is_empty() && !label.starts_with('-') && !label.ends_with('-')
}
