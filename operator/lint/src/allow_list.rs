//! Warns about a default-drop filter that passes too little for the node and its pods to work.

mod outgoing;

use sluice_policy::{Action, CLUSTER, Filter, IcmpFamily, Match, Mode, Rule};

use crate::direction::Direction;
use crate::machine::{Chain, Machine};
use crate::match_space::{CASES, Case, MatchSpace, meet, of_rule};
use crate::traffic_class::{EPHEMERAL, TCP, TrafficClass, UDP, acknowledged, icmp, ports, protocol};
use crate::warning::{Reason, Warning};

/// Masquerading picks any port from 1024 on, so rules for the node's own ports miss these.
const ABOVE_EPHEMERAL: (u16, u16) = (61_000, 65_535);

/// `before` are the filters that run earlier and may pass the traffic.
pub(crate) fn warning(filter: &Filter, before: &[&Filter]) -> Option<Warning> {
    let subject = final_drop(filter)?;
    let machine = Machine::around(filter, before);
    let chains = machine.chains_to(filter);
    if Direction::of(filter) == Direction::Outgoing {
        let gaps = chains.iter().find_map(|chain| outgoing::gaps(chain, &machine.filters))?;
        return Some(Warning {
            rule: None,
            reason: Reason::AllowListIncomplete,
            message: format!("{subject}, and {gaps}"),
        });
    }
    let dropped = chains.iter().find_map(|chain| missing(chain, |_| true)).map(|classes| {
        format!(
            "{subject}, and no rule passes {classes}: add rules that do, set allowEstablished: true, or remove the \
             filter from interfaces that the node itself uses"
        )
    });
    let unknown = || {
        let classes =
            chains.iter().find_map(|chain| missing(chain, |rule| rule.matches.patterns.is_empty()))?;
        Some(format!(
            "{subject}, and at most a rule with dns, p0f, pcap or queues passes {classes}: lint does not evaluate \
             patterns, so pass this traffic with other fields"
        ))
    };
    dropped.or_else(unknown).map(|message| Warning {
        rule: None,
        reason: Reason::AllowListIncomplete,
        message,
    })
}

/// Describes how the filter drops all packets that no rule passes. Returns `None` if it is no allow-list.
pub(crate) fn final_drop(filter: &Filter) -> Option<String> {
    let by_default = (filter.default_action == Action::Drop).then(|| "defaultAction is Drop".to_owned());
    let rule = filter.rules.iter().find(|rule| drops_everything(rule));
    by_default
        .or(rule.map(|rule| format!("rule {} drops all other packets", rule.name)))
        .filter(|_| filter.mode == Mode::Enforce)
}

pub(crate) fn drops_everything(rule: &Rule) -> bool {
    (rule.action, rule.mode) == (Action::Drop, Mode::Enforce) && rule.matches == Match::default()
}

/// Lists the traffic that a node needs and that none of the rules that count can pass.
fn missing(chain: &Chain, counts: fn(&Rule) -> bool) -> Option<String> {
    let passed = passed(chain, counts);
    let missing: Vec<String> = needed(&passed)
        .into_iter()
        .filter(|class| !passed.iter().any(|reach| meet(reach, &class.reach)))
        .map(|class| class.name)
        .collect();
    (!missing.is_empty()).then(|| missing.join("; "))
}

fn passed(chain: &Chain, counts: fn(&Rule) -> bool) -> Vec<MatchSpace> {
    let passing = chain.steps.iter().filter(|step| chain.spares(step)).map(|step| &*step.rule);
    // The cluster rule passes nothing from outside the cluster.
    let passing = passing.filter(|rule| rule.name != CLUSTER && counts(rule));
    let mut passed: Vec<MatchSpace> =
        passing.map(|rule| of_rule(&rule.matches, rule.later_fragments)).collect();
    if chain.filters.iter().any(|filter| filter.allow_established) {
        let errors = [
            icmp(IcmpFamily::V4, &[(3, None), (11, None), (12, None)]),
            icmp(IcmpFamily::V6, &[(1, None), (2, None), (3, None), (4, None)]),
        ];
        let replies = [acknowledged(protocol(TCP)), protocol(UDP)];
        passed.extend(replies.into_iter().chain(errors).map(|matches| TrafficClass::new("", matches).reach));
    }
    passed
}

/// Returns the traffic that a node needs. Path MTU discovery counts only in an IP family of which some traffic passes.
fn needed(passed: &[MatchSpace]) -> Vec<TrafficClass> {
    let has = |case: Case| {
        let index = CASES.iter().position(|one| *one == case);
        index.is_some_and(|index| passed.iter().any(|reach| reach[index].is_some()))
    };
    let (first, last) = EPHEMERAL;
    let mut classes = vec![
        TrafficClass::new(
            format!("replies to the node's own TCP connections (ACK, to ports {first}-{last})"),
            acknowledged(ports(TCP, None, Some(EPHEMERAL))),
        ),
        TrafficClass::new(
            "replies to masqueraded pods and containers (ACK, to any port from 1024 on)",
            acknowledged(ports(TCP, None, Some(ABOVE_EPHEMERAL))),
        ),
        TrafficClass::new("DNS replies (UDP from port 53)", ports(UDP, Some(53), None)),
        TrafficClass::new("NTP replies (UDP from port 123)", ports(UDP, Some(123), None)),
    ];
    if has(Case::V4) {
        let matches = icmp(IcmpFamily::V4, &[(3, Some(4))]);
        classes.push(TrafficClass::new(
            "ICMP fragmentation needed (type 3, code 4: path MTU discovery)",
            matches,
        ));
    }
    if has(Case::V6) {
        let matches = icmp(IcmpFamily::V6, &[(2, None)]);
        classes.push(TrafficClass::new("ICMPv6 packet too big (type 2: path MTU discovery)", matches));
    }
    classes
}
