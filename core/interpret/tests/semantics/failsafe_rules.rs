//! Tests which rules apply at the failsafe's ports, and to whom.

use std::collections::BTreeSet;

use sluice_interpret::{Connection, Failsafe, NodeContext, Verdict};
use sluice_plan::{FailsafeEntry, MITIGATION_KIND, NEVER_BANNED, NODE_SUBNETS, PortScope};
use sluice_policy::{Action, BLOCK_LIST, Filter, Match, PortRange, Rule, with_ssh_ports};

use crate::build::*;

const CLIENT: &str = "192.0.2.1/32";
const SYN: u8 = 0x02;
const ACK: u8 = 0x10;

fn node(filters: Vec<Filter>) -> NodeContext {
    let scoped = |port, scope| FailsafeEntry { scope, ..FailsafeEntry::open(port, 6) };
    let ports =
        vec![FailsafeEntry::open(22, 6), scoped(2379, PortScope::Subnets), scoped(6443, PortScope::Trusted)];
    NodeContext {
        failsafe: Some(Failsafe {
            ports,
            within_rate: true,
            assumes_own_addresses: true,
            ..Failsafe::default()
        }),
        ..world(filters)
    }
}

fn with_client_in(set: &str, mut node: NodeContext) -> NodeContext {
    node.sets.insert(set.to_owned(), [CLIENT.parse::<ipnet::IpNet>().unwrap()].into_iter().collect());
    node
}

fn passes(node: &NodeContext, port: u16, flags: u8) -> bool {
    let frame = V4::default().frame(6, &tcp(40_000, port, flags));
    on_eth0(node, &frame).verdict == Verdict::Pass
}

fn allow_list(rules: Vec<Rule>) -> Filter {
    Filter { default_action: Action::Drop, ..filter("firewall", rules) }
}

fn from(action: Action, listed: &[&str], except: &[&str]) -> Rule {
    rule("from", action, Match { sources: prefixes(listed, except), ..Match::default() })
}

fn to(action: Action, destination_ports: Vec<PortRange>) -> Rule {
    rule("to", action, Match { destination_ports, ..Match::default() })
}

#[test]
fn only_a_rule_that_names_the_source_or_the_port_closes_ssh() {
    use Action::{Drop, Next, Pass};
    for (name, rules, expected) in [
        ("the default action", vec![], true),
        ("a range", vec![to(Drop, ports(1, 1024))], true),
        ("all addresses", vec![from(Drop, &["0.0.0.0/0"], &[])], true),
        ("all but some addresses", vec![from(Drop, &[], &["10.0.0.0/8"])], true),
        ("the source", vec![from(Drop, &[CLIENT], &[])], false),
        ("the port", vec![to(Drop, ports(22, 22))], false),
        ("the port behind a range", vec![to(Drop, ports(1, 1024)), to(Drop, ports(22, 22))], false),
        ("the port behind an exception", vec![from(Pass, &[CLIENT], &[]), to(Drop, ports(22, 22))], true),
        ("the port behind a broad exception", vec![to(Next, ports(1, 1024)), to(Drop, ports(22, 22))], true),
    ] {
        assert_eq!(passes(&node(vec![allow_list(rules)]), 22, SYN), expected, "{name}");
    }
}

#[test]
fn no_rule_closes_ssh_for_a_trusted_peer_and_no_mitigation_for_anybody() {
    let closed = filter("closed", vec![from(Action::Drop, &[CLIENT], &[])]);
    assert!(passes(&with_client_in(NEVER_BANNED, node(vec![closed.clone()])), 22, SYN));

    let mut mitigation = closed;
    mitigation.object.kind = MITIGATION_KIND.to_owned();
    assert!(passes(&node(vec![mitigation]), 22, SYN));
}

#[test]
fn an_open_session_survives_every_rule_but_a_block() {
    let session = Connection {
        protocol: 6,
        local: "198.51.100.1:22".parse().unwrap(),
        remote: "192.0.2.1:40000".parse().unwrap(),
    };
    for (name, survives) in [("guessers", true), (BLOCK_LIST, false)] {
        let dropping = filter(name, vec![from(Action::Drop, &[CLIENT], &[])]);
        let node = NodeContext { connections: [session].into(), ..node(vec![dropping]) };
        assert_eq!(passes(&node, 22, ACK), survives, "{name}");
        assert!(!passes(&node, 22, SYN), "{name}");
    }
}

#[test]
fn a_restricted_port_is_open_only_within_its_scope() {
    let open_ports = |node: NodeContext| [2379, 6443].map(|port| passes(&node, port, SYN));
    let closed = || node(vec![allow_list(vec![])]);
    assert_eq!(open_ports(closed()), [false, false]);
    assert_eq!(open_ports(with_client_in(NODE_SUBNETS, closed())), [true, false]);
    assert_eq!(open_ports(with_client_in(NEVER_BANNED, closed())), [true, true]);

    let blocked = node(vec![allow_list(vec![from(Action::Drop, &[CLIENT], &[])])]);
    assert_eq!(open_ports(with_client_in(NODE_SUBNETS, blocked)), [false, false]);
}

#[test]
fn another_ssh_port_joins_the_failsafe_unless_the_filters_open_it_only_to_some() {
    let for_all = to(Action::Pass, ports(2222, 2222));
    let mut for_client = for_all.clone();
    for_client.matches.sources = from(Action::Pass, &[CLIENT], &[]).matches.sources;
    let mut for_udp = for_client.clone();
    for_udp.matches.protocols = vec![17];
    let mut on_vpn = filter("vpn", vec![for_all.clone()]);
    on_vpn.interfaces.names = vec!["tun0".into()];
    let audited = Filter { mode: sluice_policy::Mode::Audit, ..filter("new", vec![for_client.clone()]) };

    let open = sluice_plan::Failsafe::default();
    let mut for_administrators = open.clone();
    for_administrators.ports[0].sources.push("203.0.113.0/24".parse().unwrap());
    for (row, (failsafe, filters, joins)) in [
        (&open, vec![allow_list(vec![])], true),
        (&open, vec![allow_list(vec![to(Action::Drop, ports(2222, 2222))])], true),
        (&open, vec![allow_list(vec![for_client.clone(), for_all])], true),
        (&open, vec![allow_list(vec![for_udp])], true),
        (&open, vec![allow_list(vec![]), audited], true),
        (&for_administrators, vec![allow_list(vec![for_client.clone()])], true),
        (&open, vec![allow_list(vec![for_client])], false),
        (&open, vec![allow_list(vec![]), on_vpn], false),
    ]
    .into_iter()
    .enumerate()
    {
        let extended = with_ssh_ports(failsafe.clone(), &BTreeSet::from([2222]), &Vec::from_iter(&filters));
        let like_port_22 = FailsafeEntry { port: 2222, ..failsafe.ports[0].clone() };
        assert_eq!(extended.ports.contains(&like_port_22), joins, "row {row}");
    }
}
