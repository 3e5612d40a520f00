//! Warns about a default-drop filter that passes too little for the node and its pods to work.

mod outgoing;

use sluice_policy::match_space::{MatchSpace, PacketKind};
use sluice_policy::{CLUSTER, Filter, IcmpFamily, IcmpMatch, Match, Mode, PortRange, Rule};
use sluice_problem::Reason;

use crate::bounds::possible_packets;
use crate::direction::Direction;
use crate::machine::{Chain, Machine};
use crate::traffic_class::{
    EPHEMERAL, TCP, TrafficClass, UDP, acknowledged, from_port, icmp, packets_of, protocol, to_ports,
};
use crate::warning::Warning;

/// Masquerading picks any port from 1024 on. These ports test whether a rule passes more than the node's own ephemeral range.
const ABOVE_EPHEMERAL: PortRange = PortRange { first: 61_000, last: 65_535 };
/// Destination unreachable, time exceeded and parameter problem.
const ICMP_ERRORS: [u8; 3] = [3, 11, 12];
/// The same errors in ICMPv6, and packet too big.
const ICMPV6_ERRORS: [u8; 4] = [1, 2, 3, 4];

/// Returns a warning if `filter` is an allow-list that drops needed traffic.
///
/// `before` are the filters that run earlier and may pass the traffic.
pub(crate) fn warning(filter: &Filter, before: &[&Filter]) -> Option<Warning> {
    let subject = final_drop(filter)?;
    let machine = Machine::around(filter, before);
    let chains = machine.chains_to(filter);
    let gaps = match Direction::of(filter) {
        Direction::Incoming => incoming_gaps(&chains)?,
        Direction::Outgoing => chains.iter().find_map(|chain| outgoing::gaps(chain, &machine.filters))?,
    };
    Some(Warning {
        rule: None,
        reason: Reason::AllowListIncomplete,
        message: format!("{subject}, and {gaps}"),
    })
}

/// Describes the needed traffic that one of the chains drops, and the fix.
fn incoming_gaps(chains: &[Chain]) -> Option<String> {
    if let Some(classes) = chains.iter().find_map(|chain| missing_traffic(chain, |_| true)) {
        return Some(format!(
            "no rule passes {classes}: add rules that do, set allowEstablished: true, or remove the \
             filter from interfaces that the node itself uses"
        ));
    }
    let has_no_pattern = |rule: &Rule| rule.matches.patterns.is_empty();
    let classes = chains.iter().find_map(|chain| missing_traffic(chain, has_no_pattern))?;
    Some(format!(
        "at most a rule with dns, p0f, pcap or queues passes {classes}: lint does not evaluate \
         patterns, so pass this traffic with other fields"
    ))
}

/// Describes how the filter drops all packets that no rule passes. Returns `None` if it is no allow-list.
pub(crate) fn final_drop(filter: &Filter) -> Option<String> {
    if filter.mode != Mode::Enforce {
        return None;
    }
    if filter.default_action.drops() {
        return Some(format!("defaultAction is {:?}", filter.default_action));
    }
    let rule = filter.rules.iter().find(|rule| drops_everything(rule))?;
    Some(format!("rule {} drops all other packets", rule.name))
}

pub(crate) fn drops_everything(rule: &Rule) -> bool {
    rule.action.drops() && rule.mode == Mode::Enforce && rule.matches == Match::default()
}

/// Lists the traffic that a node needs and that no considered rule can pass.
fn missing_traffic(chain: &Chain, is_considered: fn(&Rule) -> bool) -> Option<String> {
    let passed = passed_traffic(chain, is_considered);
    let mut missing = Vec::new();
    for class in needed_traffic(&passed) {
        if !passed.iter().any(|packets| packets.meets(&class.packets)) {
            missing.push(class.name);
        }
    }
    if missing.is_empty() { None } else { Some(missing.join("; ")) }
}

/// Returns the packets that each considered rule may pass, and those that `allowEstablished` may pass.
fn passed_traffic(chain: &Chain, is_considered: fn(&Rule) -> bool) -> Vec<MatchSpace> {
    let mut passed = Vec::new();
    for step in &chain.steps {
        // The cluster rule passes nothing from outside the cluster.
        if chain.spares(step) && step.rule.name != CLUSTER && is_considered(&step.rule) {
            passed.push(possible_packets(&step.rule));
        }
    }
    if chain.filters.iter().any(|filter| filter.allow_established) {
        let established = [
            acknowledged(protocol(TCP)),
            protocol(UDP),
            icmp(IcmpFamily::V4, &ICMP_ERRORS),
            icmp(IcmpFamily::V6, &ICMPV6_ERRORS),
        ];
        passed.extend(established.iter().map(packets_of));
    }
    passed
}

/// Returns the traffic that a node needs. Path MTU discovery counts only in an IP family of which some traffic passes.
fn needed_traffic(passed: &[MatchSpace]) -> Vec<TrafficClass> {
    let passes_any = |kind: PacketKind| passed.iter().any(|packets| packets.part(kind).is_some());
    let PortRange { first, last } = EPHEMERAL;
    let mut classes = vec![
        TrafficClass::new(
            format!("replies to the node's own TCP connections (ACK, to ports {first}-{last})"),
            acknowledged(to_ports(TCP, EPHEMERAL)),
        ),
        TrafficClass::new(
            "replies to masqueraded pods and containers (ACK, to any port from 1024 on)",
            acknowledged(to_ports(TCP, ABOVE_EPHEMERAL)),
        ),
        TrafficClass::new("DNS replies (UDP from port 53)", from_port(UDP, 53)),
        TrafficClass::new("NTP replies (UDP from port 123)", from_port(UDP, 123)),
    ];
    if passes_any(PacketKind::V4) {
        let message = IcmpMatch { family: IcmpFamily::V4, icmp_type: Some(3), code: Some(4) };
        let matches = Match { icmp: vec![message], ..Match::default() };
        classes.push(TrafficClass::new(
            "ICMP fragmentation needed (type 3, code 4: path MTU discovery)",
            matches,
        ));
    }
    if passes_any(PacketKind::V6) {
        let matches = icmp(IcmpFamily::V6, &[2]);
        classes.push(TrafficClass::new("ICMPv6 packet too big (type 2: path MTU discovery)", matches));
    }
    classes
}
