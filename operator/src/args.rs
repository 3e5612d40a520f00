//! Command-line arguments of `sluice-operator`.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;

use clap::{Args, Parser, Subcommand, ValueEnum};
use ipnet::IpNet;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelectorRequirement;
use serde::de::DeserializeOwned;
use sluice_crds::{ForwardingMode, InterfaceSelector, LabelSelector};
use sluice_telemetry::{LevelArgs, TelemetryArgs, metrics_source};

const EXAMPLES: &str = "Examples:
  sluice-operator --source dir:policies/ --data /var/lib/sluice-operator
  sluice-operator --source kubernetes --ca-dir /etc/sluice/ca
  sluice-operator --source dir:policies/ --replica op-1:9443 --replicas op-1:9443,op-2:9443,op-3:9443
  sluice-operator token edge-1 --data /var/lib/sluice-operator > edge-1.token    (before the first start)";

const LEVEL_EXAMPLES: &str = "Examples:
  sluice-operator log-level                       (show the current level)
  sluice-operator log-level debug                 (for 15 minutes)
  sluice-operator log-level info,sluice_distribute=trace --for 90s
  sluice-operator log-level --reset

Run this as root or as the operator's user.";

/// Compiles policies and distributes them to the node agents.
#[derive(Debug, Parser)]
#[command(name = "sluice-operator", version, after_help = EXAMPLES)]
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
    /// Show or temporarily change the log level of the local operator
    #[command(after_help = LEVEL_EXAMPLES)]
    LogLevel {
        #[command(flatten)]
        level: LevelArgs,
        #[command(flatten)]
        at: Data,
    },
    /// Create a single-use join token for an agent before the operator runs (directory mode); it is valid for 15 minutes
    Token {
        /// The node's name
        node: String,
        /// The operator's data directory
        #[arg(long, env = "SLUICE_DATA", default_value = "/var/lib/sluice-operator")]
        data: PathBuf,
    },
    /// Create a new store after data loss, with epochs above those that agents still enforce
    Recover {
        /// Highest incarnation that agents report (kubectl sluice nodes)
        #[arg(long)]
        seen_incarnation: u64,
        #[arg(long, env = "SLUICE_DATA", default_value = "/var/lib/sluice-operator")]
        data: PathBuf,
    },
}

#[derive(Clone, Debug, Args)]
pub struct Data {
    /// The operator's data directory
    #[arg(long, env = "SLUICE_DATA", default_value = "/var/lib/sluice-operator")]
    pub data: PathBuf,
}

pub const TRACED_NODES: usize = 100;

