//! Generates random policies that pass validation.

mod link;
mod network;
mod payload;
mod programs;
mod sets;

use ipnet::{Ipv4Net, Ipv6Net};
use rand::RngExt;
use sluice_compile::MAX_CONTINUING_RULES;
use sluice_crds::Kind;
use sluice_interpret::{Service, Sets};
use sluice_policy::{
    Action, Backend, Balancer, Filter, FragmentKind, Hook, IcmpFamily, IcmpMatch, LaterFragments, LimitKey,
    Malformed, Mark, Match, Mode, NodeSelector, PortRange, PrefixSet, Rate, RateLimit, Redirect,
    RedirectTarget, Rule, Shape, Sparing, TcpFlags, VipPort,
};

use crate::packets::{addresses, place, ports};

use super::build::{ELSEWHERE, HERE, addresses as parsed, filter, object, on, rule};
use super::node::Node;
use super::policies::before_others;
use payload::Patterns;

const WITH_PORTS: [u8; 5] = [6, 17, 33, 132, 136];
const PROTOCOLS: [u8; 12] = [6, 17, 1, 58, 132, 136, 33, 47, 50, 4, 112, 59];
/// The limit for all filters together. It leaves space for their default actions on one node.
const MAX_TOTAL_RULES: usize = 960;

pub fn random_node(rng: &mut impl RngExt) -> anyhow::Result<Node> {
    let sets = sets::random(rng);
    if rng.random_bool(0.25) {
        let filter = few_comparisons(rng, &sets);
        return Node::with_sets(vec![filter], Vec::new(), sets);
    }
    let mut filters = filters(rng, &sets);
    programs::add(rng, &mut filters);
    if rng.random_bool(0.15) {
        filters = before_others(filters);
    }
    let hook = [Hook::Xdp, Hook::Xdp, Hook::Xdp, Hook::TcIngress, Hook::TcEgress][rng.random_range(0..5)];
    for filter in &mut filters {
        filter.hook = hook;
        // These changes use no random numbers, because that would alter all later values of a seed.
        // `allow_established` must not affect any verdict, because no test packet belongs to a connection.
        for (index, rule) in filter.rules.iter_mut().enumerate().filter(|(index, _)| index % 5 == 2) {
            rule.action = match (hook, rule.action) {
                (Hook::Xdp, Action::Drop | Action::Reject) if index < 20 => Action::Redirect(Redirect {
                    target: RedirectTarget::Socket(Default::default()),
                    fallback_drops: true,
                }),
                (Hook::TcEgress, Action::Count) => {
                    Action::Shape(Shape { bytes_per_second: 1000, queue_bytes: 1 << 16 })
                }
                (_, action) => action,
            };
        }
        filter.allow_established = filter.rules.len() % 4 == 3;
    }
    let services = if rng.random_bool(0.4) { vec![service(rng)] } else { Vec::new() };
    if rng.random_bool(0.1) {
        Node::above_the_rate(filters, services, sets)
    } else {
        Node::with_sets(filters, services, sets)
    }
}

/// Returns a node whose rules use every field, and are few enough for the fast path. Some nodes begin with a mitigation, for which
/// the fast path handles only a part of the rules.
pub fn random_small_node(rng: &mut impl RngExt) -> anyhow::Result<Node> {
    let (sets, patterns) = (sets::random(rng), Patterns::random(rng));
    let mut make = |name: &str, number: usize, mut continuing: usize| {
        let rules = (0..number).map(|index| {
            let mut rule = random_rule(rng, index, &patterns, &sets, &mut continuing);
            // Plans with rate limits get no live runs.
            rule.action =
                if matches!(rule.action, Action::RateLimit(_)) { Action::Count } else { rule.action };
            rule
        });
        // A rule for all packets would hide the rules after it.
        let rules = rules.filter(|rule| rule.matches != Match::default()).collect();
        Filter { interfaces: on(HERE), ..filter(name, Action::Next, rules) }
    };
    let (first, few, many) = (make("first", 6, 0), make("few", 10, 2), make("many", 120, 2));
    let mut filters = match rng.random_range(0..4) {
        0 => vec![as_mitigation(first), many],
        1 => vec![as_mitigation(first), Filter { allow_established: true, ..few }],
        _ => vec![first, Filter { priority: -1, default_action: default_action(rng), ..few }],
    };
    programs::add(rng, &mut filters);
    Node::with_sets(filters, Vec::new(), sets)
}

