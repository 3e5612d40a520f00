//! Splits a list into numbered lines.

use std::borrow::Cow;

use crate::text::is_space;

const MAX_EMPTY_CELLS: usize = 256;

/// A line without surrounding white space.
pub struct Line<'a> {
    /// Counted from 1.
    pub number: usize,
    /// Invalid UTF-8 becomes U+FFFD, which is harmless in a comment and an error in an address.
    pub text: Cow<'a, str>,
    /// In a tab-separated table, the number of empty cells before `text`.
    pub leading_tabs: usize,
    /// The number of empty cells after `text`.
    pub trailing_tabs: usize,
}

impl<'a> Line<'a> {
    pub fn new(number: usize, bytes: &'a [u8]) -> Line<'a> {
        let text = match String::from_utf8_lossy(bytes) {
            Cow::Borrowed(text) => Cow::Borrowed(text.trim_matches(is_space)),
            Cow::Owned(text) => Cow::Owned(text.trim_matches(is_space).to_owned()),
        };
        let leading_tabs = bytes.iter().take(MAX_EMPTY_CELLS).take_while(|byte| **byte == b'\t').count();
        let trailing_tabs =
            bytes.iter().rev().take(MAX_EMPTY_CELLS).take_while(|byte| **byte == b'\t').count();
        Line { number, text, leading_tabs, trailing_tabs }
    }

    pub fn has_content(&self) -> bool {
        !self.text.is_empty() && !self.text.starts_with(['#', ';']) && !self.text.starts_with("//")
    }
}

/// Returns each line with its number.
pub fn numbered(text: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    (1..).zip(text.split(|byte| *byte == b'\n'))
}

/// Returns the lines that are neither blank nor comments.
pub fn with_content(text: &[u8]) -> impl Iterator<Item = Line<'_>> {
    numbered(text).map(|(number, bytes)| Line::new(number, bytes)).filter(Line::has_content)
}
