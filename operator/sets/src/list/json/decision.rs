//! Recognises decisions, the objects in which the intrusion prevention system CrowdSec lists its bans.
//!
//! Their `value` is an address only in the scopes `Ip` and `Range`, and otherwise a country or a user name.

use jiff::SignedDuration;

pub const VALUE_KEY: &str = "value";
const SCOPE_KEY: &str = "scope";
/// The time that remains of the ban, as Go writes it: `3h59m55.5s`.
const DURATION_KEY: &str = "duration";
/// Other lists may also have a `scope`, but hardly beside one of these keys.
const TYPICAL_KEYS: [&str; 2] = ["type", "scenario"];
const ADDRESS_SCOPES: [&str; 2] = ["ip", "range"];

/// The fields of one JSON object that may be a decision.
#[derive(Default)]
pub struct Decision {
    value: Option<String>,
    scope: Option<String>,
    duration: Option<SignedDuration>,
    has_typical_key: bool,
}

/// The meaning of an object's `value`.
pub enum Subject {
    /// The text of an entry.
    Entry(String),
    /// The text of an entry, and the time that remains of its ban.
    TimedEntry(String, SignedDuration),
    /// The value is not an address, because the decision has this scope.
    OtherScope(String),
}

impl Decision {
    /// Whether [`Decision::take_field`] needs the text of this normalized key, even if the user has not chosen the key.
    pub fn needs_text(name: &str) -> bool {
        [SCOPE_KEY, DURATION_KEY].contains(&name)
    }

    /// `name` is the normalized key, and `text` its value if the visitor has kept that.
    pub fn take_field(&mut self, name: &str, is_chosen: bool, text: Option<String>) {
        self.has_typical_key |= TYPICAL_KEYS.contains(&name);
        match name {
            VALUE_KEY if is_chosen => self.value = text,
            SCOPE_KEY => self.scope = text,
            DURATION_KEY => self.duration = text.and_then(|text| text.parse().ok()),
            _ => {}
        }
    }

    /// Returns `None` if the object has no chosen `value`.
    pub fn finish(self) -> Option<Subject> {
        let value = self.value?;
        let Some(scope) = self.scope.filter(|_| self.has_typical_key) else {
            return Some(Subject::Entry(value));
        };
        if !ADDRESS_SCOPES.contains(&scope.to_lowercase().as_str()) {
            return Some(Subject::OtherScope(scope));
        }
        match self.duration {
            Some(duration) => Some(Subject::TimedEntry(value, duration)),
            None => Some(Subject::Entry(value)),
        }
    }
}
