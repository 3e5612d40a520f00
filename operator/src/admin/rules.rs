//! Lists a node's rules in the order in which a packet meets them, with their comments and counters.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use sluice_admit::export_mined_match;
use sluice_crds::Kind;
use sluice_index::{Object, ObjectKey};
use sluice_lint::machine::run_order;
use sluice_plan::{FailsafeEntry, PortScope};
use sluice_policy::{Action, Filter, Hook, Malformed, Mode, Rule, short_list};
use sluice_proto::v1::{CountedRule, FailsafePort, ListRulesResponse, RuleGroup, VerdictStage};
use sluice_status::{NodeState, counters_of};
use tonic::Status;

use super::responses::no_node;
use super::visibility::Visibility;
use crate::fleet_status::FleetStatus;

/// The number of nodes that an error names, and of sources that a failsafe port names.
const MAX_NAMED: usize = 5;

/// An empty name selects the fleet's only node.
pub fn of_node(
    status: &FleetStatus,
    visibility: &Visibility,
    name: &str,
) -> Result<ListRulesResponse, Status> {
    let (name, node) = match (name, status.nodes.first_key_value()) {
        ("", Some(only)) if status.nodes.len() == 1 => only,
        ("", None) => return Err(Status::not_found("no node has an agent yet")),
        ("", Some(_)) => {
            let names = short_list(status.nodes.keys(), MAX_NAMED, ", ");
            return Err(Status::invalid_argument(format!("name one of the nodes: {names}")));
        }
        (name, _) => status.nodes.get_key_value(name).ok_or_else(|| no_node(name))?,
    };

    let facts = &status.addresses;
    let is_assigned = |key: &ObjectKey| {
        let input = status.objects.get(key).map(|(input, _)| input);
        visibility.allows(key) && input.is_some_and(|input| input.nodes.iter().any(|on| *on.node == **name))
    };
    let mitigations = facts
        .filters
        .iter()
        .filter(|filter| filter.object.kind == Kind::XdpMitigation.name())
        .filter(|filter| is_assigned(&ObjectKey::new(Kind::XdpMitigation, "", &filter.object.name)));
    let user_filters = facts.node_filters.get(name).into_iter().flat_map(|filters| filters.iter());
    let mut filters = Vec::from_iter(mitigations.chain(user_filters));
    filters.sort_by(|left, right| run_order(left).cmp(&run_order(right)));

    // The node's own defences run after the filters at XDP, and before those at tc.
    let (at_xdp, at_tc): (Vec<_>, Vec<_>) = filters.into_iter().partition(|filter| filter.hook == Hook::Xdp);
    let mut groups = Vec::from_iter(at_xdp.into_iter().map(|filter| of_filter(status, node, filter)));
    groups.extend(defences(status, visibility, name, node));
    groups.extend(at_tc.into_iter().map(|filter| of_filter(status, node, filter)));

    let failsafe = facts.node_failsafe_ports.get(name).unwrap_or(&facts.fleet.failsafe.ports);
    Ok(ListRulesResponse {
        node: name.clone(),
        is_connected: node.connected,
        failsafe: failsafe.iter().map(failsafe_port).collect(),
        groups,
    })
}

fn failsafe_port(entry: &FailsafeEntry) -> FailsafePort {
    let from = match entry.scope {
        PortScope::Sources if entry.sources.is_empty() => "anywhere".to_owned(),
        PortScope::Sources => short_list(&entry.sources, MAX_NAMED, ", "),
        PortScope::Trusted => "the cluster and adminNetworks".to_owned(),
        PortScope::Subnets => "the cluster, its subnets and adminNetworks".to_owned(),
    };
    FailsafePort { port: entry.name(), from }
}

fn of_filter(status: &FleetStatus, node: &NodeState, filter: &Filter) -> RuleGroup {
    let counters = Counters::of(node, &filter.object.uid);
    let is_audited = filter.mode == Mode::Audit;
    let built_in = |name: &str, action: &str, comment: &str| {
        counters.attach(name, json!({"name": name, "action": action, "comment": comment}), is_audited)
    };

    let mut rules = Vec::new();
    if filter.malformed == Malformed::Drop {
        rules.push(built_in("_malformed", "Drop", "malformed packets"));
    }
    if filter.allow_established {
        rules.push(built_in("_established", "Pass", "packets of established connections"));
    }
    let written = written_rules(status, filter);
    for rule in &filter.rules {
        let text = written.get(rule.name.as_str()).map_or_else(|| exported(rule), |written| json!(written));
        rules.push(counters.attach(&rule.name, text, is_audited || rule.mode == Mode::Audit));
    }
    if filter.default_action != Action::Next {
        rules.push(built_in("_default", action_name(filter.default_action), "all other packets"));
    }

    let verdict = node.policies.get(&filter.object.uid);
    let problem = match verdict {
        None => Some("the node has not loaded these rules".to_owned()),
        Some(verdict) if verdict.stage() == VerdictStage::Rejected => Some(verdict.detail.clone()),
        Some(verdict) if verdict.generation != filter.object.generation => Some(format!(
            "these are the rules of generation {}, but the node runs generation {}",
            filter.object.generation, verdict.generation
        )),
        Some(_) => newest_generation(status, filter)
            .filter(|newest| *newest != filter.object.generation)
            .map(|newest| {
                format!(
                    "the node runs these rules of generation {}, and not generation {newest}",
                    filter.object.generation
                )
            }),
    };
    RuleGroup {
        kind: filter.object.kind.clone(),
        name: filter.object.name.clone(),
        is_outgoing: filter.hook == Hook::TcEgress,
        interfaces: interfaces(node, &filter.object.uid),
        problem,
        rules,
    }
}

