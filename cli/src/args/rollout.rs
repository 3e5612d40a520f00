//! `kubectl sluice rollout`.

use std::time::Duration;

use clap::{Args, Subcommand};

use super::duration::duration;
use super::output::Output;

#[derive(Debug, Subcommand)]
pub enum Rollout {
    /// Show the progress of rollouts
    Status(RolloutStatus),
    /// Pause a rollout at its current wave
    #[command(after_help = "Example:\n  kubectl sluice rollout pause edge")]
    Pause(RolloutTarget),
    /// Resume a paused rollout
    #[command(after_help = "Example:\n  kubectl sluice rollout resume edge")]
    Resume(RolloutTarget),
    /// Apply the latest generation to all nodes at once, ignoring gates and any rollback
    #[command(after_help = "Example:\n  kubectl sluice rollout promote edge")]
    Promote(RolloutTarget),
    /// Roll back to the previous generation, even after the rollout has finished
    #[command(after_help = "Example:\n  kubectl sluice rollout undo edge")]
    Undo(RolloutTarget),
    /// List the last ten generations, or show the diff of one
    History(History),
}

const STATUS_HELP: &str = "Examples:
  kubectl sluice rollout status
  kubectl sluice rollout status edge --wait 30m

Exit code with --wait: 0 when the rollout has finished; 1 if it is rejected, rolled back, halted or paused, or on timeout.";

#[derive(Clone, Debug, Args)]
#[command(after_help = STATUS_HELP)]
pub struct RolloutStatus {
    /// Only this XdpFilter
    pub filter: Option<String>,
    /// Wait up to this long for the rollout to finish, such as 30m
    #[arg(long, value_name = "TIME", value_parser = duration, requires = "filter")]
    pub wait: Option<Duration>,
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Output,
}

#[derive(Clone, Debug, Args)]
pub struct RolloutTarget {
    /// Name of the XdpFilter
    pub filter: String,
}

const HISTORY_HELP: &str = "Examples:
  kubectl sluice rollout history edge
  kubectl sluice rollout history edge --revision 7   (show its diff)
  kubectl sluice rollout history edge -o yaml        (print every generation in full)";

#[derive(Clone, Debug, Args)]
#[command(after_help = HISTORY_HELP)]
pub struct History {
    /// Name of the XdpFilter
    pub filter: String,
    /// Show the diff between this generation and the previous one
    #[arg(long, value_name = "GENERATION")]
    pub revision: Option<i64>,
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Output,
}
