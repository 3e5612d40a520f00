//! Command-line arguments of `sluice-agent`.

use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::BoolishValueParser;
use clap::{Args, Parser, Subcommand};
use ipnet::IpNet;
use sluice_datapath::TakeTurns;
use sluice_telemetry::{LevelArgs, TelemetryArgs, metrics_source};

use crate::Config;

const MIN_REPORT_INTERVAL: Duration = Duration::from_millis(100);
/// The kernel's default, main and local routing tables.
const KERNEL_ROUTE_TABLES: [u32; 3] = [253, 254, 255];

const EXAMPLES: &str = "Examples:
  sluice-agent --node edge-1 --operator 192.0.2.1:9443 --ca ca.crt --token-file edge-1.token --label role=edge
  sluice-agent log-level debug --for 5m
  sluice-agent pause
  sluice-agent detach --bpffs /sys/fs/bpf/sluice

Policies stay enforced after the agent exits. Run `sluice-agent detach` to remove them.";

const LEVEL_EXAMPLES: &str = "Examples:
  sluice-agent log-level                          (show the current level)
  sluice-agent log-level debug                    (for 15 minutes)
  sluice-agent log-level info,sluice_client=trace --for 90s
  sluice-agent log-level --reset

Run this as root or as the agent's user.";

/// Enforces the plans of a Sluice operator on this node's network interfaces.
#[derive(Debug, Parser)]
#[command(name = "sluice-agent", version, after_help = EXAMPLES, args_conflicts_with_subcommands = true)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Option<Command>,
    #[command(flatten)]
    pub run: RunArgs,
    #[command(flatten)]
    pub telemetry: TelemetryArgs,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Detach all Sluice programs from this node's interfaces, and delete the stored plan
    Detach(DetachArgs),
    /// Stop all automatic dropping on this node, even if it cannot reach the operator; filters stay enforced
    #[command(
        after_help = "Example:\n  sluice-agent pause\n\nFor the whole fleet, run `kubectl sluice mitigations pause`."
    )]
    Pause(StateDirs),
    /// Undo `pause`
    #[command(after_help = "Example:\n  sluice-agent resume")]
    Resume(StateDirs),
    /// Mount a BPF file system for --bpffs, unless the node has one
    #[command(after_help = "Example:\n  sluice-agent mount-bpffs")]
    MountBpffs {
        /// The node's mount namespace
        #[arg(long, value_name = "FILE", default_value = "/proc/self/ns/mnt")]
        namespace: PathBuf,
        #[command(flatten)]
        dirs: StateDirs,
    },
    /// Show or temporarily change the log level of the local agent
    #[command(after_help = LEVEL_EXAMPLES)]
    LogLevel {
        #[command(flatten)]
        level: LevelArgs,
        #[command(flatten)]
        dirs: StateDirs,
    },
}

