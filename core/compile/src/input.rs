use std::collections::BTreeSet;
use std::net::IpAddr;

use sluice_plan::{Failsafe, NodeSampling};
use sluice_policy::{Balancer, BgpPeer, Filter};

use crate::balance::{Drain, Drains, Rings, Vip};

/// Everything that the nodes of one class have to enforce, in any order.
#[derive(Clone, Debug, Default)]
pub struct ClassInput<'a> {
    pub filters: Vec<&'a Filter>,
    pub balancers: Vec<BalancerInput<'a>>,
    pub bgp_peers: Vec<&'a BgpPeer>,
    pub failsafe: Failsafe,
    /// Used only if an XdpProtection is among the filters.
    pub sampling: NodeSampling,
    /// Of nodes with backends, the outer sources that they accept: addresses of every node that balances.
    pub balancer_nodes: BTreeSet<IpAddr>,
}

/// A balancer that the class balances for or has backends of.
#[derive(Clone, Debug)]
pub struct BalancerInput<'a> {
    pub balancer: &'a Balancer,
    /// The nodes balance for it; otherwise they only have backends of it.
    pub balances: bool,
    /// The agreed ring of each virtual address ([`crate::balance::repair_all`]).
    pub rings: &'a Rings,
    /// The draining slots of those rings ([`crate::balance::advance`]).
    pub drains: &'a Drains,
    /// Backends that are known not to answer.
    pub unhealthy: BTreeSet<IpAddr>,
    /// Backends whose agent returns the packets of connections that they do not have.
    pub agents: BTreeSet<IpAddr>,
    /// See [`ServiceSettings::health_port`](sluice_plan::ServiceSettings::health_port).
    pub health_port: u16,
    /// The Service has no endpoint that takes new connections.
    pub is_empty: bool,
}

impl<'a> BalancerInput<'a> {
    /// Returns the input of a balancer whose backends are all healthy and whose slots are not draining.
    pub fn steady(balancer: &'a Balancer, balances: bool, rings: &'a Rings) -> BalancerInput<'a> {
        static NO_DRAINS: Drains = Drains::new();
        let (unhealthy, agents) = (BTreeSet::new(), BTreeSet::new());
        BalancerInput {
            balancer,
            balances,
            rings,
            drains: &NO_DRAINS,
            unhealthy,
            agents,
            health_port: 0,
            is_empty: false,
        }
    }

    pub(crate) fn drains_of(&self, vip: Vip) -> &'a [Drain] {
        self.drains.get(&vip).map_or(&[], Vec::as_slice)
    }
}
