//! `kubectl sluice drops`.

use std::num::NonZeroU64;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use sluice_agent::args::wait;

use super::PolicyName;

const HELP: &str = "Examples:
  kubectl sluice drops                            (watch for 5 seconds)
  kubectl sluice drops -f --policy edge --rule flood
  kubectl sluice drops -f -c 100 --node edge-1 --write drops.pcapng
  kubectl sluice drops -f -o json | jq -r '.policy + \" \" + .rule'

A sample holds a packet's first 128 bytes. Each node takes at most 20 samples per second for each rule, default action \
and backend. The command reports lost samples. Nodes sample only while this command runs.";

#[derive(Clone, Debug, Args)]
#[command(after_help = HELP)]
pub struct Drops {
    /// Stream until interrupted, and reconnect if the operator restarts
    #[arg(short, long, conflicts_with = "time")]
    pub follow: bool,
    /// How long to watch without --follow, such as 5s or 1m
    #[arg(long = "for", value_name = "TIME", default_value = "5s", value_parser = wait)]
    pub time: Duration,
    /// Exit after this many packets
    #[arg(short, long, value_name = "PACKETS")]
    pub count: Option<NonZeroU64>,
    /// Only this policy: NAME, NAMESPACE/NAME, KIND/NAME or KIND/NAMESPACE/NAME
    #[arg(long)]
    pub policy: Option<PolicyName>,
    /// Only this rule, or _default, _malformed or VIP:PORT/PROTOCOL>BACKEND
    #[arg(long)]
    pub rule: Option<String>,
    /// Only this node
    #[arg(long)]
    pub node: Option<String>,
    /// Also write the packets to a pcapng file, each annotated with the rule that dropped it
    #[arg(long, value_name = "FILE")]
    pub write: Option<PathBuf>,
    #[arg(short, long, value_enum, default_value_t)]
    pub output: DropsOutput,
}

/// The JSON format prints one object per line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum DropsOutput {
    #[default]
    Text,
    Json,
}