/// Gives a filter the kind, the sparing and the priority of a mitigation.
pub fn as_mitigation(mut filter: Filter) -> Filter {
    filter.object.kind = Kind::XdpMitigation.name().to_owned();
    filter.rules.iter_mut().for_each(|rule| rule.sparing = Sparing::Wanted);
    Filter { priority: i32::MAX, ..filter }
}

/// Returns a filter that needs no tables. Its rules are inlined, and the fast path decides most packets.
fn few_comparisons(rng: &mut impl RngExt, sets: &Sets) -> Filter {
    let rules = (0..rng.random_range(0..8)).map(|index| {
        let Match { sources, destinations, protocols, source_ports, destination_ports, .. } =
            random_match(rng);
        let one = |side: Option<PrefixSet>| {
            side.map(|side| PrefixSet {
                v4: side.v4.into_iter().take(1).collect(),
                v6: side.v6.into_iter().take(1).collect(),
                ..PrefixSet::default()
            })
            .filter(|side| !side.is_open())
        };
        let mut matches = Match {
            sources: one(sources),
            destinations: one(destinations),
            protocols: protocols.into_iter().take(2).collect(),
            source_ports: source_ports.into_iter().take(1).collect(),
            destination_ports: destination_ports.into_iter().take(2).collect(),
            ..Match::default()
        };
        if matches.sources.is_none() && rng.random_bool(0.2) {
            sets::add(rng, sets, &mut matches);
        }
        let dropping = if index % 3 == 1 { Action::Reject } else { Action::Drop };
        rule(&format!("r{index}"), [dropping, Action::Pass][rng.random_range(0..2)], matches)
    });
    let rules = rules.collect();
    Filter {
        malformed: if rng.random_bool(0.3) { Malformed::Drop } else { Malformed::Pass },
        interfaces: on(HERE),
        ..filter("few", default_action(rng), rules)
    }
}

fn filters(rng: &mut impl RngExt, sets: &Sets) -> Vec<Filter> {
    // Small filters make a wrong rule easy to find. Large ones cross the word boundaries of a rule bitmap.
    let per_filter = [3, 8, 8, 20, 60, 200][rng.random_range(0..6)];
    let count = rng.random_range(0..6);
    let patterns = Patterns::random(rng);
    let (mut rules_left, mut continuing_left) = (MAX_TOTAL_RULES, MAX_CONTINUING_RULES);
    (0..count)
        .map(|number| {
            let rules = rng.random_range(0..=per_filter).min(rules_left);
            rules_left -= rules;
            let rules = (0..rules)
                .map(|index| random_rule(rng, index, &patterns, sets, &mut continuing_left))
                .collect();
            Filter {
                mode: if rng.random_bool(0.25) { Mode::Audit } else { Mode::Enforce },
                priority: [-5, 0, 0, 10, i32::MAX, i32::MIN][rng.random_range(0..6)],
                malformed: if rng.random_bool(0.3) { Malformed::Drop } else { Malformed::Pass },
                interfaces: on(if rng.random_bool(0.15) { ELSEWHERE } else { HERE }),
                ..filter(&format!("f{number}"), default_action(rng), rules)
            }
        })
        .collect()
}

fn default_action(rng: &mut impl RngExt) -> Action {
    match rng.random_range(0..12) {
        0 | 1 => Action::Pass,
        2 => Action::Drop,
        3 => Action::Reject,
        _ => Action::Next,
    }
}

fn random_rule(
    rng: &mut impl RngExt,
    index: usize,
    patterns: &Patterns,
    sets: &Sets,
    continuing_left: &mut usize,
) -> Rule {
    let action =
        [Action::Drop, Action::Reject, Action::Pass, Action::Pass, Action::Next][rng.random_range(0..5)];
    let mut rule = rule(&format!("r{index}"), action, random_match(rng));
    patterns.add(rng, &mut rule.matches);
    sets::add(rng, sets, &mut rule.matches);
    if rule.matches.has_layer4_fields() && rng.random_bool(0.5) {
        let settings = [LaterFragments::MatchL3, LaterFragments::NoMatch, LaterFragments::Drop];
        rule.later_fragments = settings[rng.random_range(0..3)];
    }
    if *continuing_left > 0 && rng.random_bool(0.25) {
        *continuing_left -= 1;
        match rng.random_range(0..6) {
            0 | 1 => rule.action = Action::Count,
            2 => rule.action = Action::RateLimit(rate_limit(rng)),
            3 => rule.action = Action::Mark(mark(rng)),
            _ => {}
        }
        if !rule.continues() || rng.random_bool(0.2) {
            rule.mode = Mode::Audit;
        }
    }
    rule
}

