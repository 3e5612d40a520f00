//! `kubectl sluice standalone`.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use clap::builder::BoolishValueParser;
use ipnet::IpNet;
use sluice_telemetry::{TelemetryArgs, metrics_source};

use super::label::label;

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
    /// Listen address for the CLI [default: a free port on 127.0.0.1]
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub listen: Option<SocketAddr>,
    /// Listen address for the operator's /metrics, /healthz and /readyz
    #[arg(long, env = "SLUICE_METRICS", value_name = "ADDRESS:PORT", default_value = "127.0.0.1:9090")]
    pub metrics: SocketAddr,
    /// Listen address for the agent's /metrics, /healthz and /readyz, such as 127.0.0.1:9464 [default: none]
    #[arg(long, env = "SLUICE_AGENT_METRICS", value_name = "ADDRESS:PORT")]
    pub agent_metrics: Option<SocketAddr>,
    /// Prefix that may read /metrics in addition to private networks, the cluster and adminNetworks; may be repeated
    #[arg(long, env = "SLUICE_METRICS_SOURCES", value_name = "PREFIX", value_delimiter = ',', value_parser = metrics_source)]
    pub metrics_sources: Vec<IpNet>,
    /// Log dropped packets, and those that a rule in Audit mode would drop; at most 200 lines in 10 seconds
    #[arg(long, env = "SLUICE_LOG_DROPS", value_parser = BoolishValueParser::new())]
    pub log_drops: bool,
    /// Name of this node [default: its name at the last start, or else the host name]
    #[arg(long)]
    pub node: Option<String>,
    #[command(flatten)]
    pub telemetry: TelemetryArgs,
}