fn newest_generation(status: &FleetStatus, filter: &Filter) -> Option<i64> {
    let (input, _) = status.objects.get(&ObjectKey::new(Kind::XdpFilter, "", &filter.object.name))?;
    (input.uid == filter.object.uid).then_some(input.generation)
}

/// Returns the source's rules by name, unless the source has another version than the node.
fn written_rules<'a>(
    status: &'a FleetStatus,
    filter: &Filter,
) -> BTreeMap<&'a str, &'a sluice_crds::FilterRule> {
    let key = ObjectKey::new(Kind::XdpFilter, "", &filter.object.name);
    let is_newest = newest_generation(status, filter) == Some(filter.object.generation);
    let spec = status.addresses.desired.objects.get(&key).and_then(|object| Object::filter_spec(object));
    let rules = spec.filter(|_| is_newest).into_iter().flat_map(|spec| &spec.rules);
    rules.map(|rule| (rule.name.as_str(), rule)).collect()
}

/// Converts a rule that the source does not have in this form.
fn exported(rule: &Rule) -> Value {
    let matches = &rule.matches;
    let has_other_fields = !(matches.source_macs.is_empty()
        && matches.destination_macs.is_empty()
        && matches.outer_vlan.is_empty()
        && matches.inner_vlan.is_empty()
        && matches.dscp.is_empty()
        && matches.ecn.is_empty());
    let comment = has_other_fields.then_some("it also matches MAC addresses, VLANs, DSCP or ECN");
    json!({"name": rule.name, "action": action_name(rule.action), "match": export_mined_match(matches), "comment": comment})
}

fn action_name(action: Action) -> &'static str {
    match action {
        Action::Pass => "Pass",
        Action::Drop => "Drop",
        Action::Reject => "Reject",
        Action::Next => "Next",
        Action::Count => "Count",
        Action::RateLimit(_) => "RateLimit",
        Action::Mark(_) => "Mark",
        Action::Redirect(_) => "Redirect",
        Action::Shape(_) => "Shape",
        Action::Challenge => "Challenge",
    }
}

/// Returns the rules that the node has armed by itself, as the mitigations record them.
fn defences(
    status: &FleetStatus,
    visibility: &Visibility,
    name: &String,
    node: &NodeState,
) -> Vec<RuleGroup> {
    let mut groups = Vec::new();
    for (key, (input, _)) in &status.objects {
        let Some(record) = input.mitigation() else { continue };
        let Some(protection) = status.protections.get(&record.protection_uid) else { continue };
        if !(visibility.allows(key)
            && record.is_active()
            && record.is_enforced()
            && record.kind.armed_by().contains(name))
        {
            continue;
        }
        let counters = Counters::of(node, &record.protection_uid);
        let armed = record.rules(protection).into_iter().filter(|rule| rule.action != Action::Next);
        let rules = armed.map(|rule| {
            let mut text = exported(&rule);
            text["comment"] = "armed by the node, which counts all its defences of one kind together".into();
            counters.attach(record.defence_counter().unwrap_or_default(), text, rule.mode == Mode::Audit)
        });
        groups.push(RuleGroup {
            kind: key.kind.to_string(),
            name: key.name.clone(),
            interfaces: interfaces(node, &record.protection_uid),
            rules: rules.collect(),
            ..RuleGroup::default()
        });
    }
    groups
}

fn interfaces(node: &NodeState, uid: &str) -> Vec<String> {
    let states = node.policies.get(uid).into_iter().flat_map(|verdict| &verdict.interfaces);
    states.map(|interface| interface.name.clone()).collect()
}

/// The counts of one policy on one node, by the name of the rule.
struct Counters<'a>(BTreeMap<&'a str, CountedRule>);

impl<'a> Counters<'a> {
    fn of(node: &'a NodeState, uid: &str) -> Counters<'a> {
        let mut sums = BTreeMap::<&str, CountedRule>::new();
        for (name, verdict, total) in counters_of(&node.counters, uid) {
            let sum = sums.entry(name).or_default();
            sum.packets += total.packets;
            sum.bytes += total.bytes;
            if verdict == "drop" {
                sum.dropped += total.packets;
            }
        }
        Counters(sums)
    }

    fn attach(&self, counter: &str, rule: Value, is_audited: bool) -> CountedRule {
        let counts = self.0.get(counter).cloned().unwrap_or_default();
        CountedRule { rule: rule.to_string(), is_audited, ..counts }
    }
}
