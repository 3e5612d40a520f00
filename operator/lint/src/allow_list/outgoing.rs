//! Finds the traffic that an outgoing allow-list cuts off: the answers of the node's servers, and its DNS and NTP queries.

use sluice_policy::{Action, CLUSTER, Filter, IcmpFamily, Match, Mode, PrefixSet, Rule};

use crate::bounds::possible_packets;
use crate::direction::Direction;
use crate::machine::Chain;
use crate::traffic_class::{EPHEMERAL, TCP, UDP, acknowledged, icmp, packets_of, to_port, to_ports};

/// A message names this many of the incoming rules whose answers are dropped.
const MAX_NAMED_RULES: usize = 5;

/// Describes what the chain drops, and the fix. `filters` are all filters of the machine.
pub fn gaps(chain: &Chain, filters: &[&Filter]) -> Option<String> {
    let mut gaps = Vec::new();
    if !chain.filters.iter().any(|filter| filter.allow_established) {
        let answers = dropped_answers(chain, filters);
        if !answers.is_empty() {
            gaps.push(format!("no rule passes {}: set allowEstablished: true", answers.join("; ")));
        }
    }
    let queries = forgotten_queries(chain);
    if !queries.is_empty() {
        gaps.push(format!(
            "no rule covers {}: add a Pass rule, or a Drop rule if the node needs none",
            queries.join(" or ")
        ));
    }
    if gaps.is_empty() { None } else { Some(gaps.join("; and ")) }
}

/// Names the answers of the node's servers that no rule of the chain passes.
fn dropped_answers(chain: &Chain, filters: &[&Filter]) -> Vec<String> {
    let mut answers = Vec::new();
    for filter in filters.iter().filter(|filter| Direction::of(filter) == Direction::Incoming) {
        for rule in filter.rules.iter().filter(|rule| rule.action == Action::Pass) {
            let name = format!("the answers to rule {} of {}", rule.name, filter.object.name);
            answers.extend(answers_to(rule).into_iter().map(|matches| (name.clone(), matches)));
        }
    }
    if answers.is_empty() {
        // Without an incoming allow-list, any server may have clients.
        let segments = acknowledged(to_ports(TCP, EPHEMERAL));
        answers.push(("the answers of the node's own servers".to_owned(), segments));
    }
    answers.retain(|(_, matches)| !is_passed(chain, matches));
    let mut names: Vec<String> = answers.into_iter().map(|(name, _)| name).collect();
    names.dedup();
    names.truncate(MAX_NAMED_RULES);
    names
}

/// Returns the answers of the servers that an incoming Pass rule opens.
fn answers_to(rule: &Rule) -> Vec<Match> {
    let requests = &rule.matches;
    let from_servers = |number| Match {
        destinations: requests.sources.clone(),
        source_ports: requests.destination_ports.clone(),
        ..to_ports(number, EPHEMERAL)
    };
    let opens = |number| {
        !requests.destination_ports.is_empty()
            && (requests.protocols.is_empty() || requests.protocols.contains(&number))
    };
    let mut answers = Vec::new();
    if opens(TCP) {
        answers.push(acknowledged(from_servers(TCP)));
    }
    if opens(UDP) {
        answers.push(from_servers(UDP));
    }
    for (family, echo_request, echo_reply) in [(IcmpFamily::V4, 8, 0), (IcmpFamily::V6, 128, 129)] {
        let passes_pings = requests
            .icmp
            .iter()
            .any(|message| message.family == family && message.icmp_type == Some(echo_request));
        if passes_pings {
            answers.push(Match { destinations: requests.sources.clone(), ..icmp(family, &[echo_reply]) });
        }
    }
    answers
}

/// Whether a rule may pass the answers. A rule for listed destinations does not count if the clients can be anywhere.
fn is_passed(chain: &Chain, answers: &Match) -> bool {
    let is_for_everybody = answers.destinations.as_ref().is_none_or(PrefixSet::is_open);
    let packets = packets_of(answers);
    chain.steps.iter().any(|step| {
        let is_too_narrow = is_for_everybody && step.names_peers();
        chain.spares(step) && !is_too_narrow && possible_packets(&step.rule).meets(&packets)
    })
}

/// Names the DNS and NTP queries for which the chain has no rule.
fn forgotten_queries(chain: &Chain) -> Vec<&'static str> {
    let queries = [(53, "DNS queries (UDP to port 53)"), (123, "NTP queries (UDP to port 123)")];
    queries.into_iter().filter(|(port, _)| !has_rule_for(chain, *port)).map(|(_, name)| name).collect()
}

/// Whether a rule passes or explicitly drops queries to this UDP port.
///
/// A rule that drops the port by its number shows that the author has thought of it, as in the kill switch of a VPN.
fn has_rule_for(chain: &Chain, port: u16) -> bool {
    let queries = packets_of(&to_port(UDP, port));
    chain.steps.iter().any(|step| {
        let rule = &step.rule;
        let drops_port =
            rule.action.drops() && rule.mode == Mode::Enforce && !rule.matches.destination_ports.is_empty();
        let passes = chain.spares(step) && rule.name != CLUSTER;
        (passes || drops_port) && possible_packets(rule).meets(&queries)
    })
}
