//! The command line.

mod block;
mod capture;
mod drops;
mod duration;
mod import;
mod live;
mod log_level;
mod mitigations;
mod nodes;
mod offline;
mod pattern;
mod rollout;
mod why;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, CommandFactory, Parser, Subcommand, ValueEnum};
use sluice_agent::args::label;
use sluice_telemetry::TelemetryArgs;

pub use block::{Block, BlockChange, BlockPlace, Blocked, Unblock};
pub use capture::*;
pub use drops::{Drops, DropsOutput};
pub use import::{Import, ImportMetallb, ImportOutput};
pub use live::{Top, Ui};
pub use log_level::{LogLevel, Target};
pub use mitigations::{Export, MitigationCommand, Mitigations};
pub use nodes::Nodes;
pub use offline::{
    Compile, Explain, Hook, LineOutput, Lint, NodeArgs, PolicyFiles, Simulate, Test, TestOutput,
};
pub use pattern::{Pattern, PatternOutput};
pub use rollout::{History, Rollout, RolloutStatus};
pub use why::{PolicyName, Why};

const HELP: &str = "Examples:
  kubectl sluice status --watch
  kubectl sluice block 192.0.2.7 --for 1h
  kubectl sluice why 192.0.2.7
  kubectl sluice why edge-1 edge
  kubectl sluice get counters edge -o json
  kubectl sluice drops --policy edge
  kubectl sluice mitigations
  kubectl sluice lint -f policies/
  kubectl sluice explain -f edge.yaml 'ip src=192.0.2.1 / tcp dport=443'
  kubectl sluice simulate -f edge.yaml --pcap attack.pcapng
  kubectl sluice standalone --policies policies/
  kubectl sluice status --data /var/lib/sluice-operator        (directory mode, without Kubernetes)

Exit codes: 0 success, 1 failure (including lint warnings and failed tests), 2 usage error. \
Run `kubectl sluice COMMAND --help` for examples of each command.";

/// Inspect, test and operate Sluice's XDP policies.
#[derive(Debug, Parser)]
#[command(name = "kubectl-sluice", bin_name = "kubectl sluice", version, after_help = HELP)]
pub struct Cli {
    #[command(flatten)]
    pub connection: Connection,
    #[command(subcommand)]
    pub command: Command,
}

/// Selects the operator. By default, the CLI uses a local operator in directory mode if there is one. Otherwise it
/// port-forwards to the operator in the kubeconfig's cluster.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Connection")]
pub struct Connection {
    /// Directory mode: data directory of a local operator
    #[arg(long, env = "SLUICE_DATA", global = true, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Directory mode: operator address; a remote operator also needs --pki [default: 127.0.0.1:9443]
    #[arg(long, env = "SLUICE_OPERATOR", global = true, value_name = "HOST:PORT", value_parser = host_port)]
    pub operator: Option<String>,
    /// Directory mode: directory with ca.crt, admin.crt and admin.key, copied from the operator's DATA/pki
    #[arg(long, env = "SLUICE_PKI", global = true, value_name = "DIR")]
    pub pki: Option<PathBuf>,
    /// Path to the kubeconfig file [default: KUBECONFIG or ~/.kube/config]
    #[arg(long, global = true, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// Name of the kubeconfig context to use [default: the current context]
    #[arg(long, global = true)]
    pub context: Option<String>,
    /// Namespace that Sluice is installed in
    #[arg(short, long, visible_alias = "sluice-namespace", env = "SLUICE_NAMESPACE", global = true,
          default_value = DEFAULT_NAMESPACE)]
    pub namespace: String,
}

