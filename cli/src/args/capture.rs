//! `kubectl sluice capture`.

use std::num::NonZeroU64;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum, value_parser};
use sluice_abi::{MAX_CAPTURE_RATE, MAX_SNAP_LENGTH};

use super::duration::duration;
use super::{DropsOutput, PolicyName};

const HELP: &str = "Examples:
  kubectl sluice capture 'udp port 53'                     (one line per packet, for one minute)
  kubectl sluice capture --node edge-1 -c 100 -w syn.pcapng 'tcp[tcpflags] == tcp-syn'
  kubectl sluice capture --policy edge --verdict drop -w - | tcpdump -nr -
  kubectl sluice capture --for 10m -w - host 192.0.2.10 | wireshark -k -i -
  kubectl sluice capture -o json icmp | jq -r '.node + \" \" + .verdict'

Packets are captured as they arrived, on every interface that runs a Sluice program. A node runs one capture at a time. \
In a cluster, you need permission to create xdpnodes/capture, which the ClusterRole sluice-capture grants.";

#[derive(Clone, Debug, Args)]
#[command(after_help = HELP)]
pub struct Capture {
    /// A tcpdump expression (see pcap-filter(7)); without one, every packet matches
    #[arg(value_name = "EXPRESSION")]
    pub expression: Vec<String>,
    /// Only these nodes; repeat the flag or separate names with commas
    #[arg(long = "node", alias = "nodes", value_name = "NODE", value_delimiter = ',')]
    pub nodes: Vec<String>,
    /// Only packets that this policy decided: NAME, NAMESPACE/NAME, KIND/NAME or KIND/NAMESPACE/NAME
    #[arg(long)]
    pub policy: Option<PolicyName>,
    /// Only packets that this rule decided, or _default, _malformed or VIP:PORT/PROTOCOL>BACKEND
    #[arg(long)]
    pub rule: Option<String>,
    /// Only packets with one of these verdicts
    #[arg(long = "verdict", value_name = "VERDICT", value_enum, value_delimiter = ',', ignore_case = true)]
    pub verdicts: Vec<CaptureVerdict>,
    /// Write pcapng to this file, or to standard output for -, instead of printing lines
    #[arg(short, long, value_name = "FILE", conflicts_with = "output")]
    pub write: Option<PathBuf>,
    /// Exit after this many packets
    #[arg(short, long, value_name = "PACKETS")]
    pub count: Option<NonZeroU64>,
    /// Exit after this time, such as 30s or 10m; at most 1h
    #[arg(long = "for", value_name = "TIME", default_value = "1m", value_parser = duration)]
    pub time: Duration,
    /// Most packets per second from each node
    #[arg(long, value_name = "PACKETS", default_value_t = 1000)]
    #[arg(value_parser = value_parser!(u32).range(1..=i64::from(MAX_CAPTURE_RATE)))]
    pub rate: u32,
    /// Most bytes of each packet
    #[arg(short, long, value_name = "BYTES", default_value_t = MAX_SNAP_LENGTH)]
    #[arg(value_parser = value_parser!(u32).range(1..=i64::from(MAX_SNAP_LENGTH)))]
    pub snap_length: u32,
    #[arg(short, long, value_enum, default_value_t)]
    pub output: DropsOutput,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum CaptureVerdict {
    Pass,
    Drop,
    /// Sent back out of the same interface
    Tx,
    /// Sent to another interface or to a socket
    Redirect,
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::{Cli, Command};

    #[test]
    fn the_runbook_captures_every_verdict_except_drop() {
        let page = include_str!("../../../docs/operations/under-attack.md");
        let line = page.lines().find(|line| line.starts_with("kubectl sluice capture ")).unwrap();
        let cli = Cli::try_parse_from(line.split_whitespace().skip(1)).unwrap();
        let Command::Capture(capture) = cli.command else { panic!("{line}") };
        for verdict in CaptureVerdict::value_variants() {
            assert_eq!(capture.verdicts.contains(verdict), *verdict != CaptureVerdict::Drop, "{verdict:?}");
        }
    }
}
