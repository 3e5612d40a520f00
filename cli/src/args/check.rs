//! The arguments of `check`.

use clap::Args;

use super::output::Output;

const CHECK_HELP: &str = "Examples:
  kubectl sluice check
  kubectl sluice check -n edge-system             (the namespace in which Sluice is or will be installed)
  kubectl sluice check -o json | jq '.checks[] | select(.result != \"Passed\")'
  kubectl sluice check --traffic                  (send test packets between the nodes)
  kubectl sluice check --traffic --node edge-1 -o json > report.json

Without --traffic, the command only reads. A result is Unknown if you may not read what it needs. The exit code is 1 if any result is \
Warning or Failed, except for a Warning of the check health.

With --traffic, each node sends fewer than 1,000 packets to other nodes and VIPs. You need the permission to patch XdpFilters, and an \
XdpProtection in mode Auto must select the nodes. The exit code is 1 if any result is Failed or Unknown.";

#[derive(Clone, Debug, Args)]
#[command(after_help = CHECK_HELP)]
pub struct Check {
    /// Prove with test packets that the nodes drop, transmit, challenge and balance
    #[arg(long)]
    pub traffic: bool,
    /// Check these nodes [default: up to 16, with every kernel, driver, mode and subnet]
    #[arg(long = "node", value_name = "NODE", value_delimiter = ',', requires = "traffic")]
    pub nodes: Vec<String>,
    /// A free port that the nodes can reach on each other over TCP and UDP
    #[arg(long, default_value_t = 9466, value_parser = clap::value_parser!(u16).range(1024..), requires = "traffic")]
    pub port: u16,
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Output,
}
