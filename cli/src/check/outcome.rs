//! The result of one check.

use serde::Serialize;
use sluice_policy::short_list;

/// The name of the check that shows the operator's list of problems.
pub const HEALTH: &str = "health";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Verdict {
    Passed,
    /// Sluice runs, but something can go wrong.
    Warning,
    Failed,
    /// The check could not read what it needs.
    Unknown,
}

#[derive(Debug, Serialize)]
pub struct Outcome {
    pub name: &'static str,
    pub result: Verdict,
    pub message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fix: Option<String>,
}

#[derive(Debug)]
pub struct Assessment {
    pub verdict: Verdict,
    pub message: String,
    pub fix: Option<String>,
}

/// The error is the reason why a fact is unreadable.
pub type CheckResult = Result<Assessment, String>;

impl Outcome {
    pub fn of(name: &'static str, result: CheckResult) -> Outcome {
        match result {
            Ok(Assessment { verdict, message, fix }) => Outcome { name, result: verdict, message, fix },
            Err(reason) => Outcome { name, result: Verdict::Unknown, message: reason, fix: None },
        }
    }

    /// A policy's warning may be intended, and every edit is pending for a moment. Neither may fail a script.
    pub fn fails_command(&self) -> bool {
        self.result == Verdict::Failed || (self.result == Verdict::Warning && self.name != HEALTH)
    }
}

pub fn passed(message: impl Into<String>) -> CheckResult {
    Ok(Assessment { verdict: Verdict::Passed, message: message.into(), fix: None })
}

pub fn problem(verdict: Verdict, message: impl Into<String>, fix: impl Into<String>) -> CheckResult {
    Ok(Assessment { verdict, message: message.into(), fix: Some(fix.into()) })
}

/// Joins the first few names, and counts the others.
pub fn abbreviated_list(names: &[String]) -> String {
    const MAX_NAMED: usize = 3;
    short_list(names, MAX_NAMED, ", ")
}