pub const DEFAULT_NAMESPACE: &str = "sluice-system";

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List policies with their mode, rules, programmed nodes, drops and readiness
    Status(Status),
    /// Explain why an address is blocked, or why a policy is or is not enforced on a node
    Why(Why),
    /// Drop all packets from some addresses, for a time or for good
    Block(Block),
    /// Remove addresses that `block` has added
    Unblock(Unblock),
    /// List the addresses that `block` has added, with the time left
    #[command(alias = "blocks")]
    Blocked(Blocked),
    /// List nodes with their agent, kernel, NICs and XDP modes, or diagnose the NICs of one node
    Nodes(Nodes),
    /// List operator replicas with their raft role and replication lag
    Replicas(Replicas),
    /// Print raw data, such as counters
    Get {
        #[command(subcommand)]
        what: Get,
    },
    /// Show, pause, resume, promote or undo a rollout
    Rollout {
        #[command(subcommand)]
        what: Rollout,
    },
    /// List, describe, approve, reject or export DDoS mitigations
    #[command(visible_alias = "mitigation")]
    Mitigations(Mitigations),
    /// Stream dropped packets with the rule that dropped them
    Drops(Drops),
    /// Capture packets on any nodes before the verdict, with the rule and backend of each
    Capture(Capture),
    /// Show traffic, drops, attacks, rollouts, backends and nodes live in the terminal
    Top(Top),
    /// Serve a read-only live page on localhost
    Ui(Ui),
    /// Compile policies offline and show their tables, sizes and hash
    Compile(Compile),
    /// Check policies for likely mistakes, such as unreachable rules and incomplete allow-lists
    Lint(Lint),
    /// Trace a packet through the rules and show its verdict
    Explain(Explain),
    /// Run policy tests that compare packet verdicts with expected results
    Test(Test),
    /// Replay a packet capture through policies without applying them
    Simulate(Simulate),
    /// Find rules that drop the flood in a capture and spare ordinary traffic
    Pattern(Pattern),
    /// Convert another load balancer's configuration to Sluice's objects
    Import {
        #[command(subcommand)]
        what: Import,
    },
    /// Run the operator and an agent in one process on this machine, without Kubernetes
    Standalone(Standalone),
    /// Remove Sluice's programs from every node of the cluster
    Detach(Detach),
    /// Confirm a blocked mass deletion (reason MassDeletion), or finish staged deletions at once
    #[command(after_help = "Example:\n  kubectl sluice status\n  kubectl sluice confirm-deletion")]
    ConfirmDeletion,
    /// Recover an operator that lost its data or its quorum
    Recover(Recover),
    /// Create a single-use join token for an agent in directory mode
    Join(Join),
    /// Revoke a node's certificates, for example after its key was stolen
    Revoke(Revoke),
    /// Show or temporarily change the log level of the operator or an agent
    LogLevel(LogLevel),
    /// Print the versions of the CLI and the operator
    #[command(after_help = "Example:\n  kubectl sluice version")]
    Version,
}

#[derive(Debug, Subcommand)]
pub enum Get {
    /// Print the packet and byte counters of every rule on every node
    Counters(Counters),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Output {
    #[default]
    #[value(alias = "text")]
    Table,
    Wide,
    Json,
    Yaml,
}

const STATUS_HELP: &str = "Examples:
  kubectl sluice status
  kubectl sluice status --watch                   (until Ctrl-C)
  kubectl sluice status -o wide                   (adds total drops, generation and hash)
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
    /// Then delete the operator's StatefulSet and record the result in every object's status, as `helm uninstall` does
    #[arg(long, env = "SLUICE_UNINSTALL")]
    pub uninstall: bool,
}

const RECOVER_HELP: &str = "Examples:
  kubectl sluice recover
  kubectl sluice recover --lost op-2:9443,op-3:9443       (restore quorum from the last of three replicas)

After the operator loses its data, nodes keep their last plan and reject updates. `kubectl sluice status` lists them. \
This command makes them accept updates again. If you can restore the lost volume, do that instead.";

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

const STANDALONE_HELP: &str = "Examples:
  kubectl sluice standalone --policies policies/ --label role=edge
  kubectl sluice status                           (in another terminal; needs no flags)
  kubectl sluice standalone --detach              (removes all programs)

The command mounts the BPF file system if necessary. Policies stay enforced after it exits, until you run --detach.";