#[derive(Clone, Debug, Args)]
pub struct RunArgs {
    /// This node's name, as in its join token
    #[arg(long, env = "SLUICE_NODE", default_value = "")]
    pub node: String,
    /// Operator address as HOST:PORT; for several replicas, a comma-separated list or a DNS name that resolves to all
    #[arg(long, env = "SLUICE_OPERATOR", default_value = "")]
    pub operator: String,
    /// Directory with a file per operator replica, each holding IP:PORT; used while DNS does not resolve --operator
    #[arg(long, env = "SLUICE_OPERATOR_ADDRESSES", value_name = "DIR")]
    pub operator_addresses: Option<PathBuf>,
    /// PEM file with the operator's CA certificates
    #[arg(long, env = "SLUICE_CA", default_value = "/etc/sluice/ca.crt")]
    pub ca: PathBuf,
    /// File with the join token, which the agent exchanges for a client certificate at its first start
    #[arg(long, env = "SLUICE_TOKEN_FILE", default_value = "/var/run/secrets/sluice/token")]
    pub token_file: PathBuf,
    #[command(flatten)]
    pub dirs: StateDirs,
    /// Node label for node selectors in directory mode, as KEY=VALUE; may be repeated
    #[arg(long = "label", env = "SLUICE_LABELS", value_delimiter = ',', value_parser = label)]
    pub labels: Vec<(String, String)>,
    /// Listen address for /metrics, /healthz and /readyz (plain HTTP)
    #[arg(long, env = "SLUICE_METRICS", default_value = "0.0.0.0:9464")]
    pub metrics: SocketAddr,
    /// Prefix that may read /metrics in addition to private networks, the cluster and adminNetworks; may be repeated
    #[arg(long, env = "SLUICE_METRICS_SOURCES", value_name = "PREFIX", value_delimiter = ',', value_parser = metrics_source)]
    pub metrics_sources: Vec<IpNet>,
    /// Limit on the prefixes of all address sets; an IPv6 prefix counts as six [default: derived from the memory limit]
    #[arg(long, env = "SLUICE_SET_PREFIXES")]
    pub set_prefixes: Option<u64>,
    /// Interval between counter reports, such as 1s or 500ms
    #[arg(long, env = "SLUICE_REPORT_INTERVAL", default_value = "1s", value_parser = report_interval)]
    pub report_interval: Duration,
    /// Wait for this node's turn before a first attach or a last detach: auto (if the driver may reset the link), always or never
    #[arg(long, env = "SLUICE_ATTACH_IN_TURNS", value_name = "WHEN", default_value = "auto", value_parser = take_turns)]
    pub attach_in_turns: TakeTurns,
    /// The most SYN challenges that this node sends; in a larger flood, new clients of the flooded service wait for their first retransmission [default: half of the slowest link's packet rate, or 250000 if its speed is unknown]
    #[arg(long, env = "SLUICE_CHALLENGES_PER_SECOND", value_name = "NUMBER")]
    pub challenges_per_second: Option<NonZeroU32>,
    /// Do not announce VIPs and backend addresses with ARP or IPv6 neighbour discovery
    #[arg(long, env = "SLUICE_NO_LAYER2", value_parser = BoolishValueParser::new())]
    pub no_layer2: bool,
    /// Send up to 1,000 ARP frames per second instead of 10, so that many VIPs fail over at once; unsafe with dynamic ARP inspection
    #[arg(long, env = "SLUICE_ARP_BURSTS", value_parser = BoolishValueParser::new())]
    pub arp_bursts: bool,
    /// Log dropped packets, and those that a rule in Audit mode would drop; at most 200 lines in 10 seconds
    #[arg(long, env = "SLUICE_LOG_DROPS", value_parser = BoolishValueParser::new())]
    pub log_drops: bool,
    /// Routing table that gets a route for each VIP that this node can serve, for export by BGP; 0 turns this off
    #[arg(long, env = "SLUICE_ROUTE_TABLE", value_name = "NUMBER", value_parser = route_table)]
    #[arg(default_value_t = Config::DEFAULT_ROUTE_TABLE)]
    pub route_table: u32,
    /// Directory with one file for each passwordSecret.key of the BGP peers
    #[arg(long, env = "SLUICE_BGP_PASSWORDS", value_name = "DIRECTORY", default_value = Config::DEFAULT_BGP_PASSWORDS)]
    pub bgp_passwords: PathBuf,
}

#[derive(Clone, Debug, Args)]
pub struct StateDirs {
    /// Directory for the confirmed plan and the certificate
    #[arg(long, env = "SLUICE_STATE", default_value = "/var/lib/sluice-agent")]
    pub state: PathBuf,
    /// Directory on a BPF file system for pinned programs and maps
    #[arg(long, env = "SLUICE_BPFFS", default_value = "/sys/fs/bpf/sluice")]
    pub bpffs: PathBuf,
}

#[derive(Clone, Debug, Args)]
pub struct DetachArgs {
    #[command(flatten)]
    pub dirs: StateDirs,
    /// How long to wait for a running agent to exit, such as 30s
    #[arg(long, default_value = "0s", value_parser = wait)]
    pub wait: Duration,
    /// Also empty the state directory, including the node's certificate
    #[arg(long)]
    pub forget: bool,
    /// Keep running after detaching, until terminated (for a DaemonSet pod)
    #[arg(long)]
    pub stay: bool,
    #[command(flatten)]
    pub turn: DetachTurn,
}

/// The chart's uninstall job sets these.
#[derive(Clone, Debug, Default, Args)]
pub struct DetachTurn {
    /// Spread the link resets of all nodes over this time
    #[arg(long, env = "SLUICE_DETACH_SPREAD", hide = true, default_value = "0s", value_parser = wait)]
    pub spread: Duration,
    /// The nodes in the order of their turns
    #[arg(long, env = "SLUICE_DETACH_ORDER", hide = true, value_delimiter = ',')]
    pub order: Vec<String>,
    #[arg(long, env = "SLUICE_NODE", hide = true, default_value = "")]
    pub node: String,
}

impl TryFrom<RunArgs> for Config {
    type Error = anyhow::Error;

