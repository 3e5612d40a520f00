//! Recognises decisions, the objects in which the intrusion prevention system CrowdSec lists its bans.
//!
//! Their `value` is an address only in the scopes `Ip` and `Range`, and otherwise a country or a user name.

pub const VALUE_KEY: &str = "value";
pub const SCOPE_KEY: &str = "scope";
/// Other lists may also have a `scope`, but hardly beside one of these keys.
const TYPICAL_KEYS: [&str; 2] = ["type", "scenario"];
const ADDRESS_SCOPES: [&str; 2] = ["ip", "range"];

/// The fields of one JSON object that may be a decision.
#[derive(Default)]
pub struct Decision {
    value: Option<String>,
    scope: Option<String>,
    has_typical_key: bool,
}

/// The meaning of an object's `value`.
pub enum Subject {
    /// The text of an entry.
    Entry(String),
    /// The value is not an address, because the decision has this scope.
    OtherScope(String),
}

impl Decision {
    /// `name` is the normalized key, and `text` its value if the visitor has kept that.
    pub fn take_field(&mut self, name: &str, is_chosen: bool, text: Option<String>) {
        self.has_typical_key |= TYPICAL_KEYS.contains(&name);
        match name {
            VALUE_KEY if is_chosen => self.value = text,
            SCOPE_KEY => self.scope = text,
            _ => {}
        }
    }

    /// Returns `None` if the object has no chosen `value`.
    pub fn finish(self) -> Option<Subject> {
        let value = self.value?;
        match self.scope {
            Some(scope)
                if self.has_typical_key && !ADDRESS_SCOPES.contains(&scope.to_lowercase().as_str()) =>
            {
                Some(Subject::OtherScope(scope))
            }
            _ => Some(Subject::Entry(value)),
        }
    }
}
