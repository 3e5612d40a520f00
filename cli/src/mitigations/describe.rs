//! Explains one mitigation: what is dropped, and why that is safe.

use sluice_crds::{
    Capacity, Connection, Match, MitigationPhase, MitigationRule, NodeReactions, TrafficRate,
    XdpMitigationStatus, printable,
};

use super::attacks::target_label;
use crate::output::{Head, print_line, short, wide_table};

pub fn print(name: &str, status: &XdpMitigationStatus) -> anyhow::Result<()> {
    for (label, value) in fields(name, status) {
        let label = format!("{label}:");
        print_line(format_args!("{label:12}{value}"))?;
    }
    for failing in status.nodes.iter().flat_map(|nodes| &nodes.failing) {
        print_line(format_args!("  {}: {}: {}", failing.node, failing.reason, failing.message))?;
    }

    for rule in &status.rules {
        print_rule(rule)?;
    }
    if status.phase == MitigationPhase::AwaitingApproval {
        let advice = if status.upstream.is_some() {
            "No router has it yet. To announce it"
        } else {
            "The rules only count. To drop the flood"
        };
        print_line(format_args!("\n{advice}: kubectl sluice mitigations approve {name}"))?;
    }

    if status.phase == MitigationPhase::Doubtful && (status.has_limit() || status.fair_share.is_some()) {
        print_line(format_args!(
            "\nThe traffic passes. To limit it: kubectl sluice mitigations approve {name}"
        ))?;
    }
    Ok(())
}

/// Returns the label and the value of each line above the rules.
fn fields(name: &str, status: &XdpMitigationStatus) -> Vec<(&'static str, String)> {
    let mut fields = vec![
        ("Name", name.to_owned()),
        ("Protection", status.protection.clone()),
        ("Target", target_label(&status.target, status.service.as_deref())),
    ];
    let optional = [
        ("Ports", status.ports.clone()),
        ("Vector", Some(status.vector.clone())),
        ("Phase", Some(status.phase.to_string())),
        ("Dropped by", status.dropped_by.clone()),
        ("Message", status.message.clone()),
        ("Attack", status.attack.as_ref().and_then(|attack| attack.summary.clone())),
    ];
    fields.extend(optional.into_iter().filter_map(|(label, value)| Some((label, value?))));
    fields.push(("Started", status.started_at.clone()));
    if let Some(ended_at) = &status.ended_at {
        fields.push(("Ended", ended_at.clone()));
    }

    fields.extend(rate_fields(status));
    fields.extend(enforcement_fields(status));
    fields.extend(upstream_fields(status));
    for source in &status.heaviest_sources {
        fields.push(("Heavy", format!("{} sends {}/s", source.prefix, source.per_second)));
    }
    for route in status.upstream.iter().flat_map(|upstream| &upstream.routes) {
        fields.push(("Route", route.clone()));
    }
    for (label, text) in status.sources.iter().flat_map(|sources| sources.lines(usize::MAX)) {
        fields.push((label, printable(&text).into_owned()));
    }
    fields
}

fn rate_fields(status: &XdpMitigationStatus) -> Vec<(&'static str, String)> {
    let mut fields = vec![("Peak", describe_rate(status.peak))];
    // A node reports the usual rate only for a doubtful flood.
    if status.armed_by.is_empty() || status.usual.packets_per_second > 0 {
        fields.push(("Usual", describe_rate(status.usual)));
    }
    if let Some(limit) = status.limit {
        fields.push(("Limit", describe_limit(limit)));
    }
    if let Some(rate) = status.request_limit {
        fields.push(("Limit", format!("{rate} requests/s on each node")));
    }
    if let Some(share) = status.fair_share {
        fields.push(("Fair share", format!("about {share}/s for each heavy source")));
    }
    fields
}

fn enforcement_fields(status: &XdpMitigationStatus) -> Vec<(&'static str, String)> {
    let mut fields = Vec::new();
    if let Some(nodes) = &status.nodes {
        fields.push(("Nodes", nodes.summary.clone()));
    }
    if !status.armed_by.is_empty() {
        fields.push(("Armed by", status.armed_by.join(", ")));
    }
    if let Some(node) = &status.only_node {
        fields.push(("Only on", format!("{node}, because no other node has sampled the flood")));
    }
    if let Some(dropped) = &status.dropped {
        fields.push(("Dropped", format!("{} packets", dropped.packets)));
    }
    if let Some(packets) = status.would_drop {
        fields.push(("Would drop", format!("about {packets} packets")));
    }
    fields
}

