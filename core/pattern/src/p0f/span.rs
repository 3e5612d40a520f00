//! A part of a signature's text that knows its position, so that errors can give the column.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;

use crate::PatternError;

pub type Parsed<T> = Result<T, PatternError>;

#[derive(Clone, Copy)]
pub struct Span<'t> {
    signature: &'t str,
    /// The offset of `text` in `signature`.
    start: usize,
    pub text: &'t str,
}

impl<'t> Span<'t> {
    pub fn new(signature: &'t str) -> Span<'t> {
        Span { signature, start: 0, text: signature }
    }

    pub fn fail<T>(self, message: impl Into<String>) -> Parsed<T> {
        Err(PatternError::at(self.signature, self.start, message))
    }

    pub fn after(self, bytes: usize) -> Span<'t> {
        Span { start: self.start + bytes, text: &self.text[bytes..], ..self }
    }

    pub fn strip_prefix(self, prefix: &str) -> Option<Span<'t>> {
        self.text.starts_with(prefix).then(|| self.after(prefix.len()))
    }

    pub fn strip_suffix(self, suffix: &str) -> Option<Span<'t>> {
        self.text.strip_suffix(suffix).map(|text| Span { text, ..self })
    }

    pub fn split_once(self, separator: char) -> Option<(Span<'t>, Span<'t>)> {
        let (text, _) = self.text.split_once(separator)?;
        Some((Span { text, ..self }, self.after(text.len() + separator.len_utf8())))
    }

    pub fn split(mut self, separator: char) -> Vec<Span<'t>> {
        let mut parts = Vec::new();
        while let Some((part, rest)) = self.split_once(separator) {
            parts.push(part);
            self = rest;
        }
        parts.push(self);
        parts
    }

    /// Returns the items of a comma-separated list, which may be empty.
    pub fn list(self) -> Vec<Span<'t>> {
        if self.text.is_empty() { Vec::new() } else { self.split(',') }
    }

    pub fn number<N: FromStr + PartialOrd + Display>(
        self,
        name: &str,
        range: RangeInclusive<N>,
    ) -> Parsed<N> {
        let is_decimal = self.text.bytes().all(|byte| byte.is_ascii_digit());
        match self.text.parse() {
            Ok(number) if is_decimal && range.contains(&number) => Ok(number),
            _ => {
                let text = self.text;
                let (min, max) = range.into_inner();
                self.fail(format!("{name} cannot be `{text}`; write a number from {min} to {max}"))
            }
        }
    }

    /// Returns `None` for `*`.
    pub fn number_or_any<N>(self, name: &str, range: RangeInclusive<N>) -> Parsed<Option<N>>
    where
        N: FromStr + PartialOrd + Display,
    {
        if self.text == "*" {
            return Ok(None);
        }
        self.number(name, range).map(Some).or_else(|error| self.fail(format!("{}, or `*`", error.message)))
    }
}
