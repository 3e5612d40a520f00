//! Rollout commands. They are stored in an annotation, because the CLI must not edit a spec that users keep in version control. A
//! command names its generation, so a leftover annotation does not affect the next one.

use std::fmt;
use std::str::FromStr;

/// The annotation's key. Its value has the form `pause@3`.
pub const ANNOTATION: &str = "sluice.dev/rollout";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RolloutCommand {
    /// Starts no further waves while the annotation is present.
    Pause,
    /// Ends a pause.
    Resume,
    /// Updates all nodes at once and ignores the gates. This also applies to a version that was rolled back.
    Promote,
    /// Restores the previous version, even if the rollout is complete.
    Abort,
}

/// A command and the generation to which it applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TargetedCommand {
    pub command: RolloutCommand,
    pub generation: i64,
}

impl FromStr for TargetedCommand {
    type Err = String;

    fn from_str(text: &str) -> Result<TargetedCommand, String> {
        let parsed = text.split_once('@').and_then(|(command, generation)| {
            let command = [
                RolloutCommand::Pause,
                RolloutCommand::Resume,
                RolloutCommand::Promote,
                RolloutCommand::Abort,
            ]
            .into_iter()
            .find(|known| known.to_string() == command)?;
            Some(TargetedCommand { command, generation: generation.parse().ok()? })
        });
        parsed.ok_or_else(|| {
            format!(
                "annotation {ANNOTATION} is \"{text}\": write pause, resume, promote or abort followed by the \
                 generation, such as pause@3"
            )
        })
    }
}

impl fmt::Display for TargetedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.command, self.generation)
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
