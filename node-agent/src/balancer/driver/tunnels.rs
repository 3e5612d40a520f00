//! Shares the health checks' sessions and paths with a traffic check.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use sluice_balance::checks::Destination;
use sluice_health::{TunnelResult, examine};
use sluice_plan::{BalancerPart, NodePlan, TargetRef};
use sluice_tunnel::Sessions;

use crate::balancer::next_hops::{Path, Paths};

/// The most tunnels that one check tests from this node. Each costs up to 30 of the node's 1,000 packets.
const MAX_TESTED: usize = 6;

#[derive(Clone, Default)]
pub struct Tunnels {
    pub(super) sessions: Option<Sessions>,
    pub(super) paths: Paths,
    /// The interfaces whose program hands replies to the agent.
    pub(super) interfaces: BTreeSet<u32>,
}

impl Tunnels {
    /// Whether this node tunnels to a backend on another host.
    pub fn exist(&self, plan: &NodePlan) -> bool {
        self.remote_targets(plan).next().is_some()
    }

    fn remote_targets<'a>(
        &self,
        plan: &'a NodePlan,
    ) -> impl Iterator<Item = (&'a BalancerPart, &'a TargetRef)> {
        let tunnelled =
            plan.balancers.parts.iter().filter(|part| part.balances && !part.service.without_tunnel);
        let targets = tunnelled.flat_map(|part| part.targets.iter().map(move |target| (part, target)));
        targets.filter(|(_, target)| !matches!(self.paths.get(&target.backend), Some(Path::Local)))
    }

    /// Tests all tunnels, or a few that `random` chooses. Every backend gets one test before any gets a second.
    pub async fn examine(&self, plan: &NodePlan, random: u64) -> Vec<TunnelResult> {
        let identity = |destination: &Destination| (destination.backend, destination.vip.address);
        let hasher = BuildHasherDefault::<DefaultHasher>::new();
        let mut shuffled = self.destinations(plan);
        shuffled.sort_by_cached_key(|destination| hasher.hash_one((random, identity(destination))));

        let mut seen_backends = BTreeSet::new();
        let mut chosen = Vec::new();
        let mut repeats = Vec::new();
        for destination in shuffled {
            let is_first_of_backend = seen_backends.insert(destination.backend);
            if is_first_of_backend {
                chosen.push(destination);
            } else {
                repeats.push(destination);
            }
        }
        chosen.extend(repeats);
        chosen.truncate(MAX_TESTED);

        chosen.sort_by_key(identity);
        futures::future::join_all(chosen.iter().map(|destination| self.examine_one(destination))).await
    }

    async fn examine_one(&self, destination: &Destination<'_>) -> TunnelResult {
        let backend = destination.backend;
        let path = self.paths.get(&backend);
        let way = path.and_then(|path| destination.tunnel(path, &self.interfaces));
        match (&self.sessions, way, path) {
            (Some(sessions), Some(way), _) => examine(sessions, way, destination.tcp_port().is_some()).await,
            (.., Some(Path::Unresolved(reason))) => {
                TunnelResult::Fails(format!("no next hop to {backend}: {reason}"))
            }
            (None, ..) => {
                TunnelResult::Unknown("the agent cannot use the tunnel: give it CAP_NET_RAW".to_owned())
            }
            _ => TunnelResult::Unknown(format!(
                "the interface towards {backend} lacks the load balancer's program, or an address in the family of {}",
                destination.vip.address
            )),
        }
    }

    /// Returns the VIPs in use on each remote backend. A backend without slots is tested on one VIP, to find the reason.
    fn destinations<'a>(&self, plan: &'a NodePlan) -> Vec<Destination<'a>> {
        let mut destinations = BTreeMap::new();
        for (part, target) in self.remote_targets(plan) {
            let Some(vip) = part.vips.get(target.vip as usize) else { continue };
            let destination = Destination { part, vip, port: vip.port, backend: target.backend };
            let vip_in_use = if target.healthy { Some((vip.address, part.settings.is_gue)) } else { None };
            destinations.entry((target.backend, vip_in_use)).or_insert(destination);
        }

        let backends_in_use = BTreeSet::from_iter(
            destinations.keys().filter(|(_, vip)| vip.is_some()).map(|(backend, _)| *backend),
        );
        destinations.retain(|(backend, vip), _| vip.is_some() || !backends_in_use.contains(backend));
        destinations.into_values().collect()
    }
}
