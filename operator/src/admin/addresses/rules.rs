//! Walks the filters in their order, and finds the rules that can decide packets of one address.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use serde_json::{Value, json};
use sluice_lint::machine::Machine;
use sluice_policy::{Action, Filter, Hook, Match, Mode, PrefixSet, Rule};
use sluice_proto::v1::AddressRule;

use super::listings::contains;
use crate::fleet_status::address_facts::AddressFacts;

/// The rules that can concern some of a request's addresses. Choosing them once keeps a request from costing addresses × rules.
pub struct Candidates<'a> {
    facts: &'a AddressFacts,
    /// Also report the rules that match some packets of every address.
    all_rules: bool,
    /// For each filter of `facts`.
    rules: Vec<Vec<Candidate<'a>>>,
}

struct Candidate<'a> {
    rule: &'a Rule,
    /// The other restricted fields than the remote address, in words.
    conditions: Vec<String>,
}

impl<'a> Candidates<'a> {
    pub fn of(facts: &'a AddressFacts, addresses: &BTreeSet<IpAddr>, all_rules: bool) -> Candidates<'a> {
        let has_address =
            |prefix: IpNet| addresses.range(prefix.network()..=prefix.broadcast()).next().is_some();
        let candidate = |filter: &Filter, rule: &'a Rule| {
            let (remote, field) = remote_of(filter, rule);
            let listed = remote.filter(|remote| !remote.is_open());
            if listed.is_some_and(|listed| {
                listed.sets.is_empty() && !prefixes(&listed.v4, &listed.v6).any(has_address)
            }) {
                return None;
            }
            let conditions = Vec::from_iter(fields(&rule.matches).filter(|name| name != field));
            (all_rules || listed.is_some() || conditions.is_empty()).then_some(Candidate { rule, conditions })
        };
        let of_filter = |filter: &'a Arc<Filter>| {
            filter.rules.iter().filter_map(|rule| candidate(filter, rule)).collect()
        };
        Candidates { facts, all_rules, rules: facts.filters.iter().map(of_filter).collect() }
    }
}

/// Returns the rules that decide packets of one of the candidates' addresses.
pub fn of(candidates: &Candidates, machines: &[Machine], address: IpAddr) -> Vec<AddressRule> {
    let Candidates { facts, all_rules, .. } = *candidates;
    let mut reported = Vec::new();
    // The filters so far that end with Pass for the address. They can hide later filters.
    let mut passing: Vec<&Filter> = Vec::new();
    for (filter, of_filter) in facts.filters.iter().zip(&candidates.rules) {
        if !passing.is_empty() && is_skipped(filter, &passing, machines) {
            continue;
        }
        if filter.allow_established && all_rules {
            let conditions = vec!["established connections".to_owned()];
            reported.push(AddressRule { conditions, ..describe(filter, "_established", "Pass") });
        }

        // The action of the first rule that ends the evaluation for every packet of the address.
        let mut final_action = None;
        for candidate in of_filter {
            let Some(hit) = matching(facts, filter, candidate, address) else { continue };
            let rule = candidate.rule;
            let takes_all = hit.conditions.is_empty();
            reported.push(hit);
            if takes_all && !rule.continues() {
                final_action = Some(rule.action);
                break;
            }
        }

        if final_action.is_none() && filter.default_action.drops() {
            let action = if filter.default_action == Action::Reject { "Reject" } else { "Drop" };
            reported.push(describe(filter, "_default", action));
        }
        if final_action.unwrap_or(filter.default_action) == Action::Pass && filter.mode == Mode::Enforce {
            passing.push(filter);
        }
    }
    reported
}

/// Whether one of the `passing` filters precedes `filter` wherever it runs. The selectors decide for a filter that no node reports.
fn is_skipped(filter: &Filter, passing: &[&Filter], machines: &[Machine]) -> bool {
    let mut answers =
        machines.iter().filter_map(|machine| machine.is_always_behind(filter, passing)).peekable();
    if answers.peek().is_none() {
        return Machine::around(filter, passing).is_always_behind(filter, passing) == Some(true);
    }
    answers.all(|is_behind| is_behind)
}