#[derive(Clone, Debug, Args)]
pub struct RunArgs {
    /// Where policies come from: `kubernetes`, or `dir:PATH` for a directory of YAML files
    #[arg(long, env = "SLUICE_SOURCE", default_value = "kubernetes")]
    pub source: Source,
    /// Directory for the raft store, certificates and, in directory mode, status files
    #[arg(long, env = "SLUICE_DATA", default_value = "/var/lib/sluice-operator")]
    pub data: PathBuf,
    /// Listen address for agents and the CLI (mutual TLS)
    #[arg(long, env = "SLUICE_LISTEN", default_value = "0.0.0.0:9443")]
    pub listen: SocketAddr,
    /// Listen address for /metrics, /healthz and /readyz (plain HTTP)
    #[arg(long, env = "SLUICE_METRICS", default_value = "0.0.0.0:9090")]
    pub metrics: SocketAddr,
    /// Prefix that may read /metrics in addition to private networks, the cluster and adminNetworks; may be repeated
    #[arg(long, env = "SLUICE_METRICS_SOURCES", value_name = "PREFIX", value_delimiter = ',', value_parser = metrics_source)]
    pub metrics_sources: Vec<IpNet>,
    /// Directory with ca.crt and ca.key, the same for all replicas [default: a CA generated in --data]
    #[arg(long, env = "SLUICE_CA_DIR")]
    pub ca_dir: Option<PathBuf>,
    /// DNS name or IP address that agents use to reach the operator; may be repeated
    #[arg(long = "name", env = "SLUICE_NAMES", value_delimiter = ',')]
    pub names: Vec<String>,
    /// All replicas as HOST:PORT of their --listen, in the same order on each; the first bootstraps the cluster
    #[arg(long, env = "SLUICE_REPLICAS", value_delimiter = ',', requires = "replica")]
    pub replicas: Vec<String>,
    /// This replica's entry in --replicas
    #[arg(long, env = "SLUICE_REPLICA", requires = "replicas")]
    pub replica: Option<String>,
    /// Directory with a file per replica, named after its host and holding IP:PORT; used while DNS does not resolve a replica
    #[arg(long, env = "SLUICE_OPERATOR_ADDRESSES", value_name = "DIR")]
    pub operator_addresses: Option<PathBuf>,
    /// This replica's address, to publish in the ConfigMap that is mounted at --operator-addresses (source kubernetes)
    #[arg(long, env = "SLUICE_POD_IP")]
    pub pod_ip: Option<IpAddr>,
    /// Fleet configuration when the source is kubernetes (a directory source has fleet.yaml)
    #[arg(long, env = "SLUICE_FLEET")]
    pub fleet: Option<PathBuf>,
    /// Approximate number of nodes that are traced for each change; always the same nodes (see --otlp-endpoint)
    #[arg(long, env = "SLUICE_TRACED_NODES", default_value_t = TRACED_NODES)]
    pub traced_nodes: usize,
    #[arg(skip)]
    pub reach: Reach,
    /// Remove the taint sluice.dev/agent-not-ready from a node once its policies are programmed, and restore it when the node
    /// is lost or reboots (source kubernetes)
    #[arg(long, env = "SLUICE_READINESS_TAINT")]
    pub readiness_taint: bool,
    /// Use this key for the taint, such as one that your autoscaler knows as a startup taint
    #[arg(long, env = "SLUICE_READINESS_TAINT_KEY", value_name = "KEY", requires = "readiness_taint")]
    pub readiness_taint_key: Option<String>,
    /// Labels of the nodes that should run an agent, as KEY=VALUE,KEY=VALUE; empty for all nodes. Policies count such a node
    /// without an agent as unreachable (source kubernetes) [default: only nodes that have had an agent]
    #[arg(long, env = "SLUICE_AGENTS_ON", value_parser = labels)]
    pub agents_on: Option<BTreeMap<String, String>>,
    /// Namespace that the operator and the agents' ServiceAccount live in
    #[arg(long, env = "SLUICE_NAMESPACE", default_value = "sluice-system")]
    pub namespace: String,
    #[command(flatten)]
    pub services: ServiceArgs,
    #[command(flatten)]
    pub state: StateArgs,
}

impl RunArgs {
    pub fn raft_dir(&self) -> PathBuf {
        self.data.join("raft")
    }

    /// Whether this is a single replica without a volume, whose next pod can start on any node.
    pub fn can_move(&self) -> bool {
        self.state.storage == Some(Storage::Ephemeral) && self.replicas.len() <= 1
    }
}

