//! Reads YAML, and reports errors with the line of the field and in this project's words.

mod errors;
mod positions;

use std::path::Path;
use std::sync::{Arc, OnceLock};

use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_saphyr::{Options, Spanned};
use sluice_index::SourceError;

use errors::Values;
use positions::Positions;

/// The nodes that aliases may add to a file. The limit stops a small file from expanding to gigabytes.
const MAX_ALIASED_NODES: usize = 250_000;
const NO_BREAK_SPACES: [char; 3] = ['\u{a0}', '\u{2007}', '\u{202f}'];

/// The text of one file.
#[derive(Debug)]
pub struct YamlFile {
    name: String,
    positions: Positions,
    /// The number of the first line with a no-break space. Only an error needs it.
    no_break_line: OnceLock<Option<usize>>,
}

/// The position of a document, or of an item of a list in it.
#[derive(Clone, Debug)]
pub struct Origin {
    file: Arc<YamlFile>,
    first_line: u64,
    /// The path from the document to the item, with a trailing dot.
    prefix: String,
}

impl YamlFile {
    pub fn new(name: &Path, text: &str) -> Arc<YamlFile> {
        Arc::new(YamlFile {
            name: name.display().to_string(),
            positions: Positions::new(text.to_owned()),
            no_break_line: OnceLock::new(),
        })
    }

    /// Returns the documents of the stream, without the empty ones.
    ///
    /// # Errors
    /// The first syntax error. It quotes no value, because the manifests of other programs may have passwords.
    pub fn documents(self: &Arc<Self>) -> Result<Vec<(Origin, Value)>, SourceError> {
        let parsed = serde_saphyr::from_str_multiple_with_options(self.positions.text(), self.options());
        let documents: Vec<Spanned<Value>> = parsed.map_err(|error| self.problem(&error, Values::Hidden))?;
        let located = |document: Spanned<Value>| (self.origin(document.referenced.line()), document.value);
        Ok(documents.into_iter().filter(|document| !document.value.is_null()).map(located).collect())
    }

    /// Reads a file that has one document.
    ///
    /// # Errors
    /// The first syntax error, unknown field or value of the wrong type.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T, SourceError> {
        let parsed = serde_saphyr::from_str_with_options(self.positions.text(), self.options());
        parsed.map_err(|error| self.problem(&error, Values::Quoted))
    }

    /// Returns `file:line` for a field of the first document.
    pub fn place(self: &Arc<Self>, path: &str) -> String {
        self.origin(1).place(path)
    }

    fn origin(self: &Arc<Self>, first_line: u64) -> Origin {
        Origin { file: self.clone(), first_line, prefix: String::new() }
    }

    /// The file's size is limited already, so the parser's limits only need to stop the expansion of aliases.
    fn options(&self) -> Options {
        // A node takes at least two bytes of text: a character and a separator.
        let nodes = self.positions.text().len() / 2 + MAX_ALIASED_NODES;
        serde_saphyr::options! {
            budget: serde_saphyr::budget! {
                max_nodes: nodes,
                max_events: 4 * nodes,
                max_aliases: nodes,
                max_anchors: nodes,
                max_merge_keys: nodes,
                max_documents: nodes,
                enforce_alias_anchor_ratio: false,
            },
            // Some readers take 010 for octal and others for decimal.
            leading_zero_numbers_as_strings: true,
            // Templates often quote numbers and booleans.
            coerce_quoted_scalars: true,
            emit_comments: false,
            with_snippet: false,
        }
    }

    fn problem(&self, error: &serde_saphyr::Error, values: Values) -> SourceError {
        let place = match error.location() {
            Some(at) => format!("{}:{}:{}", self.name, at.line(), at.column()),
            None => self.name.clone(),
        };
        SourceError { place, message: self.with_hint(errors::describe(error, &self.positions, values)) }
    }

    /// Adds the first no-break space to a message. Text copied from a web page has them, and the error that they cause may be elsewhere.
    pub fn with_hint(&self, message: String) -> String {
        let has_space = |line: &str| line.split('#').next().unwrap_or_default().contains(NO_BREAK_SPACES);
        let find_line = || self.positions.text().lines().position(has_space).map(|index| index + 1);
        match self.no_break_line.get_or_init(find_line) {
            Some(line) if !message.contains("no-break space") => {
                format!("{message}; line {line} has a no-break space: write an ordinary space")
            }
            _ => message,
        }
    }
}

impl Origin {
    /// Returns the origin of the item at `path`, such as `items[2]`.
    #[must_use]
    pub fn item(&self, path: &str) -> Origin {
        Origin { prefix: format!("{}{path}.", self.prefix), ..self.clone() }
    }

    /// Returns `file:line` for the start of the document. Unlike [`Origin::place`], it does not parse the file again.
    pub fn document_place(&self) -> String {
        format!("{}:{}", self.file.name, self.first_line)
    }

    /// Returns `file:line` for a field such as `spec.rules[0].name`. A missing field has the line of its parent.
    pub fn place(&self, path: &str) -> String {
        let line = self.file.positions.line(self.first_line, &format!("{}{path}", self.prefix));
        format!("{}:{line}", self.file.name)
    }

    pub fn problem(&self, path: &str, message: String) -> SourceError {
        SourceError { place: self.place(path), message: self.file.with_hint(message) }
    }
}
