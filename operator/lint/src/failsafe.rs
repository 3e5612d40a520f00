//! Warns about rules that cannot act on some of their packets, because the failsafe passes those first.

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use sluice_plan::{ControlEndpoint, Exception, Failsafe, FailsafeEntry};
use sluice_policy::{Action, Filter, Hook, IcmpFamily, Match, Mode, PortRange, PrefixSet, Rule};

use crate::LintContext;
use crate::allow_list::drops_everything;
use crate::direction::{Direction, reversed};
use crate::match_space::{CASES, MatchSpace, Product, and, covers, everything, field, is_nothing, of_rule};
use crate::traffic_class::{TCP, TrafficClass, UDP, acknowledged, icmp, ports, protocol};
use crate::warning::{Reason, Warning};

/// `certain` is what the rules match at least. Default actions get no warning, because they are meant to spare the failsafe.
pub(crate) fn warnings(filter: &Filter, certain: &[MatchSpace], around: &LintContext) -> Vec<Warning> {
    if filter.mode == Mode::Audit {
        return Vec::new();
    }
    let direction = Direction::of(filter);
    let network = network_classes(around.failsafe);
    let node = node_classes(around.failsafe, direction);
    let node_field = if direction == Direction::Incoming { field::DESTINATION } else { field::SOURCE };
    let mut warnings = Vec::new();
    for (index, (rule, reach)) in filter.rules.iter().zip(certain).enumerate() {
        let Some(verb) = verb(rule.action).filter(|_| rule.mode == Mode::Enforce) else { continue };
        // A limit or a counter for all of UDP works as intended although it misses DHCP.
        let is_affected = |class: &TrafficClass, aside: &[usize]| {
            is_within(reach, &class.reach, aside)
                || rule.action == Action::Drop && takes_all(reach, &class.reach, aside)
        };
        let (own_addresses, own_ports) = match direction {
            Direction::Incoming => (&rule.matches.destinations, &rule.matches.destination_ports),
            Direction::Outgoing => (&rule.matches.sources, &rule.matches.source_ports),
        };
        let concerns_node = own_addresses
            .as_ref()
            .is_none_or(|set| around.node_addresses.iter().any(|address| holds(set, *address)));
        // `node` begins with the classes of the failsafe ports, in their order.
        let of_node = node.iter().enumerate().filter(|(position, class)| {
            let entry = around.failsafe.ports.get(*position);
            let is_named = entry.is_some_and(|entry| names_port(rule, own_ports, entry, class));
            concerns_node && (is_named || is_affected(class, &[node_field]))
        });
        let classes =
            network.iter().filter(|class| is_affected(class, &[])).chain(of_node.map(|(_, class)| class));
        warnings.extend(warning(rule, verb, classes, &earlier(filter, certain, index)));
    }
    warnings
}

/// Returns a note if a rule bans or limits source addresses while the failsafe keeps SSH open to everybody. It is no warning,
/// because nearly every block list would have it.
pub fn ssh_note<'a>(
    filters: impl IntoIterator<Item = &'a Filter>,
    failsafe: &Failsafe,
) -> Option<&'static str> {
    let is_ban = |rule: &Rule| {
        let only_sources = Match { sources: rule.matches.sources.clone(), ..Match::default() };
        rule.mode == Mode::Enforce
            && matches!(rule.action, Action::Drop | Action::RateLimit(_) | Action::Redirect(_))
            && rule.matches.sources.is_some()
            && rule.matches == only_sources
    };
    let has_ban = |filter: &Filter| {
        filter.mode == Mode::Enforce && filter.hook != Hook::TcEgress && filter.rules.iter().any(is_ban)
    };
    let is_open = failsafe.ports.iter().any(|entry| entry.is_ssh() && entry.sources.is_empty());
    (is_open && filters.into_iter().any(has_ban)).then_some(SSH_NOTE)
}

pub const SSH_NOTE: &str = "blocked addresses still reach SSH, which the failsafe passes first: to change that, set adminNetworks in the fleet \
     configuration";

/// Returns `None` for the actions that the failsafe does not defeat.
fn verb(action: Action) -> Option<&'static str> {
    match action {
        Action::Pass | Action::Next => None,
        Action::Drop => Some("drop"),
        Action::Count => Some("count"),
        Action::Challenge => Some("challenge"),
        Action::RateLimit(_) => Some("limit"),
        Action::Mark(_) => Some("mark"),
        Action::Redirect(_) => Some("redirect"),
        Action::Shape(_) => Some("shape"),
    }
}