fn mark(rng: &mut impl RngExt) -> Mark {
    let mask = [u32::MAX, 0xff, 0xf0, 1 << 31][rng.random_range(0..4)];
    Mark { value: rng.random::<u32>() & mask, mask }
}

/// Returns a limit on which the kernel and the interpreter agree exactly. A limit with many keys is never reached.
/// Any other has a rate that the kernel represents without rounding, and so few keys that no two share a bucket.
fn rate_limit(rng: &mut impl RngExt) -> RateLimit {
    let short = [0, 1][rng.random_range(0..2)];
    let few = [LimitKey::Rule, LimitKey::SourcePrefix { v4: short, v6: 1 - short }];
    let many = [LimitKey::Source, LimitKey::Destination, LimitKey::SourceMac];
    if rng.random_bool(0.3) {
        let rate = Rate::BytesPerSecond(10_000_000_000);
        return RateLimit { rate, burst: 1 << 40, per: many[rng.random_range(0..3)], ban_seconds: None };
    }
    let per = few[rng.random_range(0..2)];
    if rng.random_bool(0.3) {
        let rate = Rate::BytesPerSecond([1, 1000, 100_000][rng.random_range(0..3)]);
        return RateLimit { rate, burst: rng.random_range(1518..5000), per, ban_seconds: None };
    }
    let rates = [
        Rate::PacketsPerMinute(60),
        Rate::PacketsPerHour(36_000),
        Rate::PacketsPerSecond(200),
        Rate::PacketsPerSecond(1000),
    ];
    let rate = rates[rng.random_range(0..4)];
    RateLimit { rate, burst: rng.random_range(1..20), per, ban_seconds: None }
}

fn random_match(rng: &mut impl RngExt) -> Match {
    let mut matches = Match::default();
    if rng.random_bool(0.4) {
        matches.sources = Some(prefix_set(rng));
    }
    if rng.random_bool(0.25) {
        matches.destinations = Some(prefix_set(rng));
    }
    if rng.random_bool(0.15) {
        let kinds = [
            FragmentKind::None,
            FragmentKind::First,
            FragmentKind::Later,
            FragmentKind::Tiny,
            FragmentKind::Any,
        ];
        matches.fragments = some_of(rng, &kinds);
    }
    link::add(rng, &mut matches);
    network::add(rng, &mut matches);
    layer4(rng, &mut matches);
    matches
}

/// Adds port, TCP flag or ICMP matches together with compatible protocols, as validation requires.
fn layer4(rng: &mut impl RngExt, matches: &mut Match) {
    let needed: &[u8] = match rng.random_range(0..8) {
        0 => &PROTOCOLS,
        1 | 2 => {
            if rng.random_bool(0.4) {
                matches.source_ports = port_ranges(rng);
            }
            if matches.source_ports.is_empty() || rng.random_bool(0.7) {
                matches.destination_ports = port_ranges(rng);
            }
            &WITH_PORTS
        }
        3 => {
            matches.tcp_flags = Some(tcp_flags(rng));
            if rng.random_bool(0.3) {
                matches.destination_ports = port_ranges(rng);
            }
            &[6]
        }
        4 => {
            matches.icmp = (0..rng.random_range(1..4)).map(|_| icmp_match(rng)).collect();
            &[1, 58]
        }
        _ => return,
    };
    if !matches.has_layer4_fields() || rng.random_bool(0.5) {
        matches.protocols.push(needed[rng.random_range(0..needed.len())]);
        while rng.random_bool(0.4) {
            let any = if rng.random_bool(0.2) { rng.random() } else { PROTOCOLS[rng.random_range(0..12)] };
            matches.protocols.push(any);
        }
    }
}

