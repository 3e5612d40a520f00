//! `kubectl sluice status`, `replicas` and `get`.

use clap::{Args, Subcommand};

use super::output::Output;
use super::why::PolicyName;

const STATUS_HELP: &str = "Examples:
  kubectl sluice status
  kubectl sluice status --watch                   (until Ctrl-C)
  kubectl sluice status -o wide                   (all problems and rows, with total drops, generation and hash)
  kubectl sluice status -o json | jq -r '.policies[] | select(.ready != \"True\") | .message'

READY is True when the selected nodes have read the current generation back from their kernels.";

#[derive(Clone, Debug, Args)]
#[command(after_help = STATUS_HELP)]
pub struct Status {
    /// Keep running, and print the status again after each change
    #[arg(short, long, short_alias = 'f', visible_alias = "follow")]
    pub watch: bool,
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Output,
}

const REPLICAS_HELP: &str = "Examples:
  kubectl sluice replicas
  kubectl sluice replicas -o json | jq '.replicas[] | select(.silent).address'

STATE is decides (the leader), follows (a follower), catches up (a learner without a vote) or silent (unreachable). \
BEHIND is the number of raft log entries that the replica has not acknowledged.";

#[derive(Clone, Debug, Args)]
#[command(after_help = REPLICAS_HELP)]
pub struct Replicas {
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Output,
}

#[derive(Debug, Subcommand)]
pub enum Get {
    /// Print the packet and byte counters of every rule on every node
    Counters(Counters),
    /// Print each port's usual and highest rates, and a capacity to start from
    Rates(Rates),
}

const RATES_HELP: &str = "Examples:
  kubectl sluice get rates
  kubectl sluice get rates -o wide        (each node and address)

The nodes measure the rates while an XdpProtection selects them. The highest rate leaves out overloads and doubtful surges. An agent \
forgets it when it restarts.";

#[derive(Clone, Debug, Args)]
#[command(after_help = RATES_HELP)]
pub struct Rates {
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Output,
}

const COUNTERS_HELP: &str = "Examples:
  kubectl sluice get counters
  kubectl sluice get counters web/shop
  kubectl sluice get counters edge -o json | jq '.nodes[].counters[] | select(.verdict == \"drop\")'

A rule's counter survives edits and restarts while the policy and the rule name exist.

Other counters:
  _default                   the default action
  _malformed                 malformed packets
  _established               allowEstablished
  _cluster                   allowCluster
  VIP:PORT/PROTOCOL>BACKEND  a load balancer's backend

Verdicts besides pass, drop and next:
  audited   Audit mode kept the rule from acting
  continue  evaluation continued with the next rule
  oversize  the packet was too large for the tunnel; the backend's counter also counts it as a drop";

#[derive(Clone, Debug, Args)]
#[command(after_help = COUNTERS_HELP)]
pub struct Counters {
    /// Only this policy: NAME, NAMESPACE/NAME, KIND/NAME or KIND/NAMESPACE/NAME
    pub policy: Option<PolicyName>,
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Output,
}
