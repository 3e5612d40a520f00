//! `kubectl sluice why ADDRESS`: names the rules, sets, lists and mitigations that apply to an address.

use std::net::IpAddr;
use std::process::ExitCode;

use anyhow::Context;
use ipnet::IpNet;
use jiff::Timestamp;
use serde::Serialize;
use serde_json::{Value, json};
use sluice_crds::{Kind, printable};
use sluice_proto::v1::{
    AddressListing, AddressReport, AddressRule, ListRequest, LookUpAddressesRequest, NodeStatus,
    PolicyStatus, RateBansResponse,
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
    let RateBansResponse { bans, ended, .. } = rate_bans::with_history(operator, address).await?;
    let history = super::history::merge(ended, std::mem::take(&mut report.ended_blocks));
    let is_banned = bans.iter().any(|ban| !ban.audited) && Verdict::of(&report) != Verdict::Blocked;
    if is_banned {
        // The operator derives these ports from the rules alone.
        report.reachable.clear();
    }
    let verdict = if is_banned { Verdict::PartlyBlocked } else { Verdict::of(&report) };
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
            let (words, tone) =
                if is_banned { ("is banned", Tone::Bad) } else { verdict.words(is_confirmed) };
            let style = style(Some(tone));
            print_line(format_args!("{address} {style}{words}{style:#}"))?;
            for ban in &bans {
                let state = if ban.audited { "would be banned" } else { "banned" };
                let (until, left) =
                    (rate_bans::expiry(ban, Timestamp::now()), time_span(ban.seconds_left.into()));
                print_line(format_args!(
                    "  {} {}: {state} until {until} ({left} left)",
                    ban.prefix,
                    rate_bans::reason(ban)
                ))?;
            }
            let limit = if output == Output::Wide { usize::MAX } else { MAX_GENERAL_RULES };
            lines(&report, limit, Timestamp::now())
                .iter()
                .try_for_each(|line| print_line(printable(line)))?;
            for line in super::history::lines(&history, limit) {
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

/// A node that lags behind may enforce an earlier version of a policy. A disconnected node may also enforce a deleted one.
fn all_nodes_confirm(policies: &[PolicyStatus], nodes: &[NodeStatus]) -> bool {
    let can_block = |policy: &&PolicyStatus| policy.kind == Kind::XdpFilter.name() || policy.set.is_some();
    // A node without facts has never had an agent.
    policies
        .iter()
        .filter(can_block)
        .all(|policy| policy.programmed + policy.partly_programmed >= policy.desired)
        && nodes.iter().all(|node| node.connected || node.facts.is_none())
}

impl Verdict {
    pub fn of(report: &AddressReport) -> Verdict {
        let (mut verdict, mut exemptions) = (Verdict::NotBlocked, Vec::new());
        for rule in report.rules.iter().filter(|rule| !rule.audited) {
            if matches!(rule.action.as_str(), "Pass" | "Next") {
                exemptions.push(rule);
                continue;
            }
            // Next only leaves its own filter.
            let is_exempted =
                exemptions.iter().any(|earlier| earlier.action == "Pass" || earlier.policy == rule.policy);
            let takes_all = rule.conditions.is_empty() && rule.action != "RateLimit";
            match (takes_all || rule.by_address, rule.programmed) {
                (false, _) => {}
                (true, 0) if verdict == Verdict::NotBlocked => verdict = Verdict::Unconfirmed,
                (true, 0) => {}
                (true, _) if takes_all && !is_exempted && !rule.egress => return Verdict::Blocked,
                (true, _) => verdict = Verdict::PartlyBlocked,
            }
        }
        verdict
    }

    fn words(self, is_confirmed: bool) -> (&'static str, Tone) {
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

fn lines(report: &AddressReport, max_general_rules: usize, now: Timestamp) -> Vec<String> {
    let (mut lines, mut general) = (Vec::new(), 0);
    lines.extend(
        report.origin.as_ref().map(|found| format!("  it belongs to {}", origin::from_answer(found))),
    );
    for rule in &report.rules {
        let is_general =
            !rule.by_address && !rule.conditions.is_empty() && rule.kind != Kind::XdpMitigation.name();
        general += usize::from(is_general);
        if is_general && general > max_general_rules {
            continue;
        }
        lines.push(format!("  {}", rule_words(rule, now)));
        lines.extend((!rule.shadowed.is_empty()).then(|| format!("    warning: {}", rule.shadowed)));
        lines.extend((!rule.prefix.is_empty()).then(|| format!("    the rule lists {}", rule.prefix)));
        for set in &rule.sets {
            let before = lines.len();
            lines.extend(
                report
                    .listings
                    .iter()
                    .filter(|one| one.set == *set)
                    .map(|one| format!("    {}", listing_words(one, now))),
            );
            lines.extend((lines.len() == before).then(|| format!("    set {set}")));
        }
    }
    if general > max_general_rules {
        lines.push(format!(
            "  {} more rules match some packets of every address: add -o wide",
            general - max_general_rules
        ));
    }
    for listing in
        report.listings.iter().filter(|one| !report.rules.iter().any(|rule| rule.sets.contains(&one.set)))
    {
        lines.push(format!("  no rule applies because of {}", listing_words(listing, now)));
    }
    lines.extend(super::uncovered::words(report).map(|words| format!("  {words}")));
    if !report.open_ports.is_empty() && Verdict::of(report) != Verdict::NotBlocked {
        lines.push(format!(
            "  the failsafe still passes {} to the nodes' own addresses",
            report.open_ports.join(", ")
        ));
    }
    lines.extend(report.reachable.iter().map(|found| format!("  {}", ports::summary(found))));
    lines
}

fn rule_words(rule: &AddressRule, now: Timestamp) -> String {
    let AddressRule { kind, policy, action, programmed, desired, .. } = rule;
    let mode = if rule.audited { " (Audit: only counted)" } else { "" };
    let direction = if rule.egress { "to" } else { "from" };
    let whose = if rule.by_address { "it" } else { "any address" };
    let packets = match &rule.conditions[..] {
        [] => format!("all packets {direction} {whose}"),
        conditions => format!("packets {direction} {whose} by {}", conditions.join(", ")),
    };
    let renewal = if *kind == Kind::XdpMitigation.name() { ", or longer if the flood lasts" } else { "" };
    let until = until(rule.expires, now).map(|until| format!(", {until}{renewal}")).unwrap_or_default();
    format!(
        "{kind}/{policy}, rule {}: {action}{mode} for {packets}, on {programmed} of {desired} nodes{until}",
        rule.rule
    )
}

fn listing_words(listing: &AddressListing, now: Timestamp) -> String {
    let AddressListing { set, list, prefix, expires, comment } = listing;
    let comment = if comment.is_empty() { String::new() } else { format!(" ({comment})") };
    match list.is_empty() {
        true => format!(
            "set {set}: entry {prefix}{comment}, {}",
            until(*expires, now).as_deref().unwrap_or("no expiry")
        ),
        false => format!("set {set}: {prefix} in {list}{comment}"),
    }
}

fn time(unix_ms: i64) -> Option<Timestamp> {
    Timestamp::from_second(unix_ms / 1000).ok().filter(|_| unix_ms != 0)
}

fn until(unix_ms: i64, now: Timestamp) -> Option<String> {
    time(unix_ms).map(|at| format!("until {at} ({} left)", time_span(at.as_second() - now.as_second())))
}

fn structured(address: IpAddr, verdict: Verdict, report: &AddressReport) -> Value {
    let (text, time) = (
        |text: &String| Some(text.clone()).filter(|text| !text.is_empty()),
        |ms| time(ms).map(|at| at.to_string()),
    );
    let rule = |rule: &AddressRule| {
        json!({
            "kind": rule.kind, "policy": rule.policy, "rule": rule.rule, "action": rule.action,
            "mode": if rule.audited { "Audit" } else { "Enforce" }, "egress": rule.egress, "byAddress": rule.by_address,
            "conditions": rule.conditions, "prefix": text(&rule.prefix), "sets": rule.sets, "expiresAt": time(rule.expires),
            "nodes": {"programmed": rule.programmed, "desired": rule.desired}, "shadowed": text(&rule.shadowed),
        })
    };
    let listing = |one: &AddressListing| json!({"set": one.set, "list": text(&one.list), "prefix": one.prefix, "comment": text(&one.comment), "expiresAt": time(one.expires)});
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
        let (kind, policy) = ("XdpMitigation".to_owned(), "ntp".to_owned());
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
    fn a_known_origin_is_named() {
        let (country, as_name) = ("NL".to_owned(), "Example".to_owned());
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
        assert!(Verdict::NotBlocked.words(false).0.contains("have not confirmed"));
    }
}
