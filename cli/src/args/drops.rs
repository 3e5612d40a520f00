//! `kubectl sluice drops`.

use std::num::NonZeroU64;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};

use super::PolicyName;
use super::duration::duration;

const HELP: &str = "Examples:
  kubectl sluice drops                            (watch for 5 seconds)
  kubectl sluice drops -f --policy edge --rule flood
  kubectl sluice drops -f -c 100 --node edge-1 --write drops.pcapng
  kubectl sluice drops -f -o json | jq -r '.policy + \" \" + .rule'
  kubectl sluice drops --summary --for 10m --mode audit   (what an allow-list in Audit mode still lacks)

A sample holds a packet's first 128 bytes. For each rule, default action and backend, a node takes about 20 samples per second \
from one source, and 100 in all. The command reports lost samples. It sees only the packets that arrive while it runs.";

#[derive(Clone, Debug, Args)]
#[command(after_help = HELP)]
pub struct Drops {
    /// Stream until interrupted, and reconnect if the operator restarts
    #[arg(short, long, visible_alias = "watch", conflicts_with = "time")]
    pub follow: bool,
    /// How long to watch without --follow, such as 5s or 1m
    #[arg(long = "for", value_name = "TIME", default_value = "5s", value_parser = duration)]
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
    /// Only packets that are dropped (enforce), or only those that a rule in Audit mode would drop (audit) [default: both]
    #[arg(long, value_enum, ignore_case = true)]
    pub mode: Option<DropMode>,
    /// Print one table at the end instead of each packet: the packets by rule, port and remote network
    #[arg(long)]
    pub summary: bool,
    /// Only these nodes; repeat the flag or separate names with commas
    #[arg(long = "node", alias = "nodes", value_name = "NODE", value_delimiter = ',')]
    pub nodes: Vec<String>,
    /// Also write the packets to a pcapng file, each with the rule that dropped it; - writes pcapng instead of lines
    #[arg(short, long, value_name = "FILE")]
    pub write: Option<PathBuf>,
    #[arg(short, long, value_enum, default_value_t)]
    pub output: DropsOutput,
}

impl Drops {
    pub fn selects_policy(&self, kind: &str, namespace: &str, name: &str) -> bool {
        self.policy.as_ref().is_none_or(|wanted| wanted.is(kind, namespace, name))
    }

    pub fn selects_mode(&self, is_audited: bool) -> bool {
        self.mode.is_none_or(|mode| (mode == DropMode::Audit) == is_audited)
    }

    /// Whether `--mode` includes the packets that are really dropped.
    pub fn selects_enforced_drops(&self) -> bool {
        self.mode != Some(DropMode::Audit)
    }

    pub fn selects_node(&self, node: &str) -> bool {
        self.nodes.is_empty() || self.nodes.iter().any(|wanted| wanted == node)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum DropMode {
    Enforce,
    Audit,
}

/// The JSON format prints one object per line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum DropsOutput {
    #[default]
    #[value(alias = "table")]
    Text,
    Json,
}
