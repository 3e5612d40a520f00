//! Test policies whose rules meet the failsafe's ports.

use sluice_policy::{Action, Filter, Hook, LaterFragments, Mark, Match, Mode, Rule};

use crate::oracle::build::*;
use crate::packets::place;

const STRANGERS: [&str; 2] = ["192.0.2.0/25", "2001:db8:1::/64"];
/// The stranger on a subnet of a node, and the trusted peers.
const NEIGHBOURS: [&str; 2] = place::SUBNETS;

pub fn sets() -> Vec<(&'static str, Vec<Filter>)> {
    let outgoing = vec![
        rule("low", Action::Drop, source_ports(&[(1, 1024)])),
        rule("strangers", Action::Drop, to(&STRANGERS, &[])),
        rule("api", Action::Drop, source_ports(&[(6443, 6443)])),
    ];
    vec![
        (
            "inlined rules at failsafe ports",
            vec![filter("few", Action::Drop, terminal_rules(protocols(&[17])))],
        ),
        ("tables at failsafe ports", vec![filter("tables", Action::Drop, terminal_rules(hop_limit(1..=9)))]),
        ("continuing rules at failsafe ports", continuing()),
        (
            "outgoing rules at failsafe ports",
            vec![Filter { hook: Hook::TcEgress, ..filter("out", Action::Drop, outgoing) }],
        ),
    ]
}

/// The rules that the failsafe overrides come first, so a packet must get past them.
fn terminal_rules(passed: Match) -> Vec<Rule> {
    vec![
        rule("range", Action::Drop, destination_ports(&[(1, 9999)])),
        rule("passed", Action::Pass, passed),
        rule("ssh", Action::Drop, destination_ports(&[(22, 22), (6000, 7000)])),
        rule("kubelet", Action::Pass, destination_ports(&[(10250, 10250)])),
        rule("neighbours", Action::Drop, from(&NEIGHBOURS, &[])),
        rule(
            "strangers",
            Action::Drop,
            Match {
                destination_ports: destination_ports(&[(1, 9999)]).destination_ports,
                ..from(&STRANGERS[1..], &[])
            },
        ),
    ]
}

fn continuing() -> Vec<Filter> {
    let mark = Action::Mark(Mark { value: 1, mask: 1 });
    let first = vec![
        rule("all", Action::Count, all()),
        later(
            LaterFragments::MatchL3,
            rule("split", Action::Count, destination_ports(&[(22, 22), (1, 7000)])),
        ),
        rule("marked", mark, from(&STRANGERS, &[])),
        audited(rule("would", Action::Drop, destination_ports(&[(9443, 9443)]))),
        rule("skip", Action::Next, protocols(&[17])),
        rule("everybody", Action::Drop, from(&["0.0.0.0/0"], &[])),
        rule("api", Action::Drop, destination_ports(&[(6443, 6443)])),
    ];
    let watched = vec![rule("strangers", Action::Drop, from(&STRANGERS, &[]))];
    vec![
        Filter { priority: 2, ..filter("first", Action::Drop, first) },
        Filter { priority: 1, mode: Mode::Audit, ..filter("watched", Action::Pass, watched) },
        filter("last", Action::Pass, vec![rule("neighbours", Action::Drop, from(&NEIGHBOURS, &[]))]),
    ]
}
