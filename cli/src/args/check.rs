//! The arguments of `check`.

use clap::Args;

use super::output::Output;

const CHECK_HELP: &str = "Examples:
  kubectl sluice check
  kubectl sluice check -n edge-system             (the namespace in which Sluice is or will be installed)
  kubectl sluice check -o json | jq '.checks[] | select(.result != \"Passed\")'

The command only reads. A result is Unknown if you may not read what it needs. The exit code is 1 if any result is Warning or Failed.";

#[derive(Clone, Debug, Args)]
#[command(after_help = CHECK_HELP)]
pub struct Check {
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Output,
}