fn describe(filter: &Filter, rule: &str, action: &str) -> AddressRule {
    AddressRule {
        kind: filter.object.kind.clone(),
        policy: filter.object.name.clone(),
        rule: rule.to_owned(),
        action: action.to_owned(),
        audited: filter.mode == Mode::Audit,
        egress: filter.hook == Hook::TcEgress,
        expires: filter.expires.unwrap_or_default(),
        ..AddressRule::default()
    }
}

/// Describes how the rule applies to the address. Returns `None` if the rule excludes the address, or never decides a packet.
fn matching(
    facts: &AddressFacts,
    filter: &Filter,
    candidate: &Candidate,
    address: IpAddr,
) -> Option<AddressRule> {
    let rule = candidate.rule;
    let action = match rule.action {
        Action::Pass => "Pass",
        Action::Drop => "Drop",
        Action::Reject => "Reject",
        Action::Next => "Next",
        Action::RateLimit(_) => "RateLimit",
        Action::Redirect(_) => "Redirect",
        Action::Challenge | Action::Count | Action::Mark(_) | Action::Shape(_) => return None,
    };

    let mut prefix = None;
    let mut sets = Vec::new();
    if let (Some(remote), _) = remote_of(filter, rule) {
        prefix = prefixes(&remote.v4, &remote.v6).find(|prefix| prefix.contains(&address));
        for set in &remote.sets {
            add_sets(facts, set, address, &mut sets);
        }
        let is_included = prefix.is_some() || !sets.is_empty() || remote.is_open();
        if !is_included
            || prefixes(&remote.except_v4, &remote.except_v6).any(|except| except.contains(&address))
        {
            return None;
        }
    }
    Some(AddressRule {
        audited: filter.mode == Mode::Audit || rule.mode == Mode::Audit,
        by_address: prefix.is_some() || !sets.is_empty(),
        prefix: prefix.map_or_default(|prefix| prefix.to_string()),
        sets,
        comment: facts.rule_comment(filter, &rule.name).unwrap_or_default().to_owned(),
        conditions: candidate.conditions.clone(),
        ..describe(filter, &rule.name, action)
    })
}

/// Returns the rule's condition on the other machine's address, and the name of that field.
fn remote_of<'a>(filter: &Filter, rule: &'a Rule) -> (Option<&'a PrefixSet>, &'static str) {
    if filter.hook == Hook::TcEgress {
        (rule.matches.destinations.as_ref(), "destinations")
    } else {
        (rule.matches.sources.as_ref(), "sources")
    }
}

fn prefixes(v4: &[Ipv4Net], v6: &[Ipv6Net]) -> impl Iterator<Item = IpNet> {
    v4.iter().copied().map(IpNet::V4).chain(v6.iter().copied().map(IpNet::V6))
}

/// Adds the set and the sets that it includes, if they contain the address.
fn add_sets(facts: &AddressFacts, set: &String, address: IpAddr, names: &mut Vec<String>) {
    if contains(facts, set, address) && !names.contains(set) {
        names.push(set.clone());
        let included = facts.definitions.get(set).into_iter().flat_map(|definition| &definition.sets);
        for inner in included {
            add_sets(facts, inner, address, names);
        }
    }
}

/// Names the fields that restrict the match, in words. The serialized form lists them, so a new field cannot be forgotten.
fn fields(matches: &Match) -> impl Iterator<Item = String> {
    let Value::Object(fields) = json!(matches) else { unreachable!("a struct is serialized as an object") };
    let is_set = |value: &Value| !value.is_null() && value.as_array().is_none_or(|items| !items.is_empty());
    fields.into_iter().filter(move |(_, value)| is_set(value)).map(|(name, _)| name.replace('_', " "))
}
