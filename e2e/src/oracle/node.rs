//! Describes a node under test: its policies and their context.

use std::collections::BTreeSet;
use std::net::IpAddr;

use anyhow::Context;
use sluice_balance::rings::{Rings, repair_all};
use sluice_compile::{BalancerInput, ClassInput, compile};
use sluice_interpret::{ControlPeer, Failsafe, NodeContext, Service, Sets};
use sluice_plan::{
    ControlEndpoint, Exception, FailsafeEntry, NEVER_BANNED, NODE_SUBNETS, NodePlan, PortScope,
};
use sluice_policy::{Filter, Hook};

use crate::packets::place;

/// High enough for a test that sends as fast as it can.
const UNREACHED_RATE: u32 = 1_000_000;

#[derive(Clone, Debug)]
pub struct Node {
    pub world: NodeContext,
    pub plan: NodePlan,
}

impl Node {
    /// Builds a node on which no source exceeds the failsafe rate.
    pub fn new(filters: Vec<Filter>, services: Vec<Service>) -> anyhow::Result<Node> {
        Self::with_sets(filters, services, Sets::new())
    }

    /// As [`Node::new`], with the address sets that the filters name.
    pub fn with_sets(filters: Vec<Filter>, services: Vec<Service>, sets: Sets) -> anyhow::Result<Node> {
        Self::with_rate(filters, services, sets, UNREACHED_RATE)
    }

    /// Builds a node on which every source exceeds the failsafe rate.
    pub fn above_the_rate(filters: Vec<Filter>, services: Vec<Service>, sets: Sets) -> anyhow::Result<Node> {
        Self::with_rate(filters, services, sets, 0)
    }

    fn with_rate(
        filters: Vec<Filter>,
        services: Vec<Service>,
        mut sets: Sets,
        rate: u32,
    ) -> anyhow::Result<Node> {
        for (name, prefixes) in [(NEVER_BANNED, place::TRUSTED), (NODE_SUBNETS, place::SUBNETS)] {
            let prefixes = prefixes.iter().map(|prefix| prefix.parse::<ipnet::IpNet>().expect("a prefix"));
            sets.entry(name.to_owned()).or_insert_with(|| prefixes.collect());
        }
        let mut world = NodeContext {
            queue: 0,
            hook: filters.first().map_or(Hook::Xdp, |filter| filter.hook),
            failsafe: None,
            filters,
            services,
            node_addresses: vec![place::NODE4.into(), place::NODE6.into()],
            default_route: Vec::new(),
            outward: Vec::new(),
            connections: BTreeSet::new(),
            sets,
        };
        let plan = plan(&world, failsafe(rate)).context("these policies do not compile")?;
        world.failsafe = Some(for_interpreter(&plan.failsafe));
        Ok(Node { world, plan })
    }

    /// Turns built-in failsafe exceptions off, for both the kernel and the interpreter.
    pub fn disable(&mut self, exceptions: &[Exception]) {
        self.plan.failsafe.disabled.extend(exceptions);
        self.world.failsafe = Some(for_interpreter(&self.plan.failsafe));
    }

    /// The same node with other filters.
    pub fn with_filters(&self, filters: Vec<Filter>) -> anyhow::Result<Node> {
        let NodeContext { services, sets, .. } = self.world.clone();
        Self::with_rate(filters, services, sets, self.plan.failsafe.packets_per_second)
    }
}

fn failsafe(rate: u32) -> sluice_plan::Failsafe {
    let peer = |address: IpAddr| ControlEndpoint { address, port: place::PEER_PORT };
    let ports = [(22, 6), (10250, 6), (6443, 6), (9443, 6), (9443, 17)];
    let scoped = |port, scope| FailsafeEntry { scope, ..FailsafeEntry::open(port, 6) };
    let limited = FailsafeEntry {
        sources: place::ADMINS.iter().map(|prefix| prefix.parse().expect("a prefix")).collect(),
        ..FailsafeEntry::open(place::ADMIN_PORT, 6)
    };
    sluice_plan::Failsafe {
        ports: ports
            .map(|(port, protocol)| FailsafeEntry::open(port, protocol))
            .into_iter()
            .chain([
                limited,
                scoped(place::TRUSTED_PORT, PortScope::Trusted),
                scoped(place::SUBNET_PORT, PortScope::Subnets),
            ])
            .collect(),
        packets_per_second: rate,
        burst: rate,
        control_endpoints: vec![peer(place::PEER4.into()), peer(place::PEER6.into())],
        ..sluice_plan::Failsafe::default()
    }
}

fn for_interpreter(failsafe: &sluice_plan::Failsafe) -> Failsafe {
    let peers = failsafe.control_endpoints.iter();
    Failsafe {
        ports: failsafe.ports.clone(),
        assumes_own_addresses: false,
        within_rate: failsafe.packets_per_second > 0,
        control_peers: peers.map(|peer| ControlPeer { address: peer.address, port: peer.port }).collect(),
        disabled: failsafe.disabled.clone(),
    }
}

fn plan(world: &NodeContext, failsafe: sluice_plan::Failsafe) -> anyhow::Result<NodePlan> {
    let unhealthy: Vec<BTreeSet<IpAddr>> = world.services.iter().map(unhealthy).collect();
    let rings: Vec<Rings> = world
        .services
        .iter()
        .zip(&unhealthy)
        .map(|(service, unhealthy)| repair_all(&Rings::default(), &service.balancer, unhealthy))
        .collect();
    let balancers = world.services.iter().zip(&rings).zip(unhealthy);
    let input = ClassInput {
        bgp_peers: Vec::new(),
        sampling: Default::default(),
        filters: world.filters.iter().collect(),
        balancers: balancers
            .map(|((service, rings), unhealthy)| BalancerInput {
                unhealthy,
                ..BalancerInput::steady(&service.balancer, true, rings)
            })
            .collect(),
        failsafe,
        has_built_in_sets: true,
        balancer_nodes: world.node_addresses.iter().copied().collect(),
    };
    Ok(compile(&input)?)
}

fn unhealthy(service: &Service) -> BTreeSet<IpAddr> {
    let backends = service.balancer.backends.iter().map(|backend| backend.address);
    backends.filter(|address| !service.healthy.contains(address)).collect()
}
