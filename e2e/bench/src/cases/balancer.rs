//! Benchmark cases for a load balancer with 100 backends.

use std::net::{IpAddr, Ipv4Addr};

use etherparse::PacketBuilder;
use sluice_datapath::bench::{Flows, Foreign, Repeatable};
use sluice_datapath::test_run::XdpAction;
use sluice_e2e::oracle::{Node, balancer_alone};
use sluice_e2e::packets::place;
use sluice_e2e::packets::typical::{DESTINATION, MAC, tcp};
use sluice_interpret::Service;
use sluice_plan::Drain;
use sluice_policy::Backend;

use super::{Label, Packet, Program, Row, Setup, Subject};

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
        new_owner("old flow", Vec::new(), XdpAction::Tx)?,
        new_owner("new flow", vec![answer()?], XdpAction::Pass)?,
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

/// The balancing node has just taken all slots from another backend. It has answered the flow if it has `sent` a frame.
fn new_owner(name: &'static str, sent: Vec<Vec<u8>>, expected: XdpAction) -> anyhow::Result<Subject> {
    let own = IpAddr::from(place::NODE4);
    let previous = Vec::from_iter(backends().take(1));
    let mut balancer = node()?.world.services.remove(0).balancer;
    balancer.backends =
        vec![Backend { address: own, weight: 1 }, Backend { address: previous[0], weight: 0 }];
    let mut node = Node::new(vec![], vec![Service::all_healthy(balancer)])?;
    node.world.node_addresses = vec![own];
    let settings = &mut node.plan.balancers.parts[0].settings;
    settings.agents = vec![own, previous[0]];
    settings.agents.sort();
    settings.drains = vec![Drain { vip: 0, previous, slots: (0..SLOTS).collect() }];
    Ok(Subject {
        name: "balancer, draining to this node".into(),
        program: Program::Backend { node: Box::new(node), sent },
        packets: vec![Packet::new(name, tcp(place::VIP4.octets()), Flows::One, expected)],
    })
}

/// Returns a backend's answer to the frame of [`tcp`].
fn answer() -> anyhow::Result<Vec<u8>> {
    let header = PacketBuilder::ethernet2(MAC, MAC).ipv4(place::VIP4.octets(), place::CLIENT4.octets(), 64);
    let mut frame = Vec::new();
    header.tcp(80, 40_000, 1, 1024).ack(1).write(&mut frame, &[0; 46])?;
    Ok(frame)
}

/// The row of the program that a backend runs at egress, after the flow recorder.
pub fn outgoing() -> anyhow::Result<Row> {
    Ok(Row {
        label: Label { name: "backend's program at egress, outgoing TCP".into(), ours: true, bar: None },
        frame: answer()?,
        program: Repeatable::backend_egress()?,
        empty: Repeatable::empty()?,
        expected: XdpAction::Pass,
        sampler: None,
        setup: Setup::default(),
    })
}
