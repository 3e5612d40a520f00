//! Rollout commands. They are annotations, because the CLI must not edit a spec that users keep in version control. A command
//! names its version, so a leftover annotation does not affect another one.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

/// The annotation's key. Its value has the form `pause@3f2a9c01b7de` or `pause@3`.
pub const ANNOTATION: &str = "sluice.dev/rollout";
/// The CLI repeats a pause or an abort here, because a GitOps tool restores a committed [`ANNOTATION`].
pub const STOP_ANNOTATION: &str = "sluice.dev/rollout-stop";
/// The stored suffix of a command that was written before the generation that it names existed.
const EARLY: &str = " (early)";
const HASH_DIGITS: usize = 12;

/// If two commands name one version, the later variant wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RolloutCommand {
    /// Ends a pause.
    Resume,
    /// Updates all nodes at once and ignores the gates. This also applies to a version that was rolled back.
    Promote,
    /// Starts no further waves while the annotation is present.
    Pause,
    /// Restores the previous version, even if the rollout is complete.
    Abort,
}

/// A command and the version to which it applies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetedCommand {
    pub command: RolloutCommand,
    /// The policy's short hash, or its generation. A generation has a meaning in only one cluster.
    pub version: String,
}

impl TargetedCommand {
    pub(crate) fn generation(&self) -> Option<i64> {
        // A hash may consist of decimal digits only.
        if self.version.len() == HASH_DIGITS {
            return None;
        }
        self.version.parse().ok()
    }
}

/// Returns the commands to store for an object, one per line. `stored` is the previous result.
///
/// A command for a future generation was written for another cluster. It stays marked until the annotation changes.
pub(crate) fn record(
    annotations: &BTreeMap<String, String>,
    stored: &str,
    generation: i64,
) -> Option<String> {
    let mut lines = Vec::new();
    for key in [ANNOTATION, STOP_ANNOTATION] {
        let Some(text) = annotations.get(key) else { continue };
        let marked = format!("{text}{EARLY}");
        let is_early =
            text.parse().is_ok_and(|command: TargetedCommand| command.generation() > Some(generation));
        let was_early = stored.lines().any(|line| line == marked);
        lines.push(if is_early || was_early { marked } else { text.clone() });
    }
    if lines.is_empty() { None } else { Some(lines.join("\n")) }
}

/// Parses `COMMAND@VERSION`.
fn parse_command(text: &str) -> Option<TargetedCommand> {
    use RolloutCommand::{Abort, Pause, Promote, Resume};
    let (name, version) = text.split_once('@')?;
    let command = [Pause, Resume, Promote, Abort].into_iter().find(|command| command.to_string() == name)?;
    let is_hash = version.len() == HASH_DIGITS && hex::decode(version).is_ok();
    let parsed = TargetedCommand { command, version: version.to_ascii_lowercase() };
    if is_hash || parsed.generation().is_some() { Some(parsed) } else { None }
}

impl FromStr for TargetedCommand {
    type Err = String;

    fn from_str(text: &str) -> Result<TargetedCommand, String> {
        if let Some(early) = text.strip_suffix(EARLY) {
            return Err(format!(
                "annotation {ANNOTATION} is \"{early}\" and is ignored, because it is older than that generation: name the \
                 policy's hash instead"
            ));
        }
        parse_command(text).ok_or_else(|| {
            format!(
                "annotation {ANNOTATION} is \"{text}\": write pause, resume, promote or abort followed by the \
                 policy's hash or generation, such as pause@3f2a9c01b7de or pause@3"
            )
        })
    }
}

impl fmt::Display for TargetedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.command, self.version)
    }
}

impl fmt::Display for RolloutCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RolloutCommand::Pause => "pause",
            RolloutCommand::Resume => "resume",
            RolloutCommand::Promote => "promote",
            RolloutCommand::Abort => "abort",
        })
    }
}