fn some_of<T: Copy>(rng: &mut impl RngExt, of: &[T]) -> Vec<T> {
    let mut some: Vec<T> = of.iter().copied().filter(|_| rng.random_bool(0.4)).collect();
    if some.is_empty() {
        some.push(of[rng.random_range(0..of.len())]);
    }
    some
}

fn port_ranges(rng: &mut impl RngExt) -> Vec<PortRange> {
    (0..rng.random_range(1..4))
        .map(|_| {
            let (one, other) = (ports(rng), if rng.random_bool(0.4) { Some(ports(rng)) } else { None });
            let other = other.unwrap_or(one);
            PortRange { first: one.min(other), last: one.max(other) }
        })
        .collect()
}

fn tcp_flags(rng: &mut impl RngExt) -> TcpFlags {
    let set = [0x02, 0x10, 0x12, 0x01, 0x04, 0][rng.random_range(0..6)];
    let unset: u8 = [0x10, 0x02, 0x04, 0, 0xff][rng.random_range(0..5)] & !set;
    if set == 0 && unset == 0 { TcpFlags { set: 0x02, unset: 0x10 } } else { TcpFlags { set, unset } }
}

fn icmp_match(rng: &mut impl RngExt) -> IcmpMatch {
    let family = if rng.random() { IcmpFamily::V4 } else { IcmpFamily::V6 };
    let types = [0, 3, 8, 11, 128, 129, 135, 255];
    let icmp_type = rng.random_bool(0.8).then(|| types[rng.random_range(0..types.len())]);
    let code = icmp_type.and_then(|_| rng.random_bool(0.4).then(|| rng.random_range(0..5)));
    IcmpMatch { family, icmp_type, code }
}

fn prefix_set(rng: &mut impl RngExt) -> PrefixSet {
    let mut set = PrefixSet::default();
    for _ in 0..rng.random_range(0..4) {
        if rng.random() { set.v4.push(v4(rng)) } else { set.v6.push(v6(rng)) }
    }
    let exceptions = if set == PrefixSet::default() { 1..3 } else { 0..3 };
    for _ in 0..rng.random_range(exceptions) {
        if rng.random() { set.except_v4.push(v4(rng)) } else { set.except_v6.push(v6(rng)) }
    }
    set
}

pub fn v4(rng: &mut impl RngExt) -> Ipv4Net {
    let length = [0, 1, 8, 16, 24, 25, 31, 32, 32, rng.random_range(0..=32)][rng.random_range(0..10)];
    Ipv4Net::new(addresses::v4(rng), length).expect("at most 32").trunc()
}

pub fn v6(rng: &mut impl RngExt) -> Ipv6Net {
    let length = [0, 1, 32, 48, 64, 65, 127, 128, 128, rng.random_range(0..=128)][rng.random_range(0..10)];
    Ipv6Net::new(addresses::v6(rng), length).expect("at most 128").trunc()
}

fn service(rng: &mut impl RngExt) -> Service {
    let all = parsed(&["10.20.0.1", "10.20.0.2", "10.20.0.3", "fd00::1", "fd00::2"]);
    let backends =
        all.iter().map(|address| Backend { address: *address, weight: rng.random_range(0..4) }).collect();
    let mut balancer = Balancer {
        object: object("XdpLoadBalancer", "web"),
        created: 0,
        nodes: NodeSelector::default(),
        interfaces: on(if rng.random_bool(0.1) { ELSEWHERE } else { HERE }),
        addresses: vec![place::VIP4.into(), place::VIP6.into()],
        ports: [(80, 6), (443, 6), (443, 17), (53, 17)]
            .map(|(port, protocol)| VipPort {
                name: format!("p{port}-{protocol}"),
                protocol,
                port,
                end_port: None,
            })
            .to_vec(),
        backends,
        slots: 256,
        health_check: None,
        options: Default::default(),
    };
    balancer.ports[0].end_port = rng.random_bool(0.3).then_some(442);
    balancer.options.client_affinity = rng.random_bool(0.3);
    if rng.random_bool(0.3) {
        balancer.options.tunnel = sluice_policy::Tunnel::Gue;
    }
    if rng.random_bool(0.3) {
        let is_v6 = rng.random_bool(0.5);
        balancer.backends.retain(|backend| backend.address.is_ipv6() == is_v6);
    }
    let healthy = all.into_iter().filter(|_| rng.random_bool(0.7)).collect();
    Service { balancer, healthy }
}
