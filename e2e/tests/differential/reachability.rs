//! Checks the warnings about rules that cannot work, on random chains of filters.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sluice_address_set::AddressSet;
use sluice_e2e::packets::{Ipv4, Ipv6, tcp, udp};
use sluice_interpret::{Connection, NodeContext, Verdict, evaluate};
use sluice_lint::machine::{Machine, Regions};
use sluice_lint::{Warning, lint_all};
use sluice_policy::{Action, Filter, Hook, LimitKey, Rate, RateLimit};
use sluice_problem::Reason;

use super::open_ports::random_filter;

const SEEDS: u64 = 300;
const NEW_PORT: u16 = 40_000;
const ESTABLISHED_PORT: u16 = 40_001;

fn chain(seed: u64) -> Vec<Filter> {
    let mut random = StdRng::seed_from_u64(seed);
    let limit =
        RateLimit { rate: Rate::PacketsPerSecond(9), burst: 9, per: LimitKey::Rule, ban_seconds: None };
    let filter = |number| {
        let mut filter =
            Filter { allow_established: random.random_bool(0.3), ..random_filter(number, &mut random) };
        for rule in &mut filter.rules {
            rule.name = format!("f{number}-{}", rule.name);
            if random.random_bool(0.15) {
                rule.action = Action::RateLimit(limit);
            }
        }
        filter
    };
    (0..3).map(filter).collect()
}

/// Returns each warning with the position of its filter.
fn warnings(filters: &[Filter]) -> Vec<(usize, Warning)> {
    let within = lint_all(&Vec::from_iter(filters), &Default::default(), &[]).into_iter().enumerate();
    let within = within.flat_map(|(at, found)| found.into_iter().map(move |warning| (at, warning)));
    let between = Machine::assumed(&Default::default(), filters.iter()).warnings(&Regions::default());
    let between =
        between.into_iter().filter_map(|(filter, warning)| Some((filters.element_offset(filter)?, warning)));
    let reasons = [Reason::Shadowed, Reason::PartlyShadowed, Reason::ShadowedByFilter];
    within.chain(between).filter(|(_, warning)| reasons.contains(&warning.reason)).collect()
}

/// Returns a node with connections, and frames of every class that the filters distinguish. True marks a new connection.
fn traffic() -> (NodeContext, Vec<(bool, Vec<u8>)>) {
    let geo = AddressSet::collect(["10.0.0.1/32", "10.0.0.2/32"].map(|text| text.parse().expect("a prefix")));
    let mut node = NodeContext { sets: [("geo".to_owned(), geo)].into(), ..NodeContext::default() };
    let mut frames = Vec::new();
    for (host, port) in (0..4).flat_map(|host| [79, 80, 81, 82].map(|port| (host, port))) {
        let ip = || Ipv4 { source: Ipv4Addr::new(10, 0, 0, host), ..Ipv4::default() };
        for (protocol, new, reply) in [
            (6, tcp(NEW_PORT, port, 0x02), tcp(ESTABLISHED_PORT, port, 0x10)),
            (17, udp(NEW_PORT, port), udp(ESTABLISHED_PORT, port)),
            (47, vec![0; 8], vec![0; 8]),
        ] {
            let (local, remote) = ((ip().destination, port).into(), (ip().source, ESTABLISHED_PORT).into());
            node.connections.extend([Connection { protocol, local, remote }]);
            frames.extend([
                (true, ip().frame(protocol, &new)),
                (true, Ipv6::default().frame(protocol, &new)),
                (false, ip().frame(protocol, &reply)),
                (false, Ipv4 { fragment: 100, ..ip() }.frame(protocol, &new)),
            ]);
        }
    }
    (node, frames)
}

#[test]
fn a_rule_that_is_called_unreachable_never_sees_a_packet() {
    const CLAIMS: [(&str, bool); 3] =
        [("never matches", true), ("has no effect", true), ("misses every new", false)];
    let ((node, frames), mut counts) = (traffic(), [0; 3]);
    for seed in 0..SEEDS {
        let filters = chain(seed);
        let hooks = [Hook::Xdp, Hook::TcIngress].map(|hook| NodeContext {
            hook,
            filters: filters.clone(),
            ..node.clone()
        });
        let mut seen = Vec::new();
        for (is_new, frame) in &frames {
            for outcome in hooks.iter().map(|node| evaluate(node, "eth0", frame)) {
                seen.extend(outcome.matched.iter().map(|met| ((met.entry.policy, met.entry.name), *is_new)));
                if outcome.verdict != Verdict::Pass {
                    break;
                }
            }
        }
        for (at, warning) in warnings(&filters) {
            let Some(claim) = CLAIMS.iter().position(|(words, _)| warning.message.contains(words)) else {
                continue;
            };
            let rule = (&filters[at].object, warning.rule.as_deref().unwrap_or("_default"));
            let is_wrong = seen.iter().any(|(met, is_new)| *met == rule && (*is_new || CLAIMS[claim].1));
            assert!(!is_wrong, "seed {seed}: {warning}");
            counts[claim] += 1;
        }
    }
    println!("{counts:?}");
    assert!(counts.iter().all(|count| *count >= 10), "{counts:?}");
}

/// Edits the filters as the warning advises, and returns the kind of advice.
fn follow(filters: &mut Vec<Filter>, at: usize, Warning { rule, message, .. }: &Warning) -> &'static str {
    let after = |words| message.split_once(words)?.1.split([' ', ',', ':']).next();
    if let Some(number) = after("remove defaultAction: Pass from f") {
        filters[number.parse::<usize>().expect("a number")].default_action = Action::Next;
        return "default action";
    }
    let other =
        after("priority than f").or(after("into f")).map_or(at, |number| number.parse().expect("a number"));
    let priority = filters[other].priority + 1;
    if message.contains("give this filter") {
        filters[at].priority = priority;
        return "priority";
    }
    let rules = Vec::from_iter(filters[at].rules.extract_if(.., |one| Some(&one.name) == rule.as_ref()));
    if message.contains("a filter of its own") {
        filters.push(Filter {
            priority,
            rules: rules.into(),
            allow_established: false,
            default_action: Action::Next,
            ..filters[at].clone()
        });
        filters[3].object.name = "f3".to_owned();
        return "new filter";
    }
    let (target, blamed) = (&mut filters[other].rules, after("because rule ").or(after("shadowed by ")));
    let place = target.iter().position(|one| Some(one.name.as_str()) == blamed).unwrap_or(target.len());
    target.splice(place..place, rules);
    if other == at { "earlier place" } else { "other filter" }
}

/// The rule can then get a warning about another cause.
#[test]
fn following_the_advice_ends_the_warning() {
    let cause = |warning: &Warning| {
        let problem = warning.message.rsplit_once(':').expect("a fix").0;
        (warning.rule.clone(), problem.rsplit("because").next().map(str::to_owned))
    };
    let mut counts = BTreeMap::new();
    for (seed, filters) in (0..SEEDS).map(chain).enumerate() {
        for (at, warning) in warnings(&filters) {
            let mut edited = filters.clone();
            *counts.entry(follow(&mut edited, at, &warning)).or_insert(0) += 1;
            let is_same = |(place, other): &(usize, Warning)| {
                cause(other) == cause(&warning) && (other.rule.is_some() || *place == at)
            };
            assert_eq!(warnings(&edited).into_iter().find(is_same), None, "seed {seed}: {warning}");
        }
    }
    println!("{counts:?}");
    assert_eq!(counts.len(), 5, "{counts:?}");
}
