//! What somebody wants of a rollout. It stands in an annotation, because the CLI must not edit a spec that others keep in
//! version control, and names the generation that it is about: what is left behind says nothing about the next.

use std::fmt;
use std::str::FromStr;

/// `pause@3`
pub const ANNOTATION: &str = "sluice.dev/rollout";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RolloutCommand {
    /// Draws no more nodes in, as long as it stands.
    Pause,
    /// Ends a pause.
    Resume,
    /// All nodes at once, whatever gates say, also of a version that was rolled back.
    Promote,
    /// Back to the version before, also when all nodes have this one.
    Abort,
}

/// An order and the generation that it is about.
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
