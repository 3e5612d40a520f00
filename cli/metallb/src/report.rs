//! The results of a conversion: objects, notes and errors.

use std::fmt;

use serde::Serialize;
use serde_json::Value;

#[derive(Debug, PartialEq, Serialize)]
pub struct Import {
    /// The pools and then the peers, each sorted by name.
    pub objects: Vec<Value>,
    pub notes: Vec<Note>,
}

impl Import {
    /// Returns one YAML document for each object.
    ///
    /// # Errors
    /// The YAML library cannot write a value.
    pub fn to_yaml(&self) -> Result<String, Error> {
        let document = |object| serde_saphyr::to_string(object).map(|text| format!("---\n{text}"));
        let text: Result<String, _> = self.objects.iter().map(document).collect();
        text.map_err(|error| Error::new(&format!("cannot write YAML: {error}")))
    }
}

/// A difference between MetalLB and Sluice that needs the user's attention.
#[derive(Debug, PartialEq, Serialize)]
pub struct Note {
    pub object: String,
    pub field: String,
    pub difference: String,
    pub action: String,
    /// A Bash command that performs the action.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
}

impl Note {
    pub(crate) fn new(object: &str, field: &str, difference: &str, action: &str) -> Note {
        let [object, field, difference, action] = [object, field, difference, action].map(escaped);
        Note { object, field, difference, action, command: None }
    }
}

impl fmt::Display for Note {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: {}: {}: {}", self.object, self.field, self.difference, self.action)?;
        if let Some(command) = &self.command {
            write!(out, "\n  {command}")?;
        }
        Ok(())
    }
}

/// One line with the place, the problem and the fix.
#[derive(Debug)]
pub struct Error(String);

impl Error {
    pub(crate) fn new(message: &str) -> Error {
        Error(escaped(message))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.0)
    }
}

impl std::error::Error for Error {}

/// Escapes line breaks, control characters and invisible characters.
pub(crate) fn escaped(text: &str) -> String {
    let escape = |char| match char {
        '"' | '\'' | '\\' => char.to_string(),
        _ => char.escape_debug().to_string(),
    };
    text.chars().map(escape).collect()
}

pub type Result<T, E = Error> = std::result::Result<T, E>;
