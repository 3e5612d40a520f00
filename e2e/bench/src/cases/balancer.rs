//! Benchmark cases for a load balancer with 100 backends.

use std::net::{IpAddr, Ipv4Addr};

use sluice_datapath::bench::{Flows, Foreign};
use sluice_datapath::test_run::XdpAction;
use sluice_e2e::oracle::{Node, balancer_alone};
use sluice_e2e::packets::place;
use sluice_e2e::packets::typical::{DESTINATION, tcp};
use sluice_interpret::Service;
use sluice_plan::Drain;
use sluice_policy::Backend;

use super::{Packet, Program, Subject};

const SLOTS: u32 = 65_536;

pub fn subjects() -> anyhow::Result<Vec<Subject>> {
    let vip = place::VIP4.octets();
    let hot = || Packet::new("hot flow", tcp(vip), Flows::One, XdpAction::Tx);
    let steady = vec![
        hot(),
        Packet::new("new flow each", tcp(vip), Flows::Many, XdpAction::Tx),
        Packet::new("no VIP", tcp(DESTINATION), Flows::One, XdpAction::Pass),
    ];
    let draining = |name| Packet::new(name, tcp(place::VIP4.octets()), Flows::One, XdpAction::Tx);
    Ok(vec![
        Subject::new("balancer", node()?, steady),
        Subject::new("balancer, draining slot", with_drains(true)?, vec![draining("backend with agent")]),
        Subject::new("balancer, draining slot", with_drains(false)?, vec![draining("backend without agent")]),
        Subject {
            name: "only room for a tunnel header".into(),
            program: Program::Foreign(Foreign::growing()?),
            packets: vec![hot()],
        },
    ])
}

fn backends() -> impl Iterator<Item = IpAddr> {
    (1..=100).map(|number| Ipv4Addr::new(10, 20, 0, number).into())
}

/// One IPv4 VIP with 80/TCP and the default ring.
pub fn node() -> anyhow::Result<Node> {
    let mut balancer = balancer_alone()?.world.services.remove(0).balancer;
    (balancer.addresses, balancer.slots) = (vec![place::VIP4.into()], SLOTS);
    balancer.ports.truncate(1);
    balancer.backends = backends().map(|address| Backend { address, weight: 1 }).collect();
    Node::new(vec![], vec![Service::all_healthy(balancer)])
}

fn with_drains(has_agents: bool) -> anyhow::Result<Node> {
    let mut node = node()?;
    let settings = &mut node.plan.balancers.parts[0].settings;
    settings.drains =
        vec![Drain { vip: 0, previous: backends().take(1).collect(), slots: (0..SLOTS).collect() }];
    settings.agents = backends().filter(|_| has_agents).collect();
    Ok(node)
}