fn upstream_fields(status: &XdpMitigationStatus) -> Vec<(&'static str, String)> {
    let mut fields = Vec::new();
    if let Some(reason) = &status.not_announced {
        fields.push(("Upstream", format!("not announced: {reason}")));
    }
    let Some(upstream) = &status.upstream else { return fields };
    fields.push(("Flood", upstream.mitigation.clone()));
    if !upstream.announced_to.is_empty() {
        fields.push(("Sent to", upstream.announced_to.join(", ")));
    }
    if let Some(until) = &upstream.until {
        fields.push(("Until", until.clone()));
    }
    fields
}

fn describe_rate(rate: TrafficRate) -> String {
    format!(
        "{} packets/s, {} bit/s",
        short(rate.packets_per_second as f64),
        short(rate.bits_per_second as f64)
    )
}

fn describe_limit(limit: Capacity) -> String {
    let per_source =
        limit.new_flows_per_second_per_source.map(|rate| format!(", and {rate} from one source"));
    format!(
        "{} new flows/s on each node{}",
        limit.new_flows_per_second.unwrap_or_default(),
        per_source.unwrap_or_default()
    )
}

fn print_rule(rule: &MitigationRule) -> anyhow::Result<()> {
    let MitigationRule {
        name,
        tcpdump,
        attack_share,
        baseline_samples,
        baseline_matches,
        benign_bound,
        fields,
        reactions,
        matches,
    } = rule;
    let percent = |share: f64| format!("{:.1}%", share * 100.0);
    print_line(format_args!("\nRule {name} matches {} of the attack samples.", percent(*attack_share)))?;
    // A limit does not depend on the nodes' reactions.
    let is_limit = name == "new-flows" || name == "requests";
    if let Some(reactions) = reactions.and_then(describe_reactions)
        && !is_limit
    {
        print_line(reactions)?;
    }

    if let Some(explanation) = explain_defence(name, matches) {
        print_line(explanation)?;
    } else if *baseline_samples == 0 {
        print_line("There was no baseline to test it against.")?;
    } else {
        print_line(format_args!(
            "It matches {baseline_matches} of {baseline_samples} baseline samples, so at most {:.3}% of such traffic (95% confidence).",
            benign_bound * 100.0
        ))?;
    }

    let mut rows = wide_table(&[
        Head::Text("FIELD"),
        Head::Text("VALUE"),
        Head::Number("ATTACK"),
        Head::Number("BASELINE"),
    ]);
    for field in fields {
        rows.add_row([
            field.field.clone(),
            field.value.clone(),
            percent(field.attack_share),
            if *baseline_samples == 0 { "-".to_owned() } else { percent(field.baseline_share) },
        ]);
    }

    for line in rows.lines() {
        print_line(format_args!("  {}", line.trim_end()))?;
    }
    if tcpdump == sluice_crds::NO_TCPDUMP_EXPRESSION {
        return Ok(print_line(format_args!("  tcpdump: {tcpdump}"))?);
    }
    Ok(print_line(format_args!("  tcpdump '{tcpdump}'"))?)
}

/// Returns `None` if no node has seen what became of a sample.
fn describe_reactions(reactions: NodeReactions) -> Option<String> {
    let NodeReactions { answered, unanswered, rejected, unknown: _ } = reactions;
    let known = answered + unanswered + rejected;
    let percent = |samples: u64| (samples * 100).checked_div(known);
    Some(format!(
        "Without the rule, the nodes ignored {}% of such packets, rejected {}%, and answered {}% once.",
        percent(unanswered)?,
        percent(rejected)?,
        percent(answered)?
    ))
}

/// Explains a rule that matches ordinary packets too.
fn explain_defence(name: &str, matches: &Match) -> Option<&'static str> {
    let explanation = match (name, &matches.connection) {
        ("new-flows", _) => "It drops only the new flows above the limit. The heaviest sources lose first.",
        ("requests", _) => "It drops only the requests above the limit. The heaviest sources lose first.",
        ("dns-truncation", _) => {
            "It sends new sources a truncated answer. They get in over TCP, or by repeating their query."
        }
        ("heavy-sources", Some(Connection::Unrequested)) => {
            "It bans the sources of junk. Their flows pass only while the node answers them."
        }
        (_, Some(Connection::Unrequested)) => "It drops only packets of flows that the node has not sent on.",
        (_, Some(Connection::Unknown)) => {
            "It drops only packets of flows that the node has not sent on. A new client gets in with its first retry."
        }
        ("syn-challenge", None) => {
            "It answers a SYN with a challenge, which a real client passes in one round trip. Forged SYNs do not reach the node."
        }
        ("heavy-sources", None) => {
            "It applies only to these heavy sources. A fair share limits their connections and requests, and counts an IPv6 /64 as one source."
        }
        (_, None) => return None,
    };
    Some(explanation)
}