#[derive(Clone, Debug, Args)]
#[command(after_help = STANDALONE_HELP)]
pub struct Standalone {
    /// Directory of policy files to watch; its fleet.yaml is the fleet configuration
    #[arg(long, value_name = "DIR", required_unless_present = "detach")]
    pub policies: Option<PathBuf>,
    /// Detach all programs from this machine's interfaces, delete the stored plan, and exit
    #[arg(long, conflicts_with = "policies")]
    pub detach: bool,
    /// Node label for node selectors, as KEY=VALUE; may be repeated
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = label)]
    pub labels: Vec<(String, String)>,
    /// Directory for plans, counters and certificates
    #[arg(long, value_name = "DIR", default_value = "/var/lib/sluice")]
    pub state: PathBuf,
    /// Directory on the BPF file system for pinned programs and maps
    #[arg(long, value_name = "DIR", default_value = "/sys/fs/bpf/sluice")]
    pub bpffs: PathBuf,
    /// Listen address for the CLI
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:9443")]
    pub listen: SocketAddr,
    /// Listen address for /metrics, /healthz and /readyz
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:9090")]
    pub metrics: SocketAddr,
    /// Name of this node [default: the host name]
    #[arg(long)]
    pub node: Option<String>,
    #[command(flatten)]
    pub telemetry: TelemetryArgs,
}

impl Cli {
    /// # Errors
    /// The mistakes that clap cannot see, such as two uses of standard input.
    pub fn check(self) -> Result<Cli, clap::Error> {
        let files = match &self.command {
            Command::Compile(args) => args.policies.files.iter().collect(),
            Command::Lint(args) => args.policies.files.iter().collect(),
            Command::Explain(args) => args.policies.files.iter().chain(&args.pcap).collect(),
            Command::Simulate(args) => args.policies.files.iter().chain([&args.pcap]).collect(),
            Command::Pattern(args) => args.baseline.iter().chain([&args.attack]).collect(),
            Command::Import { what: Import::Metallb(args) } => args.files.iter().collect(),
            Command::Test(args) => args.policies.files.iter().chain(&args.tests).collect::<Vec<_>>(),
            Command::Why(args) if args.policy.is_none() && args.address().is_none() => {
                let message = "write one IP address, or a node and a <POLICY>, as in `why 192.0.2.7` or `why edge-1 edge`\n";
                return Err(Cli::command().error(clap::error::ErrorKind::MissingRequiredArgument, message));
            }
            _ => return Ok(self),
        };
        if files.into_iter().filter(|file| file.as_os_str() == "-").count() > 1 {
            let message = "standard input (`-`) can be read only once: write the other one to a file\n";
            return Err(Cli::command().error(clap::error::ErrorKind::ArgumentConflict, message));
        }
        Ok(self)
    }

    /// Returns the note for a `-n` that has no meaning because there is no cluster.
    ///
    /// # Errors
    /// The flag has probably taken a word of a tcpdump expression, as in `capture -n icmp`.
    pub fn ignored_namespace(&self) -> Result<String, clap::Error> {
        let word = sluice_crds::printable(&self.connection.namespace);
        let note =
            format!("-n takes \"{word}\" as Sluice's namespace, which has no effect without a cluster");
        if let Command::Capture(capture) = &self.command
            && sluice_admit::pcap::compile(&format!("{word} {}", capture.expression.join(" "))).is_ok()
        {
            let message = format!("{note}: remove -n, because capture never resolves names\n");
            return Err(Cli::command().error(clap::error::ErrorKind::ArgumentConflict, message));
        }
        Ok(note)
    }
}

