//! The command line.

mod block;
mod capture;
mod check;
mod connection;
mod drops;
mod duration;
pub mod help;
mod import;
mod label;
mod live;
mod log_level;
mod maintenance;
mod mitigations;
mod nodes;
mod offline;
mod output;
mod pattern;
mod rollout;
mod rules;
mod standalone;
mod status;
mod why;

use std::path::PathBuf;

use clap::{CommandFactory, Parser, Subcommand};

pub use block::{Block, BlockChange, BlockPlace, Blocked, Unblock};
pub use capture::*;
pub use check::Check;
pub use connection::Connection;
pub use drops::{Drops, DropsOutput};
pub use duration::MAX as MAX_DURATION;
pub use import::{Import, ImportMetallb, ImportOutput};
pub use live::{Top, Ui};
pub use log_level::{LogLevel, Target};
pub use maintenance::{Detach, Join, Recover, Revoke};
pub use mitigations::{Export, MitigationCommand, Mitigations};
pub use nodes::Nodes;
pub use offline::{
    Compile, Explain, Hook, LineOutput, Lint, NodeArgs, PolicyFiles, Simulate, Test, TestOutput,
};
pub use output::Output;
pub use pattern::{Pattern, PatternOutput};
pub use rollout::{History, Rollout, RolloutStatus};
pub use rules::Rules;
pub use standalone::Standalone;
pub use status::{Counters, Get, Rates, Replicas, Status};
pub use why::{PolicyName, Why};

const HELP: &str = "Examples:
  kubectl sluice check
  kubectl sluice status --watch
  kubectl sluice rules edge-1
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

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Check a cluster before or after the installation, and show how to fix each problem
    Check(Check),
    /// Show what is wrong, and list policies with their nodes, drops and readiness
    Status(Status),
    /// Print a node's rules in their order, with comments and counters
    Rules(Rules),
    /// Explain why an address is blocked, or why a policy is or is not enforced on a node
    Why(Why),
    /// Drop all packets from some addresses, for a time or for good
    Block(Block),
    /// Remove addresses that `block` has added, and lift the bans of rate limits
    Unblock(Unblock),
    /// List the addresses that `block` has added or a rate limit has banned, with the time left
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
    #[cfg_attr(not(feature = "full"), doc = "(needs the full build for Linux)")]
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

impl Command {
    /// Returns the files that the command reads. Any of them may be `-`.
    fn input_files(&self) -> Vec<&PathBuf> {
        match self {
            Command::Block(args) => args.change.files.iter().collect(),
            Command::Unblock(args) => args.change.files.iter().collect(),
            Command::Compile(args) => args.policies.files.iter().collect(),
            Command::Lint(args) => args.policies.files.iter().collect(),
            Command::Explain(args) => args.policies.files.iter().chain(&args.pcap).collect(),
            Command::Simulate(args) => args.policies.files.iter().chain([&args.pcap]).collect(),
            Command::Pattern(args) => args.baseline.iter().chain([&args.attack]).collect(),
            Command::Import { what: Import::Metallb(args) } => args.files.iter().collect(),
            Command::Test(args) => args.policies.files.iter().chain(&args.tests).collect(),
            _ => Vec::new(),
        }
    }
}

impl Cli {
    /// # Errors
    /// The mistakes that clap cannot see, such as two uses of standard input.
    pub fn check(self) -> Result<Cli, clap::Error> {
        if let Command::Why(args) = &self.command
            && args.policy.is_none()
            && args.address().is_none()
        {
            let message = "write one IP address, or a node and a <POLICY>, as in `why 192.0.2.7` or `why edge-1 edge`\n";
            return Err(Cli::command().error(clap::error::ErrorKind::MissingRequiredArgument, message));
        }
        let stdin_uses =
            self.command.input_files().into_iter().filter(|file| file.as_os_str() == "-").count();
        if stdin_uses > 1 {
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
        let namespace = sluice_crds::printable(&self.connection.namespace);
        let note =
            format!("-n takes \"{namespace}\" as Sluice's namespace, which has no effect without a cluster");
        if let Command::Capture(capture) = &self.command
            && sluice_admit::pcap::compile(&format!("{namespace} {}", capture.expression.join(" "))).is_ok()
        {
            let message = format!("{note}: remove -n, because capture never resolves names\n");
            return Err(Cli::command().error(clap::error::ErrorKind::ArgumentConflict, message));
        }
        Ok(note)
    }
}

#[cfg(test)]
mod tests;
