//! Validation errors, and the checks that many fields share.

use std::fmt;

use sluice_crds::{abridged, printable};
use sluice_policy::ObjectRef;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValidationError {
    pub object: ObjectRef,
    /// The field, such as `spec.rules[3].match.sources.cidrs[0]`
    pub path: String,
    /// The problem, then the fix.
    pub message: String,
}

impl fmt::Display for ValidationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ObjectRef { kind, namespace, name, .. } = &self.object;
        let slash = if namespace.is_empty() { "" } else { "/" };
        let text = format!("{kind}/{namespace}{slash}{name}: {}: {}", self.path, self.message);
        f.write_str(&printable(&abridged(&text)))
    }
}

/// Collects the errors of one object.
pub(crate) struct Validator {
    object: ObjectRef,
    errors: Vec<ValidationError>,
}

impl Validator {
    pub fn new(object: ObjectRef) -> Validator {
        Validator { object, errors: Vec::new() }
    }

    pub fn reject(&mut self, path: impl Into<String>, message: impl Into<String>) {
        self.errors.push(ValidationError {
            object: self.object.clone(),
            path: path.into(),
            message: abridged(&message.into()).into_owned(),
        });
    }

    pub fn require(&mut self, is_valid: bool, path: &str, message: &str) {
        if !is_valid {
            self.reject(path, message);
        }
    }

    /// Returns the parsed value, or rejects the field with the parser's message.
    pub fn parsed<T>(&mut self, result: Result<T, impl Into<String>>, path: &str) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(message) => {
                self.reject(path, message);
                None
            }
        }
    }

    /// Returns the items of a list that parse, and rejects each of the others.
    pub fn parse_each<I, T>(
        &mut self,
        items: &[I],
        path: &str,
        parse: impl Fn(&I) -> Result<T, String>,
    ) -> Vec<T> {
        let mut values = Vec::new();
        for (index, item) in items.iter().enumerate() {
            match parse(item) {
                Ok(value) => values.push(value),
                Err(message) => self.reject(format!("{path}[{index}]"), message),
            }
        }
        values
    }

    pub fn within(&mut self, value: u32, range: std::ops::RangeInclusive<u32>, path: &str) {
        if !range.contains(&value) {
            self.reject(
                path,
                format!("{value} is out of range: write a number from {} to {}", range.start(), range.end()),
            );
        }
    }

    pub fn at_most(&mut self, count: usize, limit: usize, path: &str) {
        if count > limit {
            self.reject(path, format!("has {count} entries: write at most {limit}"));
        }
    }

    /// Requires a DNS label (RFC 1123), because counters and metrics use the name.
    pub fn label(&mut self, name: &str, path: &str) {
        let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        let has_valid_ends = !name.starts_with('-') && !name.ends_with('-');
        if name.is_empty() || name.len() > 63 || !has_valid_ends || !name.bytes().all(is_allowed) {
            let message = format!(
                "\"{name}\" is not a valid name: write 1 to 63 lower-case letters, digits and inner hyphens"
            );
            self.reject(path, message);
        }
    }

    /// Returns the policy if no field was rejected.
    pub fn finish<T>(self, policy: T) -> Result<T, Vec<ValidationError>> {
        if self.errors.is_empty() { Ok(policy) } else { Err(self.errors) }
    }
}
