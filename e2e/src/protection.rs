//! A fleet that serves clients under an XdpProtection, and the floods to send at it. Tests, the benchmark and the demo share it.
//!
//! Every edge serves the same addresses, as anycast nodes do. The hub holds the clients and sends the floods.

pub mod clients;
pub mod flood;
pub mod servers;
pub mod surge;
pub mod workload;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use anyhow::Context;
use sluice_crds::{XdpMitigation, XdpMitigationStatus};
use sluice_frames::floods::Flood;
use sluice_proto::v1::ListRequest;
use sluice_testkit::process::eventually;

use crate::harness::fleet::{Fleet, Options};
use clients::Clients;
use servers::Servers;

pub const SERVER4: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 10);
pub const SERVER: IpAddr = IpAddr::V4(SERVER4);
pub const SERVER6: IpAddr = IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0x100, 0, 0, 0, 0, 0x10));
/// The name of the protection.
pub const PROTECTION: &str = "edge";
/// Packets per second of a flood, over all edges. The protection's threshold is a sixth of it.
pub const FLOOD_RATE: u64 = 12_000;
/// Requests per second over all edges, which are about twice as many packets.
pub const REQUEST_RATE: u32 = 300;
pub const PATIENCE: Duration = Duration::from_secs(60);
/// The miner needs a few hundred. More make its bound tighter.
const BASELINE_SAMPLES: u64 = 1_500;

/// The floods of the benchmark, each with its name and target.
pub const FLOODS: [(&str, Flood, IpAddr); 13] = [
    ("NTP", Flood::Ntp, SERVER),
    ("DNS with fragments", Flood::DnsFragments, SERVER),
    ("SSDP", Flood::Ssdp, SERVER),
    ("memcached", Flood::Memcached, SERVER),
    ("spoofed SYN", Flood::Syn, SERVER),
    ("SYN from one tool", Flood::SynFromTool, SERVER),
    ("random subdomains", Flood::RandomSubdomains, SERVER),
    ("ACK", Flood::Ack, SERVER),
    ("GRE", Flood::Gre, SERVER),
    ("random UDP to a served port", Flood::RandomUdp, SERVER),
    ("carpet bombing of a /24", Flood::Carpet, SERVER),
    ("IPv6 SYN", Flood::Syn, SERVER6),
    ("three at once", Flood::ThreeAtOnce, SERVER),
];

pub struct Site {
    // Dropped in this order.
    pub clients: Clients,
    _servers: Vec<Servers>,
    pub fleet: Fleet,
    /// The hashes of the nodes' plans without any mitigation.
    quiet_plans: Vec<String>,
}

/// Returns the protection with `more` lines of its spec.
pub fn protection(more: &[&str]) -> String {
    protection_above(&format!("{{packetsPerSecond: {}}}", FLOOD_RATE / 6), more)
}

/// Like [`protection`], with this threshold.
pub fn protection_above(threshold: &str, more: &[&str]) -> String {
    let more: String = more.iter().map(|line| format!("  {line}\n")).collect();
    format!(
        "apiVersion: sluice.dev/v1alpha1\nkind: XdpProtection\nmetadata:\n  name: {PROTECTION}\nspec:\n  \
         interfaces: {{defaultRoute: true}}\n  threshold: {threshold}\n{more}"
    )
}

/// Returns the name and status of each mitigation, the oldest first.
pub fn mitigations(fleet: &Fleet) -> anyhow::Result<Vec<(String, XdpMitigationStatus)>> {
    let listed = fleet.ask(async |mut operator| {
        Ok(operator.list_mitigations(ListRequest::default()).await?.into_inner())
    })?;
    let parse = |mitigation: &sluice_proto::v1::Mitigation| {
        let object: XdpMitigation = serde_json::from_str(&mitigation.object)?;
        Ok((object.metadata.name.unwrap_or_default(), object.status.unwrap_or_default()))
    };
    listed.mitigations.iter().map(parse).collect()
}

impl Site {
    /// Starts the fleet with these policy files and the clients, and waits until the detector has a baseline.
    pub fn start(options: Options, files: &[(&str, &str)]) -> anyhow::Result<Site> {
        let mut fleet = Fleet::build(options)?;
        files.iter().try_for_each(|(name, text)| fleet.write_policy(name, text))?;
        clients::prepare(&fleet)?;
        let servers =
            fleet.edges.iter().map(|edge| Servers::start(&edge.netns)).collect::<anyhow::Result<_>>()?;
        fleet.start()?;
        fleet.wait_ready(PROTECTION, fleet.edges.len() as u32, "", PATIENCE)?;
        let clients = Clients::start(&fleet, REQUEST_RATE);
        let mut site = Site { clients, _servers: servers, fleet, quiet_plans: Vec::new() };
        site.wait_for_baseline()?;
        site.quiet_plans = site.plans()?;
        Ok(site)
    }

    pub fn wait_for_baseline(&self) -> anyhow::Result<()> {
        let series = format!("sluice_protection_baseline_samples{{protection=\"{PROTECTION}\"}}");
        let has_baseline = || Ok((self.fleet.metric(&series)? >= BASELINE_SAMPLES).then_some(()));
        eventually(PATIENCE, has_baseline).with_context(|| format!("no baseline{}", self.fleet.log_tails()))
    }

    /// Returns the name and status of every mitigation, the oldest first.
    pub fn mitigations(&self) -> anyhow::Result<Vec<(String, XdpMitigationStatus)>> {
        mitigations(&self.fleet)
    }

    /// Returns the first mitigation for which `is_wanted` holds, once there is one.
    pub fn wait_for(
        &self,
        is_wanted: impl Fn(&XdpMitigationStatus) -> bool,
    ) -> anyhow::Result<(String, XdpMitigationStatus)> {
        let found = eventually(PATIENCE, || {
            Ok(self.mitigations()?.into_iter().find(|(_, status)| is_wanted(status)))
        });
        found.with_context(|| {
            format!("no such mitigation among {:#?}{}", self.mitigations(), self.fleet.log_tails())
        })
    }

    /// Waits until every mitigation has ended and the nodes have removed its rules.
    pub fn wait_until_all_ended(&self) -> anyhow::Result<()> {
        let all_ended = || {
            let have_ended = self.mitigations()?.iter().all(|(_, status)| status.ended_at.is_some());
            Ok((have_ended && self.plans()? == self.quiet_plans).then_some(()))
        };
        eventually(PATIENCE, all_ended).context("a mitigation does not end")
    }

    /// Returns the hash of each node's plan.
    fn plans(&self) -> anyhow::Result<Vec<String>> {
        self.fleet.ask(async |mut operator| {
            let nodes = operator.list_nodes(ListRequest::default()).await?.into_inner().nodes;
            Ok(nodes.into_iter().map(|node| node.plan_hash).collect())
        })
    }
}
