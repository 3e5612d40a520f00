//! `kubectl sluice log-level`.

use std::str::FromStr;

use clap::Args;
use sluice_telemetry::LevelArgs;

use super::duration::positive_duration;

const LEVEL_HELP: &str = "Examples:
  kubectl sluice log-level operator
  kubectl sluice log-level node/edge-1 debug
  kubectl sluice log-level node/edge-1 info,sluice_client=trace --for 90s
  kubectl sluice log-level operator --reset

In a cluster, you need the RBAC permission for pods/exec in Sluice's namespace.
In directory mode, the command reaches only the local operator. For an agent, run `sluice-agent log-level` on its node.";

#[derive(Clone, Debug, Args)]
#[command(after_help = LEVEL_HELP, mut_arg("lasts", |time| time.value_parser(positive_duration)))]
pub struct LogLevel {
    /// `operator` for all operator replicas, or node/NAME for a node's agent
    pub target: Target,
    #[command(flatten)]
    pub level: LevelArgs,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    Operator,
    Node(String),
}

impl FromStr for Target {
    type Err = String;

    fn from_str(text: &str) -> Result<Target, String> {
        match text.split_once('/') {
            None if text == "operator" => Ok(Target::Operator),
            Some(("node", name)) if !name.is_empty() => Ok(Target::Node(name.to_owned())),
            _ => Err(format!("`{text}` is not a component: write operator, or node/NAME")),
        }
    }
}
