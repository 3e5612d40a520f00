//! Runtime configuration of the agent.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;
use sluice_datapath::TakeTurns;

#[derive(Clone, Debug)]
pub struct Config {
    pub node: String,
    /// `HOST:PORT`.
    pub operator: String,
    /// Directory with the operator's addresses, used while its name cannot be resolved.
    pub operator_addresses: Option<PathBuf>,
    /// File with the operator's CA certificates, in PEM.
    pub ca: PathBuf,
    /// File with the join token.
    pub token: PathBuf,
    pub state: PathBuf,
    pub bpffs: PathBuf,
    pub labels: BTreeMap<String, String>,
    /// Listen address for metrics and health probes. `None` turns them off.
    pub metrics: Option<SocketAddr>,
    /// The prefixes that may read metrics in addition to the default ones.
    pub metrics_sources: Vec<IpNet>,
    /// Limit on the prefixes of all address sets. An IPv6 prefix counts as six. `None` derives it from the memory limit.
    pub set_prefixes: Option<u64>,
    pub report_interval: Duration,
    pub take_turns: TakeTurns,
    /// `None` derives it from the speed of the links.
    pub challenges_per_second: Option<NonZeroU32>,
    /// Announce VIPs and backend addresses with ARP and neighbour discovery.
    pub layer2: bool,
    /// Whether announcements may exceed the ARP rate that switches allow by default.
    pub arp_bursts: bool,
    /// Write samples of dropped packets to the log.
    pub log_drops: bool,
    /// The directory with the passwords of BGP peers.
    pub bgp_passwords: PathBuf,
    /// The routing table that gets a route for each served VIP. `None` turns the routes off.
    pub route_table: Option<u32>,
    /// How long the boot waits for a first plan if none is stored. Zero if the operator is reached over the network.
    pub first_plan_timeout: Duration,
}

impl Config {
    pub const DEFAULT_BGP_PASSWORDS: &str = "/etc/sluice/bgp";
    /// For a link whose speed is unknown.
    pub const FALLBACK_CHALLENGES_PER_SECOND: NonZeroU32 = NonZeroU32::new(250_000).expect("it is not zero");
    pub const DEFAULT_ROUTE_TABLE: u32 = 5353;
}
