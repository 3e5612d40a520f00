//! `kubectl sluice why ADDRESS`: names the rules, sets, lists and mitigations that apply to an address.

use std::net::IpAddr;
use std::process::ExitCode;

use anyhow::Context;
use ipnet::IpNet;
use jiff::Timestamp;
use serde::Serialize;
use serde_json::{Value, json};
use sluice_crds::{Kind, printable};
use sluice_problem::Reason;
use sluice_proto::v1::{
    AddressListing, AddressReport, AddressRule, ListRequest, LookUpAddressesRequest, NodeStatus,
    PolicyStatus, RateBan, RateBansResponse,
};

use crate::args::Output;
use crate::connect::{Operator, answer};
use crate::nodes::ports;
use crate::output::{Tone, print_line, print_structured, style, time_span};
use crate::{origin, rate_bans};

/// The text names this many of the rules that match every address. Mitigations do not count.
const MAX_GENERAL_RULES: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Verdict {
    Blocked,
    /// A rule drops or limits only some of the address's packets, or an earlier rule passes some.
    PartlyBlocked,
    /// A rule would block the address, but no node has confirmed its policy.
    Unconfirmed,
    NotBlocked,
}

pub async fn run(operator: &mut Operator, address: IpAddr, output: Output) -> anyhow::Result<ExitCode> {
    let request =
        LookUpAddressesRequest { prefixes: vec![IpNet::from(address).to_string()], all_rules: true };
    let mut report = answer(operator.look_up_addresses(request).await)?
        .addresses
        .pop()
        .context("the operator sent no answer")?;
    let RateBansResponse { bans, ended, kept_blocks, .. } =
        rate_bans::with_history(operator, address).await?;
    let history = super::history::merge(ended, std::mem::take(&mut report.ended_blocks));
    // A rate limit's ban matters only if no rule blocks the address anyway.
    let is_banned = bans.iter().any(|ban| !ban.audited) && Verdict::of(&report) != Verdict::Blocked;
    if is_banned {
        // The operator derives the reachable ports from the rules alone, so the list is wrong during a ban.
        report.reachable.clear();
    }
    let verdict = if !kept_blocks.is_empty() {
        report.reachable.clear();
        Verdict::Blocked
    } else if is_banned {
        Verdict::PartlyBlocked
    } else {
        Verdict::of(&report)
    };
    let policies = answer(operator.list_policies(ListRequest::default()).await)?.policies;
    let nodes = answer(operator.list_nodes(ListRequest::default()).await)?.nodes;
    let is_confirmed = all_nodes_confirm(&policies, &nodes);
    match output {
        Output::Json | Output::Yaml => {
            let mut value = structured(address, verdict, &report);
            value["confirmed"] = is_confirmed.into();
            value["rateBans"] = rate_bans::structured(&bans).into();
            value["history"] = history.iter().map(super::history::structured).collect();
            print_structured(&value, output)?;
        }
        Output::Table | Output::Wide => {
            let (state, tone) = match verdict {
                _ if is_banned => ("is banned", Tone::Bad),
                Verdict::NotBlocked if report.rules.iter().any(is_shared_limit) => (
                    "is not blocked, but a limit on all clients may drop some of its packets",
                    Tone::Doubtful,
                ),
                _ => verdict.describe(is_confirmed),
            };
            let style = style(Some(tone));
            print_line(format_args!("{address} {style}{state}{style:#}"))?;
            for block in &kept_blocks {
                print_line(format_args!(
                    "  the block of {} is {}",
                    block.prefix,
                    rate_bans::kept_reason(block)
                ))?;
            }
            for ban in &bans {
                print_line(format_args!("  {}", describe_ban(ban, Timestamp::now())))?;
            }

            let limit = if output == Output::Wide { usize::MAX } else { MAX_GENERAL_RULES };
            let mut details = lines(&report, limit, Timestamp::now());
            details.extend(super::history::lines(&history, limit));
            for line in details {
                print_line(printable(&line))?;
            }
        }
    }
    Ok(if matches!(verdict, Verdict::Blocked | Verdict::PartlyBlocked) {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Whether all nodes are known to enforce the current filters and sets.
///
/// A node that lags behind may enforce an earlier version of a policy. A disconnected node may also enforce a deleted one.
fn all_nodes_confirm(policies: &[PolicyStatus], nodes: &[NodeStatus]) -> bool {
    let can_block = |policy: &&PolicyStatus| policy.kind == Kind::XdpFilter.name() || policy.set.is_some();
    // An invalid edit never reaches the nodes, and the answer is about the last valid version.
    let is_on_all_nodes = |policy: &PolicyStatus| {
        Reason::named(&policy.reason) == Reason::Invalid
            || policy.programmed + policy.partly_programmed >= policy.desired
    };
    // A node without facts has never had an agent.
    let has_silent_node = nodes.iter().any(|node| !node.connected && node.facts.is_some());
    policies.iter().filter(can_block).all(is_on_all_nodes) && !has_silent_node
}

impl Verdict {
    pub fn of(report: &AddressReport) -> Verdict {
        Decision::of(report).verdict
    }

    fn describe(self, is_confirmed: bool) -> (&'static str, Tone) {
        match self {
            Verdict::Blocked => ("is blocked", Tone::Bad),
            Verdict::PartlyBlocked => ("is partly blocked", Tone::Doubtful),
            Verdict::Unconfirmed => {
                ("should be blocked, but no node confirms it: see `kubectl sluice status`", Tone::Doubtful)
            }
            Verdict::NotBlocked if is_confirmed => ("is not blocked by its address", Tone::Good),
            Verdict::NotBlocked => (
                "should not be blocked, but some nodes have not confirmed the current policies: see `kubectl sluice status` \
                 and `kubectl sluice nodes`",
                Tone::Doubtful,
            ),
        }
    }
}

struct Decision {
    verdict: Verdict,
    /// The position of the rule that leads to the verdict.
    rule: Option<usize>,
}

impl Decision {
    fn of(report: &AddressReport) -> Decision {
        let mut decision = Decision { verdict: Verdict::NotBlocked, rule: None };
        let mut exemptions = Vec::new();
        for (position, rule) in report.rules.iter().enumerate().filter(|(_, rule)| !rule.audited) {
            if matches!(rule.action.as_str(), "Pass" | "Next") {
                exemptions.push(rule);
                continue;
            }
            // Next only leaves its own filter.
            let is_exempted =
                exemptions.iter().any(|earlier| earlier.action == "Pass" || earlier.policy == rule.policy);
            let blocks_all = rule.conditions.is_empty() && rule.action != "RateLimit";
            // A rule that limits some packets of every address does not block this one in particular.
            if !blocks_all && !rule.by_address {
                continue;
            }
            let is_on_no_node = rule.programmed == 0;
            if is_on_no_node {
                let is_allow_list = is_exempted && !rule.by_address;
                if decision.verdict == Verdict::NotBlocked && !is_allow_list {
                    decision = Decision { verdict: Verdict::Unconfirmed, rule: Some(position) };
                }
            } else if blocks_all && !is_exempted && !rule.egress {
                return Decision { verdict: Verdict::Blocked, rule: Some(position) };
            } else if decision.verdict != Verdict::PartlyBlocked || decision.rule.is_none() {
                // The end of an allow-list decides only what the rules before it leave.
                decision =
                    Decision { verdict: Verdict::PartlyBlocked, rule: rule.by_address.then_some(position) };
            }
        }
        let passes_it = |rule: &AddressRule| rule.by_address && rule.action == "Pass" && !rule.audited;
        let first = |test: fn(&AddressRule) -> bool| report.rules.iter().position(test);
        Decision { rule: decision.rule.or(first(is_shared_limit)).or(first(passes_it)), ..decision }
    }
}

/// Whether it is a limit that the nodes have armed against all clients of a service.
fn is_shared_limit(rule: &AddressRule) -> bool {
    rule.kind == Kind::XdpMitigation.name() && rule.action == "RateLimit" && !rule.audited
}

fn lines(report: &AddressReport, max_general_rules: usize, now: Timestamp) -> Vec<String> {
    let Decision { verdict, rule: deciding } = Decision::of(report);
    let mut lines =
        deciding.map_or_default(|position| rule_lines(&report.rules[position], &report.listings, now));
    if let Some(address_origin) = &report.origin {
        lines.push(format!("  it belongs to {}", origin::from_answer(address_origin)));
    }

    let mut general_rules = 0;
    for (position, rule) in
        report.rules.iter().enumerate().filter(|(position, _)| Some(*position) != deciding)
    {
        let is_general =
            !rule.by_address && !rule.conditions.is_empty() && rule.kind != Kind::XdpMitigation.name();
        let is_never_reached = verdict == Verdict::Blocked && Some(position) > deciding && !rule.egress;
        if is_never_reached && !rule.by_address && max_general_rules != usize::MAX {
            continue;
        }
        if is_general {
            general_rules += 1;
            if general_rules > max_general_rules {
                continue;
            }
        }
        lines.extend(rule_lines(rule, &report.listings, now));
    }
    if general_rules > max_general_rules {
        let omitted = general_rules - max_general_rules;
        lines.push(format!("  {omitted} more rules match some packets of every address: add -o wide"));
    }

    for listing in &report.listings {
        let is_used = report.rules.iter().any(|rule| rule.sets.contains(&listing.set));
        if !is_used {
            lines.push(format!("  no rule applies because of {}", describe_listing(listing, now)));
        }
    }
    if let Some(gap) = super::uncovered::describe(report) {
        lines.push(format!("  {gap}"));
    }
    if !report.open_ports.is_empty() && verdict != Verdict::NotBlocked {
        lines.push(format!(
            "  the failsafe still passes {} to the nodes' own addresses",
            report.open_ports.join(", ")
        ));
    }
    lines.extend(report.reachable.iter().map(|interface| format!("  {}", ports::summary(interface))));
    lines
}

/// Describes a rule, and the prefix or the listings that make it apply to the address.
fn rule_lines(rule: &AddressRule, listings: &[AddressListing], now: Timestamp) -> Vec<String> {
    let mut lines = vec![format!("  {}", describe_rule(rule, now))];
    if !rule.comment.is_empty() {
        lines.push(format!("    # {}", rule.comment));
    }
    if !rule.shadowed.is_empty() {
        lines.push(format!("    warning: {}", rule.shadowed));
    }
    if !rule.prefix.is_empty() {
        lines.push(format!("    the rule lists {}", rule.prefix));
    }
    for set in &rule.sets {
        let of_set: Vec<&AddressListing> = listings.iter().filter(|listing| listing.set == *set).collect();
        if of_set.is_empty() {
            lines.push(format!("    set {set}"));
        }
        for listing in of_set {
            lines.push(format!("    {}", describe_listing(listing, now)));
        }
    }
    lines
}

fn describe_ban(ban: &RateBan, now: Timestamp) -> String {
    let state = if ban.audited { "would be banned" } else { "banned" };
    let until = rate_bans::expiry(ban, now);
    let time_left = time_span(ban.seconds_left.into());
    format!("{} {}: {state} until {until} ({time_left} left)", ban.prefix, rate_bans::reason(ban))
}

fn describe_rule(rule: &AddressRule, now: Timestamp) -> String {
    let AddressRule { kind, policy, action, programmed, desired, .. } = rule;
    let mode = if rule.audited { " (Audit: only counted)" } else { "" };
    let direction = if rule.egress { "to" } else { "from" };
    let peer = if rule.by_address { "it" } else { "any address" };
    let packets = match &rule.conditions[..] {
        [] => format!("all packets {direction} {peer}"),
        conditions => format!("packets {direction} {peer} by {}", conditions.join(", ")),
    };
    let renewal = if *kind == Kind::XdpMitigation.name() { ", or longer if the flood lasts" } else { "" };
    let until = until(rule.expires, now).map_or_default(|until| format!(", {until}{renewal}"));
    format!(
        "{kind}/{policy}, rule {}: {action}{mode} for {packets}, on {programmed} of {desired} nodes{until}",
        rule.rule
    )
}

fn describe_listing(listing: &AddressListing, now: Timestamp) -> String {
    let AddressListing { set, list, prefix, expires, comment } = listing;
    let comment = if comment.is_empty() { String::new() } else { format!(" ({comment})") };
    if list.is_empty() {
        format!(
            "set {set}: entry {prefix}{comment}, {}",
            until(*expires, now).as_deref().unwrap_or("no expiry")
        )
    } else {
        format!("set {set}: {prefix} in {list}{comment}")
    }
}

/// Converts an expiry time, where 0 means that there is none.
fn time(unix_ms: i64) -> Option<Timestamp> {
    if unix_ms == 0 {
        return None;
    }
    Timestamp::from_second(unix_ms / 1000).ok()
}

fn until(unix_ms: i64, now: Timestamp) -> Option<String> {
    time(unix_ms).map(|end| format!("until {end} ({} left)", time_span(end.as_second() - now.as_second())))
}

fn structured(address: IpAddr, verdict: Verdict, report: &AddressReport) -> Value {
    let or_null = |text: &String| (!text.is_empty()).then(|| text.clone());
    let expiry = |unix_ms| time(unix_ms).map(|time| time.to_string());
    let rule = |rule: &AddressRule| {
        json!({
            "kind": rule.kind, "policy": rule.policy, "rule": rule.rule, "action": rule.action,
            "mode": if rule.audited { "Audit" } else { "Enforce" }, "egress": rule.egress, "byAddress": rule.by_address,
            "conditions": rule.conditions, "prefix": or_null(&rule.prefix), "sets": rule.sets, "expiresAt": expiry(rule.expires),
            "nodes": {"programmed": rule.programmed, "desired": rule.desired}, "shadowed": or_null(&rule.shadowed),
            "comment": or_null(&rule.comment),
        })
    };

    let listing = |listing: &AddressListing| {
        json!({
            "set": listing.set, "list": or_null(&listing.list), "prefix": listing.prefix, "comment": or_null(&listing.comment),
            "expiresAt": expiry(listing.expires),
        })
    };
    json!({
        "address": address, "verdict": verdict, "failsafePorts": report.open_ports,
        "origin": report.origin.as_ref().map(origin::from_answer),
        "uncoveredInterfaces": super::uncovered::interfaces(report), "openPorts": ports::structured(&report.reachable),
        "rules": report.rules.iter().map(rule).collect::<Vec<_>>(),
        "listings": report.listings.iter().map(listing).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(action: &str, by_address: bool, conditions: &[&str]) -> AddressRule {
        let conditions = conditions.iter().map(ToString::to_string).collect();
        AddressRule {
            action: action.into(),
            by_address,
            conditions,
            programmed: 1,
            desired: 1,
            ..AddressRule::default()
        }
    }

    #[test]
    fn an_address_is_blocked_only_if_a_node_drops_all_its_packets() {
        let ban = || rule("Drop", true, &[]);
        for (rules, expected) in [
            (vec![ban()], Verdict::Blocked),
            (vec![rule("Drop", false, &[])], Verdict::Blocked),
            (vec![rule("Pass", false, &["protocols"]), ban()], Verdict::PartlyBlocked),
            (vec![rule("Drop", true, &["protocols"])], Verdict::PartlyBlocked),
            (vec![rule("RateLimit", true, &[])], Verdict::PartlyBlocked),
            (vec![AddressRule { programmed: 0, ..ban() }], Verdict::Unconfirmed),
            (vec![AddressRule { audited: true, ..ban() }], Verdict::NotBlocked),
            (vec![rule("Drop", false, &["protocols"])], Verdict::NotBlocked),
        ] {
            let report = AddressReport { rules, ..AddressReport::default() };
            assert_eq!(Verdict::of(&report), expected, "{report:?}");
        }
    }

    #[test]
    fn a_mitigation_is_always_named_with_its_expiry() {
        let general = rule("Drop", false, &["source ports"]);
        let kind = "XdpMitigation".to_owned();
        let policy = "ntp".to_owned();
        let mitigation = AddressRule { kind, policy, rule: "r".into(), expires: 90_000, ..general.clone() };
        let report = AddressReport { rules: vec![general, mitigation], ..AddressReport::default() };
        assert_eq!(
            lines(&report, 0, Timestamp::UNIX_EPOCH),
            [
                "  XdpMitigation/ntp, rule r: Drop for packets from any address by source ports, on 1 of 1 nodes, until \
                 1970-01-01T00:01:30Z (1m30s left), or longer if the flood lasts",
                "  1 more rules match some packets of every address: add -o wide"
            ]
        );
    }

    #[test]
    fn the_deciding_rule_comes_before_earlier_rules_for_all_addresses() {
        let named =
            |name: &str, rule| AddressRule { kind: "XdpMitigation".into(), rule: name.into(), ..rule };
        let flood = named("flood", rule("Drop", false, &["source ports"]));
        for deciding in
            [rule("Drop", true, &[]), rule("RateLimit", false, &["port"]), rule("Pass", true, &[])]
        {
            let rules = vec![flood.clone(), named("deciding", deciding)];
            let lines = lines(&AddressReport { rules, ..AddressReport::default() }, 5, Timestamp::UNIX_EPOCH);
            assert_eq!(lines.len(), 2);
            assert!(lines[0].contains("rule deciding") && lines[1].contains("rule flood"), "{lines:?}");
        }
    }

    #[test]
    fn an_allow_list_keeps_its_order_and_a_block_hides_it() {
        let named = |name: &str, rule| AddressRule { rule: name.into(), ..rule };
        let allow_list =
            vec![named("web", rule("Pass", false, &["ports"])), named("_default", rule("Drop", false, &[]))];
        let lines =
            |rules| lines(&AddressReport { rules, ..AddressReport::default() }, 5, Timestamp::UNIX_EPOCH);
        assert!(lines(allow_list.clone())[0].contains("rule web"));
        assert_eq!(lines([vec![rule("Drop", true, &[])], allow_list].concat()).len(), 1);
    }

    #[test]
    fn a_known_origin_is_named() {
        let country = "NL".to_owned();
        let as_name = "Example".to_owned();
        let origin =
            Some(sluice_proto::v1::AddressOrigin { country, asn: 64500, as_name, ..Default::default() });
        let report = AddressReport { origin, ..AddressReport::default() };
        assert_eq!(lines(&report, 0, Timestamp::UNIX_EPOCH), ["  it belongs to NL, AS64500 Example"]);
        let value = structured([192, 0, 2, 7].into(), Verdict::NotBlocked, &report);
        assert_eq!(value["origin"], json!({"country": "NL", "asn": 64500, "asName": "Example"}));
    }

    #[test]
    fn a_lagging_or_disconnected_node_leaves_the_verdict_unconfirmed() {
        let filter = |programmed| PolicyStatus {
            kind: "XdpFilter".into(),
            desired: 2,
            programmed,
            ..PolicyStatus::default()
        };
        let silent = NodeStatus { facts: Some(Default::default()), ..NodeStatus::default() };
        assert!(all_nodes_confirm(&[filter(2)], &[NodeStatus::default()]));
        assert!(!all_nodes_confirm(&[filter(1)], &[]) && !all_nodes_confirm(&[], &[silent]));
        assert!(Verdict::NotBlocked.describe(false).0.contains("have not confirmed"));
    }
}
