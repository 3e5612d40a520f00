//! Lends the health checks' sessions and paths to a traffic check.

use std::collections::{BTreeMap, BTreeSet};

use sluice_health::{Examined, examine};
use sluice_plan::NodePlan;
use sluice_tunnel::Sessions;

use super::routes::Destination;
use crate::balancer::next_hops::{Path, Paths};

/// The most tunnels that one check tests from this node.
const MAX_TESTED: usize = 6;

#[derive(Clone, Default)]
pub struct Tunnels {
    pub(super) sessions: Option<Sessions>,
    pub(super) paths: Paths,
    /// The interfaces whose program hands replies to the agent.
    pub(super) interfaces: BTreeSet<u32>,
}

impl Tunnels {
    pub fn exist(&self, plan: &NodePlan) -> bool {
        !self.destinations(plan).is_empty()
    }

    /// Tests all tunnels, or a few that `random` chooses.
    pub async fn examine(&self, plan: &NodePlan, random: u64) -> Vec<Examined> {
        let mut all = self.destinations(plan);
        if all.len() > MAX_TESTED {
            let first = random as usize % all.len();
            all.rotate_left(first);
            all.truncate(MAX_TESTED);
        }
        futures::future::join_all(all.iter().map(|to| self.examine_one(to))).await
    }

    async fn examine_one(&self, to: &Destination<'_>) -> Examined {
        let (backend, path) = (to.backend, self.paths.get(&to.backend));
        match (&self.sessions, path.and_then(|path| to.tunnel(path, &self.interfaces)), path) {
            (Some(sessions), Some(way), _) => examine(sessions, way, to.tcp_port().is_some()).await,
            (.., Some(Path::Unresolved(reason))) => {
                Examined::Fails(format!("no next hop to {backend}: {reason}"))
            }
            (None, ..) => {
                Examined::Unknown("the agent cannot use the tunnel: give it CAP_NET_RAW".to_owned())
            }
            _ => Examined::Unknown(format!(
                "the interface towards {backend} lacks the load balancer's program, or an address in the family of {}",
                to.vip.address
            )),
        }
    }

    /// Returns one VIP for each remote backend, family and kind of tunnel. It prefers one with slots, and then one with TCP.
    fn destinations<'a>(&self, plan: &'a NodePlan) -> Vec<Destination<'a>> {
        let mut best = BTreeMap::new();
        for part in plan.balancers.parts.iter().filter(|part| part.balances && !part.service.without_tunnel) {
            for target in
                part.targets.iter().filter(|one| !matches!(self.paths.get(&one.backend), Some(Path::Local)))
            {
                let Some(vip) = part.vips.get(target.vip as usize) else { continue };
                let key = (target.backend, vip.address.is_ipv6(), part.settings.is_gue);
                let rank = (target.healthy, vip.protocol == sluice_plan::protocol::TCP);
                if best.get(&key).is_none_or(|(known, _)| *known < rank) {
                    best.insert(
                        key,
                        (rank, Destination { part, vip, port: vip.port, backend: target.backend }),
                    );
                }
            }
        }
        best.into_values().map(|(_, to)| to).collect()
    }
}