/// Whether the rule lists this port by its number, and the failsafe keeps the port open to everybody.
fn names_port(rule: &Rule, own_ports: &[PortRange], entry: &FailsafeEntry, class: &TrafficClass) -> bool {
    entry.sources.is_empty()
        && own_ports.contains(&PortRange { first: entry.port, last: entry.port })
        && !is_nothing(&and(&of_rule(&rule.matches, rule.later_fragments), &class.reach))
}

fn earlier<'a>(filter: &Filter, reaches: &'a [MatchSpace], end: usize) -> Vec<&'a MatchSpace> {
    filter.rules[..end]
        .iter()
        .zip(reaches)
        .filter(|(rule, _)| !rule.continues())
        .map(|(_, reach)| reach)
        .collect()
}

/// Omits the classes that an earlier rule decides completely.
fn warning<'a>(
    rule: &Rule,
    verb: &str,
    classes: impl Iterator<Item = &'a TrafficClass>,
    earlier: &[&MatchSpace],
) -> Option<Warning> {
    let mut left: Vec<&str> = classes
        .filter(|class| !earlier.iter().any(|before| covers(before, &class.reach)))
        .map(|class| class.name.as_str())
        .collect();
    left.dedup();
    let fix = if drops_everything(rule) { "; replace this rule with defaultAction: Drop" } else { "" };
    let message = format!(
        "does not {verb} {}: that is failsafe traffic, which passes before every rule{fix}",
        left.join(", ")
    );
    (!left.is_empty()).then(|| Warning {
        rule: Some(rule.name.clone()),
        reason: Reason::ShadowedByFailsafe,
        message,
    })
}

/// Whether a rule matches all of the class in some address family. Ignores the fields in `aside`.
fn takes_all(reach: &MatchSpace, class: &MatchSpace, aside: &[usize]) -> bool {
    cases(reach, class)
        .any(|(rule, class)| rule.zip(class).is_some_and(|(rule, class)| contains(rule, class, aside)))
}

/// Whether a rule matches some of the class and nothing else. Ignores the fields in `aside`.
fn is_within(reach: &MatchSpace, class: &MatchSpace, aside: &[usize]) -> bool {
    let mut matched = cases(reach, class).filter_map(|(rule, class)| Some((rule?, class))).peekable();
    matched.peek().is_some()
        && matched.all(|(rule, class)| class.is_some_and(|class| contains(class, rule, aside)))
}

/// Pairs the cases of a rule and a class. Omits later fragments, which the failsafe never passes.
fn cases<'a>(
    reach: &'a MatchSpace,
    class: &'a MatchSpace,
) -> impl Iterator<Item = (Option<&'a Product>, Option<&'a Product>)> {
    let pairs = CASES.iter().zip(reach.iter().zip(class)).filter(|(case, _)| !case.is_later());
    pairs.map(|(_, (rule, class))| (rule.as_ref(), class.as_ref()))
}

fn contains(outer: &Product, inner: &Product, aside: &[usize]) -> bool {
    (0..field::COUNT).all(|field| aside.contains(&field) || outer.0[field].covers(&inner.0[field]))
}

/// What is in a named set is not known here.
fn holds(set: &PrefixSet, address: IpAddr) -> bool {
    let PrefixSet { v4, v6, sets: _, except_v4, except_v6 } = set;
    let any = |v4: &[ipnet::Ipv4Net], v6: &[ipnet::Ipv6Net]| {
        let nets = v4.iter().copied().map(IpNet::V4).chain(v6.iter().copied().map(IpNet::V6));
        nets.into_iter().any(|net| net.contains(&address))
    };
    (set.is_open() || any(v4, v6)) && !any(except_v4, except_v6)
}

/// Returns the traffic of the enabled exceptions that do not depend on the node's addresses.
fn network_classes(failsafe: &Failsafe) -> Vec<TrafficClass> {
    let is_on = |exception: &Exception| !failsafe.disabled.contains(exception);
    let dhcp =
        |from, to| (Exception::Dhcp, TrafficClass::new("DHCP", ports(UDP, Some(from), Some((to, to)))));
    let messages = |types: &[u8]| types.iter().map(|one| (*one, None)).collect::<Vec<_>>();
    let v6 = |types: &[u8]| icmp(IcmpFamily::V6, &messages(types));
    let routers = PrefixSet {
        v4: vec!["224.0.0.5/32", "224.0.0.6/32"].into_iter().filter_map(|net| net.parse().ok()).collect(),
        v6: vec!["ff02::5/128", "ff02::6/128"].into_iter().filter_map(|net| net.parse().ok()).collect(),
        ..PrefixSet::default()
    };
    let classes = [
        (Exception::Ndp, TrafficClass::new("IPv6 neighbour discovery", v6(&[133, 134, 135, 136, 137]))),
        (Exception::Mld, TrafficClass::new("MLD", v6(&[130, 131, 132, 143]))),
        (Exception::Igmp, TrafficClass::new("IGMP with TTL 1", protocol(2))),
        (Exception::Vrrp, TrafficClass::new("VRRP with TTL 255", protocol(112))),
        (
            Exception::Ospf,
            TrafficClass::new("OSPF hellos", Match { destinations: Some(routers), ..protocol(89) }),
        ),
        (Exception::Bfd, TrafficClass::new("BFD with TTL 255", ports(UDP, None, Some((3784, 3784))))),
        dhcp(67, 68),
        dhcp(68, 67),
        dhcp(547, 546),
        dhcp(546, 547),
    ];
    let enabled = classes.into_iter().filter(|(exception, _)| is_on(exception)).map(|(_, class)| class);
    link_class(failsafe).into_iter().chain(enabled).collect()
}

