//! Walks the filters in their order, and finds the rules that can decide packets of one address.

use std::net::IpAddr;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use serde_json::{Value, json};
use sluice_lint::machine::Machine;
use sluice_policy::{Action, Filter, Hook, Match, Mode, PrefixSet, Rule};
use sluice_proto::v1::AddressRule;

use super::listings::contains;
use crate::fleet_status::address_facts::AddressFacts;

/// Returns the rules that decide packets of the address.
/// With `all_rules`, includes the rules that match some packets of every address.
pub fn of(facts: &AddressFacts, machines: &[Machine], address: IpAddr, all_rules: bool) -> Vec<AddressRule> {
    let mut reported = Vec::new();
    // The filters so far that end with Pass for the address. They can hide later filters.
    let mut passing: Vec<&Filter> = Vec::new();
    for filter in &facts.filters {
        if !passing.is_empty() && is_skipped(filter, &passing, machines) {
            continue;
        }
        if filter.allow_established && all_rules {
            let conditions = vec!["established connections".to_owned()];
            reported.push(AddressRule { conditions, ..describe(filter, "_established", "Pass") });
        }

        // The action of the first rule that ends the evaluation for every packet of the address.
        let mut final_action = None;
        for rule in &filter.rules {
            let Some(hit) = matching(facts, filter, rule, address) else { continue };
            let takes_all = hit.conditions.is_empty();
            if all_rules || hit.by_address || takes_all {
                reported.push(hit);
            }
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
fn matching(facts: &AddressFacts, filter: &Filter, rule: &Rule, address: IpAddr) -> Option<AddressRule> {
    let action = match rule.action {
        Action::Pass => "Pass",
        Action::Drop => "Drop",
        Action::Reject => "Reject",
        Action::Next => "Next",
        Action::RateLimit(_) => "RateLimit",
        Action::Redirect(_) => "Redirect",
        Action::Challenge | Action::Count | Action::Mark(_) | Action::Shape(_) => return None,
    };

    let mut hit = describe(filter, &rule.name, action);
    hit.audited |= rule.mode == Mode::Audit;
    let (remote, field) = if hit.egress {
        (&rule.matches.destinations, "destinations")
    } else {
        (&rule.matches.sources, "sources")
    };
    if let Some(remote) = remote {
        let PrefixSet { v4, v6, sets, except_v4, except_v6 } = remote;
        let prefix = containing_prefix(v4, v6, address);
        for set in sets {
            add_sets(facts, set, address, &mut hit.sets);
        }
        hit.by_address = prefix.is_some() || !hit.sets.is_empty();
        let is_included = hit.by_address || remote.is_open();
        if !is_included || containing_prefix(except_v4, except_v6, address).is_some() {
            return None;
        }
        hit.prefix = prefix.map_or_default(|prefix| prefix.to_string());
    }
    hit.comment = facts.rule_comment(filter, &rule.name).unwrap_or_default().to_owned();
    hit.conditions = fields(&rule.matches).filter(|name| name != field).collect();
    Some(hit)
}

fn containing_prefix(v4: &[Ipv4Net], v6: &[Ipv6Net], address: IpAddr) -> Option<IpNet> {
    let v4 = v4.iter().copied().map(IpNet::V4);
    let v6 = v6.iter().copied().map(IpNet::V6);
    v4.chain(v6).find(|net| net.contains(&address))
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
