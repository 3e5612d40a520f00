//! Describes what is wrong, in the same form in the agent, the operator and the CLI.
//!
//! Code decides by a problem's [`Reason`]. Only people read its message.

mod reason;

use std::fmt;

pub use reason::Reason;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    pub reason: Reason,
    /// Says what is wrong, and how to fix it.
    pub message: String,
}

impl Problem {
    pub fn new(reason: Reason, message: impl Into<String>) -> Problem {
        Problem { reason, message: message.into() }
    }

    /// Reads a peer's problem. If this release lacks the reason, its name goes into the message.
    pub fn received(reason: &str, message: &str) -> Problem {
        match Reason::named(reason) {
            Reason::Unknown => Problem::new(Reason::Unknown, message).within(reason),
            known => Problem::new(known, message),
        }
    }

    /// Names the field or the object that has the problem.
    #[must_use]
    pub fn within(self, place: &str) -> Problem {
        Problem { message: format!("{place}: {}", self.message), ..self }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.reason, self.message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_of_another_release_is_not_lost() {
        assert_eq!(Problem::received("LroOn", "turn it off"), Problem::new(Reason::LroOn, "turn it off"));
        assert_eq!(Problem::received("Later", "fix it").to_string(), "Unknown: Later: fix it");
    }
}
