//! A balancer's plan, and nodes that run it as the balancer or as a backend.

use std::collections::BTreeSet;
use std::net::IpAddr;

use sluice_abi::{Counted, HopState, NextHop, Stat};
use sluice_balance::rings::{Rings, repair_all};
use sluice_compile::{BalancerInput, ClassInput, compile};
use sluice_datapath::load::{LoadSpec, Loaded};
use sluice_datapath::{BalancerMask, CounterNames, Site};
use sluice_plan::NodePlan;
use sluice_policy::{Backend, Balancer, BalancerOptions, ObjectRef, VipPort};

use super::frames::*;
use super::loaded_with;

pub const VIP_V4: &str = "203.0.113.10";
pub const VIP_V6: &str = "2001:db8::10";
pub const BALANCER: [&str; 2] = ["10.0.0.100", "2001:db8:a::1"];
pub const BACKENDS: [&str; 3] = ["10.0.0.1", "10.0.0.2", "2001:db8:b::1"];

pub fn ip(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

pub fn address(text: &str) -> [u8; 16] {
    match ip(text) {
        IpAddr::V4(v4) => v4.to_ipv6_mapped().octets(),
        IpAddr::V6(v6) => v6.octets(),
    }
}

/// Both VIPs with 80/TCP, 53/UDP and 8000-8099/TCP.
pub fn balancer(backends: &[(&str, u16)]) -> Balancer {
    let port = |name: &str, protocol, port, end_port| VipPort { name: name.into(), protocol, port, end_port };
    Balancer {
        object: ObjectRef { name: "web".into(), ..ObjectRef::default() },
        created: 0,
        nodes: Default::default(),
        interfaces: Default::default(),
        addresses: vec![ip(VIP_V4), ip(VIP_V6)],
        ports: vec![port("http", 6, 80, None), port("dns", 17, 53, None), port("range", 6, 8000, Some(8099))],
        backends: backends
            .iter()
            .map(|&(address, weight)| Backend { address: ip(address), weight })
            .collect(),
        slots: 256,
        health_check: None,
        options: BalancerOptions::default(),
    }
}

pub fn plan_of(balancer: &Balancer) -> NodePlan {
    let rings = repair_all(&Rings::new(), balancer, &BTreeSet::new());
    let balancers = vec![BalancerInput::steady(balancer, true, &rings)];
    compile(&ClassInput { balancers, balancer_nodes: BALANCER.map(ip).into(), ..ClassInput::default() })
        .expect("a plan")
}

/// Two IPv4 backends at 3:1, and one IPv6 backend.
pub fn plan() -> NodePlan {
    plan_of(&balancer(&[(BACKENDS[0], 3), (BACKENDS[1], 1), (BACKENDS[2], 1)]))
}

pub fn hop() -> NextHop {
    NextHop {
        destination_mac: [2, 0, 0, 0, 0, 0xaa],
        source_mac: [2, 0, 0, 0, 0, 0xbb],
        mtu: 1500,
        state: HopState::Resolved as u8,
        ..NextHop::default()
    }
}

pub struct Node {
    pub loaded: Loaded,
    pub plan: NodePlan,
    spec: LoadSpec,
}

impl Node {
    /// A node that balances, reaches every backend by `hop`, and has these backend addresses itself.
    pub fn balancer(plan: &NodePlan, hop: NextHop, own: &[&str]) -> Node {
        Node::new(plan, LoadSpec::everything(plan), hop, own)
    }

    pub fn backend(plan: &NodePlan, own: &[&str]) -> Node {
        Node::new(plan, LoadSpec { balancers: BalancerMask::NONE, ..LoadSpec::everything(plan) }, hop(), own)
    }

    pub fn new(plan: &NodePlan, spec: LoadSpec, hop: NextHop, own: &[&str]) -> Node {
        let mut node = Node { loaded: loaded_with(plan, spec.clone()), plan: plan.clone(), spec };
        node.update(plan, hop, own);
        node
    }

    /// Replaces the image, and keeps the program and its state.
    pub fn update(&mut self, plan: &NodePlan, hop: NextHop, own: &[&str]) {
        let hop = |backend: IpAddr| {
            (backend, NextHop { source: address(BALANCER[usize::from(backend.is_ipv6())]), ..hop })
        };
        let next_hops = plan.balancers.parts[0].targets.iter().map(|target| hop(target.backend)).collect();
        let site = Site { addresses: own.iter().map(|own| ip(own)).collect(), next_hops, ..Site::default() };
        self.loaded.put_balancers(plan, &self.spec, &site).expect("an image");
        self.plan = plan.clone();
    }

    pub fn backend_of(&self, target: u32) -> IpAddr {
        self.plan.balancers.parts[0].targets[target as usize].backend
    }

    pub fn stat(&self, stat: Stat) -> u64 {
        self.loaded.staged_stat(stat).expect("a statistic")
    }

    pub fn counted(&self, name: &str, counted: Counted) -> u64 {
        let CounterNames { entries, vips, targets, addresses, .. } =
            CounterNames::of(&self.plan).expect("names");
        let slot = [entries, vips, targets, addresses].concat().iter().position(|key| key.name == name);
        self.loaded
            .staged_counter(slot.expect("a counter of that name") as u32, counted)
            .expect("a counter")
            .packets
    }
}

pub fn to_vip() -> V4 {
    V4 { destination: VIP_V4, class: 0xb9, ..V4 }
}

pub fn to_vip_v6() -> V6 {
    V6 { destination: VIP_V6, class: 0xb9, ..V6 }
}
