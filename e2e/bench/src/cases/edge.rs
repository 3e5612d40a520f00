//! Benchmark cases for a realistic edge node: the example filter, a block list, a protection and a load balancer.

use std::net::IpAddr;

use ipnet::IpNet;
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde_json::json;
use sluice_address_set::AddressSet;
use sluice_datapath::bench::{Flow, Flows};
use sluice_datapath::test_run::XdpAction;
use sluice_e2e::oracle::Node;
use sluice_e2e::oracle::build::{admitted, audited, filter, rule};
use sluice_e2e::packets::place;
use sluice_e2e::packets::typical::{DESTINATION, tcp};
use sluice_frames::{Ipv4, icmp, tag, udp_of};
use sluice_policy::{Action, Filter, LimitKey, Match, PrefixSet, Rate, RateLimit, Rule};

use super::sets::non_members_v4;
use super::xdp_filter::address;
use super::{Packet, Program, Subject, balancer};

const BLOCKED: u32 = 100_000;
/// The offset of the TCP flags in a frame.
const FLAGS: usize = 47;
const SYN: u8 = 0x02;
const MORE_FRAGMENTS: u16 = 0x2000;

pub fn subjects() -> anyhow::Result<Vec<Subject>> {
    let blocked: AddressSet = (0..BLOCKED).map(|number| IpNet::from(IpAddr::from(address(number)))).collect();
    let flow = |source: std::net::Ipv4Addr| Flow {
        source: source.octets(),
        source_port: [0x9c, 0x40],
        destination_port: [0, 80],
    };
    let clients = non_members_v4(&mut StdRng::seed_from_u64(1), &blocked).into_iter();
    let clients =
        Flows::Some(clients.filter(|client| !client.is_documentation()).take(10_000).map(flow).collect());
    let subject = |name: &str, added: Vec<Rule>, watches_drops, packets| {
        let program =
            Program::Sampled { node: Box::new(node(&blocked, added)?), watches_drops, sent: Vec::new() };
        anyhow::Ok(Subject { name: name.to_owned(), program, packets })
    };
    let to_node = || Packet::new("TCP to the node", tcp(DESTINATION), Flows::One, XdpAction::Pass);
    let syn = |name, flows| {
        Packet::new(name, sluice_frames::patched(tcp(DESTINATION), FLAGS, &[SYN]), flows, XdpAction::Pass)
    };
    let plain = vec![
        to_node(),
        Packet { name: "TCP to the node, 10,000 sources", flows: clients.clone(), ..to_node() },
        Packet::new("TCP to the VIP", tcp(place::VIP4.octets()), Flows::One, XdpAction::Tx),
    ];
    // The rate is never reached, because charging a bucket costs more than finding it empty.
    let limit = RateLimit {
        rate: Rate::PacketsPerSecond(100_000_000),
        burst: 100_000_000,
        per: LimitKey::Source,
        ban_seconds: None,
    };
    let limit = rule(
        "syn",
        Action::RateLimit(limit),
        admitted(json!({"protocols": ["TCP"], "tcpFlags": {"set": ["SYN"], "unset": ["ACK"]}})),
    );
    let web =
        |action| rule("web", action, admitted(json!({"protocols": ["TCP"], "destinationPorts": ["80"]})));
    let others = vec![rule("icmp", Action::Drop, protocol(1)), rule("gre", Action::Drop, protocol(47))];
    Ok(vec![
        subject("edge", vec![], false, plain)?,
        subject(
            "edge with a SYN limit",
            vec![limit],
            false,
            vec![syn("SYN", Flows::One), syn("SYN, 10,000 sources", clients)],
        )?,
        subject("edge with a Count rule", vec![web(Action::Count)], false, vec![to_node()])?,
        subject("edge with an Audit rule", vec![audited(web(Action::Drop))], false, vec![to_node()])?,
        subject("edge while drops runs", vec![], true, vec![to_node(), udp_flood()])?,
        subject("edge with rules for ICMP and GRE", others, false, floods())?,
    ])
}

/// `added` follows the example's rules. A protection without mitigations has no rules, and only turns sampling on.
fn node(blocked: &AddressSet, added: Vec<Rule>) -> anyhow::Result<Node> {
    let mut filters = crate::policy::example_filters()?;
    filters[0].rules.extend(added);
    let sources = Some(PrefixSet { sets: vec!["blocked".to_owned()], ..PrefixSet::default() });
    let listed = rule("blocked", Action::Drop, Match { sources, ..Match::default() });
    filters.push(Filter {
        priority: filters[0].priority + 1,
        ..filter("block-list", Action::Next, vec![listed])
    });
    Node::with_sets(
        filters,
        balancer::node()?.world.services,
        [("blocked".to_owned(), blocked.clone())].into(),
    )
}

fn protocol(number: u8) -> Match {
    Match { protocols: vec![number], ..Match::default() }
}

fn udp_flood() -> Packet {
    Packet::new(
        "UDP flood",
        Ipv4::default().frame(17, &udp_of(40_000, 5000, 58)),
        Flows::One,
        XdpAction::Drop,
    )
}

fn floods() -> Vec<Packet> {
    let frame =
        |protocol, fragment, payload: &[u8]| Ipv4 { fragment, ..Ipv4::default() }.frame(protocol, payload);
    let others = [
        ("first fragments", frame(17, MORE_FRAGMENTS, &udp_of(123, 40_000, 1400)[..64])),
        ("later fragments", frame(17, 185, &[0; 66])),
        ("ICMP flood", frame(1, 0, &[icmp(8, 0), vec![0; 58]].concat())),
        ("GRE flood", frame(47, 0, &[0; 66])),
        ("UDP flood with a VLAN tag", tag(0x8100, 100, &udp_flood().frame)),
    ];
    let others = others.map(|(name, frame)| Packet::new(name, frame, Flows::One, XdpAction::Drop));
    [udp_flood()].into_iter().chain(others).collect()
}
