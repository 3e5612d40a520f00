//! A syntax error with its position.

/// The message states the problem and then the fix.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("column {column}: {message}")]
pub struct PatternError {
    /// In characters, from 1.
    pub column: usize,
    pub message: String,
}

impl PatternError {
    /// Returns an error at the byte `offset` of `text`.
    pub fn at(text: &str, offset: usize, message: impl Into<String>) -> PatternError {
        let column = 1 + text.char_indices().take_while(|(start, _)| *start < offset).count();
        PatternError { column, message: message.into() }
    }
}