fn host_port(text: &str) -> Result<String, String> {
    match text.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(text.to_owned()),
        _ => Err(format!("`{text}` is not an address: write HOST:PORT, as in 192.0.2.1:9443")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Cli, clap::Error> {
        Cli::try_parse_from(["kubectl-sluice"].into_iter().chain(line.split(' '))).and_then(Cli::check)
    }

    #[test]
    fn the_definition_is_sound_and_every_command_has_an_example() {
        fn walk(command: &clap::Command) {
            for sub in command.get_subcommands().filter(|sub| sub.get_name() != "help") {
                let help = sub.clone().render_long_help().to_string();
                assert!(
                    sub.has_subcommands() || help.contains("kubectl sluice "),
                    "{}: {help}",
                    sub.get_name()
                );
                walk(sub);
            }
        }
        Cli::command().debug_assert();
        walk(&Cli::command());
    }

    #[test]
    fn connection_flags_stand_before_or_behind_the_command() {
        for line in ["--context c -n web status -o wide", "status -o wide --context c --sluice-namespace web"]
        {
            let cli = parse(line).expect("a good line");
            assert_eq!(
                (cli.connection.context.as_deref(), cli.connection.namespace.as_str()),
                (Some("c"), "web")
            );
        }
    }

    #[test]
    fn sibling_commands_accept_the_same_words() {
        let listing =
            ["status", "nodes", "drops", "capture", "top", "lint -f a", "explain -f a ip", "test -f a b"];
        let offline = ["simulate -f a --pcap b", "pattern --attack a"];
        for (commands, flags) in [
            (&[&listing[..], &offline].concat()[..], &["-o table", "-o text", "-o json"][..]),
            (&["status", "top", "drops"], &["--watch", "--follow", "-f"]),
            (&["drops", "capture"], &["--node a,b", "--node a --node b", "--nodes a"]),
            (&["drops", "capture", "simulate -f a --pcap b", "mitigations export a"], &["-w -", "--write a"]),
            (
                &[
                    "drops --for",
                    "log-level operator debug --for",
                    "join a --valid-for",
                    "detach --all --timeout",
                ],
                &["1d"],
            ),
        ] {
            for line in
                commands.iter().flat_map(|command| flags.iter().map(move |flag| format!("{command} {flag}")))
            {
                assert!(parse(&line).is_ok(), "{line}");
            }
        }
    }

    #[test]
    fn dash_n_never_swallows_a_capture_expression() {
        let result = |line| parse(line).expect(line).ignored_namespace().map_err(|error| error.to_string());
        assert!(result("capture -n icmp").expect_err("refused").contains("remove -n"));
        assert!(result("capture -n not icmp").is_err());
        assert!(result("capture -nn icmp").is_ok());
        assert!(result("capture -n edge-system").is_ok() && result("capture -n edge-system icmp").is_ok());
        assert!(result("get counters -n web").expect("a note").contains("\"web\" as Sluice's namespace"));
    }

    #[test]
    fn wrong_usage_says_what_to_write_and_exits_with_2() {
        for (line, says) in [
            ("status --operator edge", "write HOST:PORT"),
            ("standalone --policies p --label role", "write KEY=VALUE"),
            ("detach --all --timeout soon", "write 60s"),
            ("simulate -f - --pcap -", "write the other one to a file"),
            ("compile -f - -f -", "write the other one to a file"),
            ("standalone", "--policies"),
            ("simulate -f p.yaml", "--pcap"),
            ("explain -f p.yaml", "<PACKET|--pcap <FILE>>"),
            ("explain -f p.yaml arp --packet 3", "cannot be used with"),
            ("test -f - -", "write the other one to a file"),
            ("status -o jsno", "[possible values: table, wide, json, yaml]"),
            ("why edge-1", "<POLICY>"),
            ("block 192.0.2.7/24", "write 192.0.2.0/24"),
            ("block evil.example", "is not a prefix"),
            ("block 192.0.2.7 --for 60", "write 60s"),
            ("block 192.0.2.7 --for 0s", "write 1s or more"),
            ("why edge-1 /edge", "write edge"),
            ("log-level edge-1 debug", "write operator, or node/NAME"),
            ("log-level operator debug --for soon", "write 60s"),
            ("stats", "similar subcommand"),
        ] {
            let error = parse(line).expect_err(line);
            assert!(error.to_string().contains(says), "{line}: {error}");
            assert_eq!(error.exit_code(), 2, "{line}");
        }
    }
}