/// Returns the enabled exceptions below IP as one class.
fn link_class(failsafe: &Failsafe) -> Option<TrafficClass> {
    let all = [
        (Exception::Arp, "ARP"),
        (Exception::Lldp, "LLDP"),
        (Exception::Lacp, "LACP"),
        (Exception::Eapol, "802.1X"),
        (Exception::Stp, "spanning tree"),
        (Exception::Isis, "IS-IS"),
    ];
    let enabled = all.into_iter().filter(|(exception, _)| !failsafe.disabled.contains(exception));
    let names: Vec<&str> = enabled.map(|(_, name)| name).collect();
    let name = match names.split_last()? {
        (only, []) => (*only).to_owned(),
        (last, others) => format!("{} and {last}", others.join(", ")),
    };
    let mut reach = everything();
    reach[1..].fill(None);
    Some(TrafficClass { name, reach })
}

/// Returns the exempt traffic of the node's own addresses.
fn node_classes(failsafe: &Failsafe, direction: Direction) -> Vec<TrafficClass> {
    let mut classes: Vec<_> = failsafe.ports.iter().map(|entry| port_class(entry, direction)).collect();
    if !failsafe.disabled.contains(&Exception::ControlReplies) {
        classes.extend(failsafe.control_endpoints.iter().map(|endpoint| endpoint_class(endpoint, direction)));
    }
    if !failsafe.disabled.contains(&Exception::Ospf) && direction == Direction::Incoming {
        classes.push(TrafficClass::new("OSPF with TTL 1 to nodes", protocol(89)));
    }
    classes
}

fn port_class(entry: &FailsafeEntry, direction: Direction) -> TrafficClass {
    let name = format!("{} port {}", if entry.protocol == TCP { "TCP" } else { "UDP" }, entry.port);
    let is_restricted = !entry.sources.is_empty();
    let sources = is_restricted.then(|| entry.sources.iter().copied().collect());
    let requests = Match { sources, ..ports(entry.protocol, None, Some((entry.port, entry.port))) };
    match direction {
        Direction::Incoming if is_restricted => {
            TrafficClass::new(format!("{name} from its sources to nodes"), requests)
        }
        Direction::Incoming => TrafficClass::new(format!("{name} to nodes"), requests),
        Direction::Outgoing => {
            let answers = reversed(requests);
            let answers = if entry.protocol == TCP { acknowledged(answers) } else { answers };
            TrafficClass::new(format!("the nodes' answers from {name}"), answers)
        }
    }
}

fn endpoint_class(endpoint: &ControlEndpoint, direction: Direction) -> TrafficClass {
    let address = SocketAddr::new(endpoint.address, endpoint.port);
    let sources = Some([endpoint.address].into_iter().collect());
    let from_endpoint = Match { sources, ..ports(TCP, Some(endpoint.port), None) };
    match direction {
        Direction::Incoming => TrafficClass::new(
            format!("replies of the control endpoint {address}"),
            acknowledged(from_endpoint),
        ),
        Direction::Outgoing => TrafficClass::new(
            format!("connections to the control endpoint {address}"),
            reversed(from_endpoint),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disabled_exceptions_shadow_no_rule() {
        let names = |disabled: &[Exception]| {
            let disabled = disabled.iter().copied().collect();
            let failsafe = Failsafe { ports: Vec::new(), disabled, ..Failsafe::default() };
            let classes =
                network_classes(&failsafe).into_iter().chain(node_classes(&failsafe, Direction::Incoming));
            classes.map(|class| class.name).collect::<Vec<_>>().join("; ")
        };
        assert!(names(&[]).starts_with("ARP, LLDP, LACP, 802.1X, spanning tree and IS-IS; "));
        let left = names(&[Exception::Dhcp, Exception::Lldp]);
        assert!(left.contains("ARP") && !left.contains("DHCP") && !left.contains("LLDP"), "{left}");
        assert_eq!(names(&Exception::ALL), "");
    }
}
