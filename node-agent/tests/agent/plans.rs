//! Compiled plans for the tests to send to the agent.

use std::collections::BTreeSet;
use std::time::Duration;

use sluice_balance::rings::{Rings, repair_all};
use sluice_compile::{BalancerInput, ClassInput, compile};
use sluice_plan::NodePlan;
use sluice_policy::{
    Action, AttachMode, Backend, Balancer, Filter, HealthCheck, Hook, Interfaces, LaterFragments, Malformed,
    Mark, Match, Mode, NodeSelector, ObjectRef, PortRange, PrefixSet, Rule, Sparing, VipPort,
};

pub const VIP: &str = "203.0.113.10";

/// Drops ICMP on the interface.
pub fn drops_ping(generation: i64, interface: &str) -> NodePlan {
    drops(generation, interface, Match { protocols: vec![1], ..Match::default() })
}

/// Drops ICMP in native XDP, so it cannot fall back to tc.
pub fn drops_ping_natively(interface: &str) -> NodePlan {
    let icmp = Match { protocols: vec![1], ..Match::default() };
    compile_filter(&Filter {
        attach: AttachMode::Native,
        ..filter(1, interface, "no-ping", Action::Drop, icmp)
    })
}

/// Drops every packet that the failsafe does not match.
pub fn drops_all(interface: &str) -> NodePlan {
    drops(1, interface, Match::default())
}

/// Drops packets whose source address is in the set.
pub fn drops_set(interface: &str, set: &str) -> NodePlan {
    let sources = PrefixSet { sets: vec![set.into()], ..PrefixSet::default() };
    drops(1, interface, Match { sources: Some(sources), ..Match::default() })
}

fn drops(generation: i64, interface: &str, matches: Match) -> NodePlan {
    compile_filter(&filter(generation, interface, "no-ping", Action::Drop, matches))
}

/// Drops TCP to the ports, except for established connections.
pub fn closes_ports(interface: &str, ports: &[u16]) -> NodePlan {
    let matches = Match {
        protocols: vec![6],
        destination_ports: ports.iter().map(|&port| PortRange { first: port, last: port }).collect(),
        ..Match::default()
    };
    compile_filter(&Filter {
        allow_established: true,
        ..filter(1, interface, "closed", Action::Drop, matches)
    })
}

/// Marks ICMP on the interface.
pub fn marks_ping(interface: &str) -> NodePlan {
    let mark = Action::Mark(Mark { value: 1, mask: 1 });
    compile_filter(&filter(1, interface, "mark-ping", mark, Match { protocols: vec![1], ..Match::default() }))
}

fn filter(generation: i64, interface: &str, rule: &str, action: Action, matches: Match) -> Filter {
    let rule = Rule {
        name: rule.into(),
        action,
        mode: Mode::Enforce,
        sparing: Sparing::Nothing,
        logging: Default::default(),
        later_fragments: LaterFragments::NoMatch,
        matches,
    };
    Filter {
        object: ObjectRef {
            kind: "XdpFilter".into(),
            namespace: String::new(),
            name: "edge".into(),
            uid: "uid-edge".into(),
            generation,
        },
        nodes: NodeSelector::default(),
        interfaces: Interfaces { names: vec![interface.into()], ..Interfaces::default() },
        attach: AttachMode::Auto,
        hook: Hook::Xdp,
        mode: Mode::Enforce,
        priority: 0,
        default_action: Action::Next,
        malformed: Malformed::Pass,
        allow_established: false,
        expires: None,
        rollout: None,
        steering: Vec::new(),
        upstream: None,
        standby: None,
        rules: vec![rule].into(),
    }
}

fn compile_filter(filter: &Filter) -> NodePlan {
    compile(&ClassInput { filters: vec![filter], ..ClassInput::default() }).expect("the plan compiles")
}

/// Balances port 80 of [`VIP`] to one backend, with a health check on port 8080. If `balances` is false, the node is
/// only a backend.
pub fn balances(interface: &str, backend: &str, balances: bool) -> NodePlan {
    compile_balancer(&balancer(interface, backend), balances)
}

/// Balances port 80 of these VIPs on `wan`, without a health check.
pub fn balances_vips(vips: &[&str], backend: &str, balances: bool) -> NodePlan {
    let addresses = vips.iter().map(|vip| vip.parse().expect("the address is valid")).collect();
    compile_balancer(&Balancer { addresses, health_check: None, ..balancer("wan", backend) }, balances)
}

fn balancer(interface: &str, backend: &str) -> Balancer {
    Balancer {
        object: ObjectRef {
            kind: "XdpLoadBalancer".into(),
            namespace: "default".into(),
            name: "web".into(),
            uid: "uid-web".into(),
            generation: 1,
        },
        created: 0,
        nodes: NodeSelector::default(),
        interfaces: Interfaces { names: vec![interface.into()], ..Interfaces::default() },
        addresses: vec![VIP.parse().expect("the address is valid")],
        ports: vec![VipPort { name: "http".into(), protocol: 6, port: 80, end_port: None }],
        backends: vec![Backend { address: backend.parse().expect("the address is valid"), weight: 1 }],
        slots: 256,
        health_check: Some(HealthCheck {
            port: 8080,
            interval: Duration::from_millis(100),
            timeout: Duration::from_millis(500),
            rise: 2,
            fall: 3,
            probe: Default::default(),
        }),
        options: Default::default(),
    }
}

fn compile_balancer(balancer: &Balancer, balances: bool) -> NodePlan {
    let rings = repair_all(&Rings::default(), balancer, &BTreeSet::new());
    let input = BalancerInput::steady(balancer, balances, &rings);
    compile(&ClassInput { balancers: vec![input], ..ClassInput::default() }).expect("the plan compiles")
}
