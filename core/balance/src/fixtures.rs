//! Builders for the unit tests.

use std::net::IpAddr;

use sluice_plan::{BalancerPart, BalancerTables, NodePlan, TargetRef, VipRef};
use sluice_policy::{Backend, Balancer, BalancerOptions, VipPort};

use crate::view::View;

pub const VIP: &str = "192.0.2.10";
pub const BACKEND: &str = "192.0.2.7";

pub fn ip(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

/// Returns a node that balances [`VIP`] to [`BACKEND`].
pub fn view(edit: impl FnOnce(&mut BalancerPart)) -> View {
    let mut plan = NodePlan::default();
    let mut part = BalancerPart { balances: true, ..BalancerPart::default() };
    part.vips.push(VipRef { address: ip(VIP), port: 80, protocol: 6, name: "http".into() });
    part.targets.push(TargetRef { vip: 0, backend: ip(BACKEND), healthy: true });
    edit(&mut part);
    plan.balancers.parts.push(part);
    View { plan: plan.into(), ..View::default() }
}

/// Returns a Service with two backends.
pub fn service() -> Balancer {
    Balancer {
        object: Default::default(),
        created: 1,
        nodes: Default::default(),
        interfaces: Default::default(),
        addresses: vec![ip(VIP)],
        ports: vec![VipPort { name: "http".to_owned(), protocol: 6, port: 80, end_port: None }],
        backends: [BACKEND, "192.0.2.8"].map(|address| Backend { address: ip(address), weight: 1 }).into(),
        slots: 256,
        health_check: None,
        options: BalancerOptions { service: Some("shop".to_owned()), ..BalancerOptions::default() },
    }
}

/// Returns a ring for the first port, with one slot that [`BACKEND`] owns.
pub fn one_slot() -> BalancerTables {
    let vips = vec![0; size_of::<sluice_abi::VipKey>() + size_of::<sluice_abi::Vip>()];
    BalancerTables { vips, ring: vec![0; 4], targets: crate::checks::to_abi(ip(BACKEND)).into() }
}