/// Settings for the state that the operator keeps in its namespace.
#[derive(Clone, Debug, Default, Args)]
pub struct StateArgs {
    /// Whether --data outlives the pod. With either value, a single replica holds a Lease and saves a checkpoint in Secrets
    /// (source kubernetes)
    #[arg(long, env = "SLUICE_STORAGE")]
    pub storage: Option<Storage>,
    /// The name of the operator's pod. Without a volume, the operator exits once Kubernetes has replaced that pod
    #[arg(long, env = "SLUICE_POD", value_name = "NAME")]
    pub pod: Option<String>,
    /// Read the CA from this Secret, and publish its certificate in the ConfigMap sluice-ca (source kubernetes)
    #[arg(long, env = "SLUICE_CA_SECRET", value_name = "NAME")]
    pub ca_secret: Option<String>,
    /// Create a CA if that Secret is missing or empty
    #[arg(long, env = "SLUICE_CREATE_CA", requires = "ca_secret")]
    pub create_ca: bool,
    /// Labels for every object that the operator creates, as KEY=VALUE,KEY=VALUE (source kubernetes)
    #[arg(long, env = "SLUICE_COMMON_LABELS", value_name = "LABELS", value_parser = labels)]
    pub common_labels: Option<BTreeMap<String, String>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Storage {
    Ephemeral,
    Persistent,
}

/// Settings for Services of type LoadBalancer.
#[derive(Clone, Debug, Default, Args)]
pub struct ServiceArgs {
    /// Also serve Services of type LoadBalancer that have no loadBalancerClass (source kubernetes)
    #[arg(long, env = "SLUICE_DEFAULT_LOAD_BALANCER")]
    pub default_load_balancer: bool,
    /// Nodes that balance Services, as a label selector in JSON [default: nodes without the label
    /// node.kubernetes.io/exclude-from-external-load-balancers]
    #[arg(long, env = "SLUICE_SERVICE_NODE_SELECTOR", value_name = "JSON", value_parser = json::<LabelSelector>)]
    pub service_node_selector: Option<LabelSelector>,
    /// Interfaces on which those nodes balance Services, such as {"names":["eth0"]} [default: those with a default route]
    #[arg(long, env = "SLUICE_SERVICE_INTERFACES", value_name = "JSON", value_parser = json::<InterfaceSelector>)]
    pub service_interfaces: Option<InterfaceSelector>,
    /// How packets of Services reach another node: IPIP, GUE, or None to hand them to the receiving node's kube-proxy [default: IPIP]
    #[arg(long, env = "SLUICE_SERVICE_FORWARDING", value_name = "MODE", value_parser = forwarding_mode)]
    pub service_forwarding: Option<ForwardingMode>,
}

/// By default, a node with this label balances no Service.
pub const EXCLUSION_LABEL: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

impl ServiceArgs {
    pub fn node_selector(&self) -> LabelSelector {
        self.service_node_selector.clone().unwrap_or_else(|| {
            let key = EXCLUSION_LABEL.to_owned();
            let absent = LabelSelectorRequirement { key, operator: "DoesNotExist".to_owned(), values: None };
            LabelSelector { match_expressions: Some(vec![absent]), match_labels: None }
        })
    }

    pub fn interfaces(&self) -> InterfaceSelector {
        let default = || InterfaceSelector { default_route: true, ..InterfaceSelector::default() };
        self.service_interfaces.clone().unwrap_or_else(default)
    }
}

pub fn forwarding_mode(text: &str) -> Result<ForwardingMode, String> {
    serde_json::from_value(text.into())
        .map_err(|_| format!("{text:?} is not a forwarding mode: write IPIP, GUE or None"))
}

/// Parses a selector. Rejects unknown fields, because a misspelled selector would select every node.
fn json<T: DeserializeOwned + serde::Serialize>(text: &str) -> Result<T, String> {
    let fields: serde_json::Map<_, _> = serde_json::from_str(text).map_err(|error| error.to_string())?;
    let parsed: T = serde_json::from_str(text).map_err(|error| error.to_string())?;
    let known = serde_json::to_value(&parsed).map_err(|error| error.to_string())?;
    let is_empty = |value: &serde_json::Value| value.is_null() || value.as_array().is_some_and(Vec::is_empty);
    match fields.iter().find(|(name, value)| known.get(name).is_none() && !is_empty(value)) {
        Some((name, _)) => {
            Err(format!("unknown field `{name}`: write the fields of an XdpLoadBalancer's selector"))
        }
        None => Ok(parsed),
    }
}

fn labels(text: &str) -> Result<BTreeMap<String, String>, String> {
    let label = |label: &str| match label.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err(format!("`{label}` is not a label: write KEY=VALUE, as in role=edge")),
    };
    text.split(',').filter(|label| !label.is_empty()).map(label).collect()
}

/// The nodes that an operator serves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reach {
    #[default]
    Fleet,
    /// The operator and the only agent are one process, so no other operator can serve that agent.
    OwnMachine,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    Kubernetes,
    Directory(PathBuf),
}

impl FromStr for Source {
    type Err = String;

    fn from_str(text: &str) -> Result<Source, String> {
        match text.split_once(':') {
            None if text == "kubernetes" => Ok(Source::Kubernetes),
            Some(("dir", path)) if !path.is_empty() => Ok(Source::Directory(path.into())),
            _ => Err(format!("\"{text}\" is not a source: write kubernetes or dir:PATH")),
        }
    }
}
