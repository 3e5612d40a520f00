//! A lint's warning.

use std::fmt;

use sluice_problem::Reason;

/// A probable mistake in a policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    /// `None` if the warning concerns the whole filter.
    pub rule: Option<String>,
    pub reason: Reason,
    /// The problem, the other rules that are involved, and the fix.
    pub message: String,
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Warning { rule, reason, message } = self;
        match rule {
            Some(rule) => write!(f, "{reason}: {rule} {message}"),
            None => write!(f, "{reason}: {message}"),
        }
    }
}
