//! `kubectl sluice detach`, `recover`, `join` and `revoke`.

use std::time::Duration;

use clap::Args;

use super::duration;

const DETACH_HELP: &str = "Example:
  kubectl sluice detach --all --timeout 2m

The command replaces the agents with pods that remove Sluice's programs, pins and state. `helm uninstall` runs it for you. \
If a node is unreachable, run `rm -r /sys/fs/bpf/sluice /var/lib/sluice-agent` on it after its Sluice pods have stopped. \
The exit code is 1 if a node was unreachable, unless you pass --ignore-unreached.";

#[derive(Clone, Debug, Args)]
#[command(after_help = DETACH_HELP)]
pub struct Detach {
    /// Confirm that all nodes stop filtering and load balancing
    #[arg(long, required = true)]
    pub all: bool,
    /// Give up if no node makes progress for this long, such as 60s or 2m
    #[arg(long, default_value = "60s", value_parser = duration::duration)]
    pub timeout: Duration,
    /// Exit with 0 even if a node is unreachable
    #[arg(long)]
    pub ignore_unreached: bool,
    /// Then delete the operator and its checkpoint, and record the result in every object's status, as `helm uninstall` does
    #[arg(long)]
    pub uninstall: bool,
    /// The chart's ConfigMap that exists only if the uninstall Job was applied as an ordinary object
    #[arg(long, env = "SLUICE_IGNORED_HOOKS", hide = true)]
    pub ignored_hooks: Option<String>,
}

const RECOVER_HELP: &str = "Examples:
  kubectl sluice recover
  kubectl sluice recover --lost op-2:9443,op-3:9443       (restore quorum from the last of three replicas)

After the operator loses its data, nodes keep the objects that it lacks, and `kubectl sluice status` lists them. \
This command prints what the nodes will lose, gives that up, and makes every node accept updates. \
If you can restore what is missing, do that instead.";

#[derive(Clone, Debug, Args)]
#[command(after_help = RECOVER_HELP)]
pub struct Recover {
    /// Highest incarnation of the lost store [default: the highest that the nodes report]
    #[arg(long)]
    pub seen_incarnation: Option<std::num::NonZeroU64>,
    /// All other replicas, as listed in the operator's --replicas. They must be permanently lost, with their disks: one that
    /// returns causes a split brain
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', conflicts_with = "seen_incarnation")]
    pub lost: Vec<String>,
    /// Do not ask for confirmation on a terminal
    #[arg(short, long)]
    pub yes: bool,
}

#[derive(Clone, Debug, Args)]
#[command(after_help = "Example:\n  kubectl sluice join edge-1 > edge-1.token")]
pub struct Join {
    /// Node name, as passed to the agent's --node
    pub node: String,
    /// Lifetime of the token, from 1m to 24h; a bare number counts minutes
    #[arg(long = "valid-for", value_name = "TIME", default_value = "15m", value_parser = duration::token_lifetime)]
    pub valid_seconds: u32,
}

#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  kubectl sluice revoke edge-1\n  kubectl sluice revoke deleted-7 --force"
)]
pub struct Revoke {
    /// Node name, as shown by `kubectl sluice nodes`
    pub node: String,
    /// Revoke even if the operator does not know the node, for example because it was deleted
    #[arg(long)]
    pub force: bool,
}
