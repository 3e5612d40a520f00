use std::collections::BTreeSet;
use std::net::IpAddr;

use sluice_balance::rings::{Drain, Drains, Rings, Vip};
use sluice_plan::{Failsafe, Maintenance, NodeSampling};
use sluice_policy::{AddressPool, Balancer, BgpPeer, Filter};

/// Everything that the nodes of one class have to enforce, in any order.
#[derive(Clone, Debug, Default)]
pub struct ClassInput<'a> {
    pub filters: Vec<&'a Filter>,
    pub balancers: Vec<BalancerInput<'a>>,
    pub bgp_peers: Vec<&'a BgpPeer>,
    pub failsafe: Failsafe,
    /// The nodes get the address sets of the cluster and of its subnets. Without them, the failsafe counts every peer as a stranger.
    pub has_built_in_sets: bool,
    /// Used only if an XdpProtection is among the filters.
    pub sampling: NodeSampling,
    /// The addresses of all balancing nodes, which backend nodes accept as tunnel sources.
    pub balancer_nodes: BTreeSet<IpAddr>,
}

/// A load balancer for which the class's nodes balance or act as backends.
#[derive(Clone, Debug)]
pub struct BalancerInput<'a> {
    pub balancer: &'a Balancer,
    /// Whether the nodes balance its traffic. Otherwise they are only backends.
    pub balances: bool,
    /// The committed ring of each VIP ([`sluice_balance::rings::repair_all`]).
    pub rings: &'a Rings,
    /// The draining slots of those rings ([`sluice_balance::rings::advance`]).
    pub drains: &'a Drains,
    /// Backends that fail their health checks.
    pub unhealthy: BTreeSet<IpAddr>,
    /// Backends whose agent returns the packets of connections that they do not have.
    pub agents: BTreeSet<IpAddr>,
    /// See [`LiveBackends::has_agentless_backend`](sluice_balance::rings::LiveBackends::has_agentless_backend).
    pub holds_udp_slots: bool,
    /// See [`ServiceSettings::health_port`](sluice_plan::ServiceSettings::health_port).
    pub health_port: u16,
    /// The Service has no endpoint that takes new connections.
    pub is_empty: bool,
    /// The cluster IP of a Service that is empty.
    pub cluster_ip: Option<IpAddr>,
    /// All pools, in the order in which they assign addresses.
    pub pools: &'a [AddressPool],
    pub maintenance: Maintenance,
}

impl<'a> BalancerInput<'a> {
    /// Returns the input of a balancer whose backends are all healthy and whose slots are not draining.
    pub fn steady(balancer: &'a Balancer, balances: bool, rings: &'a Rings) -> BalancerInput<'a> {
        static NO_DRAINS: Drains = Drains::new();
        let unhealthy = BTreeSet::new();
        let agents = BTreeSet::new();
        BalancerInput {
            balancer,
            balances,
            rings,
            drains: &NO_DRAINS,
            unhealthy,
            agents,
            holds_udp_slots: false,
            health_port: 0,
            is_empty: false,
            cluster_ip: None,
            pools: &[],
            maintenance: Maintenance::default(),
        }
    }

    /// Whether the plan's ring gives the VIP's draining slots to their previous backends, instead of listing the drains.
    pub(crate) fn holds_slots_of(&self, vip: Vip) -> bool {
        self.holds_udp_slots && vip.is_udp()
    }

    pub(crate) fn drains_of(&self, vip: Vip) -> &'a [Drain] {
        self.drains.get(&vip).map_or(&[], Vec::as_slice)
    }
}
