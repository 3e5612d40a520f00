//! The result of one check.

use serde::Serialize;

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

/// A verdict with its message and its fix, or the reason why a fact is unreadable.
pub type Judged = Result<(Verdict, String, Option<String>), String>;

impl Outcome {
    pub fn of(name: &'static str, judged: Judged) -> Outcome {
        let (result, message, fix) = judged.unwrap_or_else(|reason| (Verdict::Unknown, reason, None));
        Outcome { name, result, message, fix }
    }

    /// A policy's warning may be intended, and every edit is pending for a moment. Neither may fail a script.
    pub fn fails_command(&self) -> bool {
        self.result == Verdict::Failed || self.result == Verdict::Warning && self.name != HEALTH
    }
}

pub fn passed(message: impl Into<String>) -> Judged {
    Ok((Verdict::Passed, message.into(), None))
}

pub fn problem(verdict: Verdict, message: impl Into<String>, fix: impl Into<String>) -> Judged {
    Ok((verdict, message.into(), Some(fix.into())))
}

/// Joins the first few names, and counts the others.
pub fn some_of(names: &[String]) -> String {
    const NAMED: usize = 3;
    let named = names[..names.len().min(NAMED)].join(", ");
    if names.len() > NAMED { format!("{named} and {} more", names.len() - NAMED) } else { named }
}