    fn try_from(args: RunArgs) -> anyhow::Result<Config> {
        anyhow::ensure!(
            !args.node.is_empty(),
            "--node is missing: pass the node name that the join token was issued for"
        );
        anyhow::ensure!(!args.operator.is_empty(), "--operator is missing: HOST:PORT, as in 192.0.2.1:9443");
        let StateDirs { state, bpffs } = args.dirs;
        let route_table = if args.route_table == 0 { None } else { Some(args.route_table) };
        Ok(Config {
            node: args.node,
            operator: args.operator,
            operator_addresses: args.operator_addresses,
            ca: args.ca,
            token: args.token_file,
            state,
            bpffs,
            labels: args.labels.into_iter().collect(),
            metrics: Some(args.metrics),
            metrics_sources: args.metrics_sources,
            set_prefixes: args.set_prefixes,
            report_interval: args.report_interval,
            challenges_per_second: args.challenges_per_second,
            take_turns: args.attach_in_turns,
            layer2: !args.no_layer2,
            arp_bursts: args.arp_bursts,
            log_drops: args.log_drops,
            bgp_passwords: args.bgp_passwords,
            route_table,
            first_plan_timeout: Duration::ZERO,
        })
    }
}

/// Parses `KEY=VALUE`.
pub fn label(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err(format!("`{text}` is not a label: write KEY=VALUE, as in role=edge")),
    }
}

/// Parses a duration such as 60s or 2m.
pub fn wait(text: &str) -> Result<Duration, String> {
    let parsed = text.parse::<jiff::SignedDuration>().ok();
    parsed
        .and_then(|duration| Duration::try_from(duration).ok())
        .ok_or_else(|| format!("`{text}` is not a duration: write 60s or 2m"))
}

fn report_interval(text: &str) -> Result<Duration, String> {
    match wait(text) {
        Ok(interval) if interval >= MIN_REPORT_INTERVAL => Ok(interval),
        _ => Err(format!("`{text}` is not an interval of 100ms or more: write 1s or 500ms")),
    }
}

fn take_turns(text: &str) -> Result<TakeTurns, &'static str> {
    match text {
        "auto" => Ok(TakeTurns::Auto),
        "always" => Ok(TakeTurns::Always),
        "never" => Ok(TakeTurns::Never),
        _ => Err("write auto, always or never"),
    }
}

fn route_table(text: &str) -> Result<u32, String> {
    match text.parse() {
        Ok(table) if KERNEL_ROUTE_TABLES.contains(&table) => Err(format!(
            "table {text} is the kernel's default, main or local table, where the routes would drop traffic: write an unused number, such as 5353"
        )),
        Ok(table) => Ok(table),
        Err(_) => Err(format!(
            "`{text}` is not a routing table number: write a number such as 5353, or 0 for no routes"
        )),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn parse(arguments: &[&str]) -> Result<Cli, clap::Error> {
        Cli::try_parse_from([&["sluice-agent"], arguments].concat())
    }

    #[test]
    fn directory_mode_arguments_are_parsed() {
        let line =
            "--node n --operator h:9443 --ca c --token-file t --state s --bpffs b --label a=b --label c=";
        let cli = parse(&line.split(' ').collect::<Vec<_>>()).expect("valid arguments");
        let config = Config::try_from(cli.run).expect("complete");
        assert_eq!((config.node.as_str(), config.operator.as_str()), ("n", "h:9443"));
        assert_eq!(config.labels, [("a", "b"), ("c", "")].map(|(k, v)| (k.to_owned(), v.to_owned())).into());
        assert_eq!(config.report_interval, Duration::from_secs(1));
        assert_eq!((config.layer2, config.route_table), (true, Some(5353)));
    }

    #[test]
    fn missing_and_invalid_arguments_are_explained() {
        let error = Config::try_from(parse(&["--node", "n"]).expect("parses").run).expect_err("no operator");
        assert!(error.to_string().contains("--operator"));
        for odd in [
            ["--label", "role"],
            ["--report-interval", "0s"],
            ["--report-interval", "often"],
            ["--route-table", "254"],
            ["--route-table", "main"],
        ] {
            let error = parse(&odd).expect_err("an invalid value").to_string();
            assert!(error.contains("write "), "{error}");
        }
    }

    #[test]
    fn detach_needs_no_operator() {
        let cli = parse(&["detach", "--bpffs", "/sys/fs/bpf/x"]).expect("valid arguments");
        assert_matches!(cli.command, Some(Command::Detach(args)) if args.dirs.bpffs.as_os_str() == "/sys/fs/bpf/x");
    }
}
