//! Benchmark cases for filters of zero to ten thousand rules.

use std::net::Ipv4Addr;

use sluice_address_set::AddressSet;
use sluice_datapath::bench::{Flow, Flows, Repeatable};
use sluice_datapath::test_run::XdpAction;
use sluice_e2e::oracle::Node;
use sluice_e2e::oracle::build::{destination_ports, filter, from, rule};
use sluice_e2e::packets::typical::udp;
use sluice_policy::{Action, Filter, LimitKey, Match, Rate, RateLimit, Rule};

use super::{Bar, Label, Packet, Row, Subject, loaded};

const UDP: u8 = 17;
/// No source reaches this rate. Charging a bucket costs more than finding it empty.
const UNREACHED: u64 = 100_000_000;

pub fn subjects() -> anyhow::Result<Vec<Subject>> {
    let address = from(&[&format!("{}/32", Ipv4Addr::from(source(0)))], &[]);
    let mut subjects = vec![
        Subject::new("no policy", Node::new(vec![], vec![])?, vec![miss()]),
        Subject::new("1 rule, UDP port", one_port(port(0))?, vec![hit("hit", 0), miss()]),
        // The difference between two copies of one program is the error of comparing programs.
        Subject::new("1 rule, UDP port, second copy", one_port(port(0))?, vec![hit("hit", 0)]),
        Subject::new(
            "1 rule, source",
            alone(vec![rule("one", Action::Drop, address)])?,
            vec![hit("hit", 0), miss()],
        ),
    ];
    let rules = |number| alone((0..number).map(five_tuple).collect());
    let packets = |number: u16| vec![hit("first", 0), hit("last", number - 1), miss()];
    subjects.push(Subject::new("1 rule", rules(1)?, vec![hit("hit", 0), miss()]));
    subjects.push(Subject::new("10 rules", rules(10)?, packets(10)));
    subjects.push(Subject::new("100 rules", rules(100)?, packets(100)));
    subjects.push(Subject::new("10,000 rules", ten_thousand()?, ten_thousand_packets()));
    subjects.push(Subject::new("rate limit per source", limited(UNREACHED, None)?, vec![many_sources()]));
    let within = many_sources().at_most_rows(1.1, "rate limit per source, 10,000 sources");
    subjects.push(Subject::new("rate limit with bans", limited(UNREACHED, Some(3_600))?, vec![within]));
    subjects.push(Subject::new(
        "rate limit with a ban",
        limited(1, Some(3_600))?,
        vec![hit("banned source", 0)],
    ));
    Ok(subjects)
}

/// Returns the row that shows the cost of the root program. The other rows leave the root out.
pub fn behind_root(ingress: u32) -> anyhow::Result<Row> {
    let Packet { frame, flows, expected, .. } = hit("hit", 0);
    let program = loaded(&one_port(port(0))?, ingress)?;
    let bar = Some(Bar::Above(0.15, "1 rule, UDP port, hit".to_owned()));
    Ok(Row {
        label: Label { name: "1 rule, UDP port, behind the root, hit".to_owned(), ours: true, bar },
        program: Repeatable::wrapped_behind_root(program.program_fd(), &frame, &flows)?,
        empty: Repeatable::wrapped_empty(&frame, &flows)?,
        frame,
        expected,
        sampler: None,
        setup: super::Setup::default(),
    })
}

/// Drops UDP to a port.
pub fn one_port(port: u16) -> anyhow::Result<Node> {
    alone(vec![rule("one", Action::Drop, with_protocol(destination_ports(&[(port, port)])))])
}

fn alone(rules: Vec<Rule>) -> anyhow::Result<Node> {
    Node::new(vec![filter("edge", Action::Pass, rules)], vec![])
}

/// Returns a UDP rule with a distinct source network and destination port for each number.
fn five_tuple(number: u16) -> Rule {
    let matches = Match {
        sources: from(&[&format!("198.18.{number}.0/24")], &[]).sources,
        ..with_protocol(destination_ports(&[(port(number), port(number))]))
    };
    rule(&format!("rule-{number}"), Action::Drop, matches)
}

/// Returns a node with ten filters of a thousand rules. Each rule matches a source network, a protocol and a port range.
pub fn ten_thousand() -> anyhow::Result<Node> {
    let rules: Vec<Rule> = (0..10_000)
        .map(|number| {
            let matches = Match {
                sources: from(&[&format!("{}/24", network(number))], &[]).sources,
                ..with_protocol(destination_ports(&[(first_port(number), first_port(number) + 99)]))
            };
            rule(&format!("rule-{number}"), Action::Drop, matches)
        })
        .collect();
    let filters = rules.chunks(1000).zip(0..).map(|(rules, number)| Filter {
        priority: -number,
        ..filter(
            &format!("edge-{number}"),
            if number == 9 { Action::Pass } else { Action::Next },
            rules.to_vec(),
        )
    });
    Node::new(filters.collect(), vec![])
}

fn ten_thousand_packets() -> Vec<Packet> {
    let flow = |number: u32| Flow {
        source: (network(number).to_bits() | number & 0xff).to_be_bytes(),
        source_port: (40_000 + (number % 1000) as u16).to_be_bytes(),
        destination_port: (first_port(number) + (number % 100) as u16).to_be_bytes(),
    };
    let frame = udp([198, 19, 0, 7], 53);
    let hits = Flows::Some((0..10_000).map(flow).collect());
    let one = udp(network(7000).octets(), first_port(7000));
    vec![
        Packet::new("one rule hits", one, Flows::One, XdpAction::Drop),
        Packet::new("random rule hits", frame.clone(), hits, XdpAction::Drop),
        Packet::new("random source, no match", frame, Flows::Many, XdpAction::Pass),
    ]
}

fn network(number: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(number.wrapping_mul(0x9e37_79b1) & 0xffff_ff00)
}

fn first_port(number: u32) -> u16 {
    1000 + (number % 500) as u16 * 100
}

fn limited(per_second: u64, ban_seconds: Option<u32>) -> anyhow::Result<Node> {
    let limit = RateLimit {
        rate: Rate::PacketsPerSecond(per_second),
        burst: per_second,
        per: LimitKey::Source,
        ban_seconds,
    };
    let mut node = alone(vec![rule("limit", Action::RateLimit(limit), with_protocol(Match::default()))])?;
    let cluster = AddressSet::collect(["10.80.0.0/16".parse()?]);
    node.world.sets.extend(node.plan.sets.iter().map(|name| (name.clone(), cluster.clone())));
    Ok(node)
}

fn many_sources() -> Packet {
    let source = |number: u32| (0xc612_0000 + number).to_be_bytes();
    let [source_port, destination_port] = [40_000u16, port(0)].map(u16::to_be_bytes);
    let flow = |number| Flow { source: source(number), source_port, destination_port };
    let flows = Flows::Some((0..10_000).map(flow).collect());
    Packet::new("10,000 sources", udp([198, 18, 0, 7], port(0)), flows, XdpAction::Pass)
}

fn with_protocol(matches: Match) -> Match {
    Match { protocols: vec![UDP], ..matches }
}

fn source(number: u16) -> [u8; 4] {
    [198, 18, number as u8, 7]
}

pub fn port(number: u16) -> u16 {
    1000 + 2 * number
}

pub fn hit(name: &'static str, number: u16) -> Packet {
    Packet::new(name, udp(source(number), port(number)), Flows::One, XdpAction::Drop)
}

pub fn miss() -> Packet {
    Packet::new("no match", udp([198, 19, 0, 7], 53), Flows::One, XdpAction::Pass)
}
