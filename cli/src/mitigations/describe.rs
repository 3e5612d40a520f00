//! Explains one mitigation: what is dropped, and why that is safe.

use sluice_crds::{
    Capacity, Connection, Match, MitigationPhase, MitigationRule, NodeReactions, TrafficRate,
    XdpMitigationStatus, printable,
};

use crate::output::{Head, print_line, short, wide_table};

pub fn print(name: &str, status: &XdpMitigationStatus) -> anyhow::Result<()> {
    let rate = |rate: TrafficRate| {
        format!(
            "{} packets/s, {} bit/s",
            short(rate.packets_per_second as f64),
            short(rate.bits_per_second as f64)
        )
    };
    let upstream = status.upstream.as_ref();
    let lines = [
        ("Name", Some(name.to_owned())),
        ("Protection", Some(status.protection.clone())),
        ("Target", Some(status.target.clone())),
        ("Vector", Some(status.vector.clone())),
        ("Phase", Some(status.phase.to_string())),
        ("Message", status.message.clone()),
        ("Started", Some(status.started_at.clone())),
        ("Ended", status.ended_at.clone()),
        ("Peak", Some(rate(status.peak))),
        // A node reports the usual rate only with a doubt.
        (
            "Usual",
            (status.armed_by.is_empty() || status.usual.packets_per_second > 0).then(|| rate(status.usual)),
        ),
        ("Limit", status.limit.map(limit)),
        ("Limit", status.request_limit.map(|rate| format!("{rate} requests/s on each node"))),
        ("Fair share", status.fair_share.map(|share| format!("about {share}/s for each heavy source"))),
        ("Nodes", status.nodes.as_ref().map(|nodes| nodes.summary.clone())),
        ("Armed by", Some(status.armed_by.join(", ")).filter(|nodes| !nodes.is_empty())),
        (
            "Only on",
            status
                .only_node
                .as_ref()
                .map(|node| format!("{node}, because no other node has sampled the flood")),
        ),
        ("Dropped", status.dropped.as_ref().map(|dropped| format!("{} packets", dropped.packets))),
        ("Would drop", status.would_drop.map(|packets| format!("about {packets} packets"))),
        ("Upstream", status.not_announced.as_ref().map(|why| format!("not announced: {why}"))),
        ("Flood", upstream.map(|upstream| upstream.mitigation.clone())),
        (
            "Sent to",
            upstream.map(|upstream| upstream.announced_to.join(", ")).filter(|peers| !peers.is_empty()),
        ),
        ("Until", upstream.and_then(|upstream| upstream.until.clone())),
    ];
    let routes =
        upstream.iter().flat_map(|upstream| &upstream.routes).map(|route| ("Route", Some(route.clone())));
    let sources = status.sources.iter().flat_map(|sources| sources.lines(usize::MAX));
    let sources = sources.map(|(label, text)| (label, Some(printable(&text).into_owned())));
    let heaviest = status.heaviest_sources.iter();
    let heaviest =
        heaviest.map(|source| ("Heavy", Some(format!("{} sends {}/s", source.prefix, source.per_second))));
    for (label, value) in lines
        .into_iter()
        .chain(heaviest)
        .chain(routes)
        .chain(sources)
        .filter_map(|(label, value)| Some((format!("{label}:"), value?)))
    {
        print_line(format_args!("{label:12}{value}"))?;
    }
    for failing in status.nodes.iter().flat_map(|nodes| &nodes.failing) {
        print_line(format_args!("  {}: {}: {}", failing.node, failing.reason, failing.message))?;
    }
    status.rules.iter().try_for_each(print_rule)?;
    if status.phase == MitigationPhase::AwaitingApproval {
        let advice = if upstream.is_some() {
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

fn limit(limit: Capacity) -> String {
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
    if let Some(NodeReactions { answered, unanswered, rejected, unknown }) = reactions
        && !is_limit
    {
        print_line(format_args!(
            "Of those, the nodes ignored {unanswered}, rejected {rejected} and answered {answered} once; for {unknown} they cannot tell."
        ))?;
    }
    if let Some(explanation) = defence(name, matches) {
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

/// Explains a rule that matches ordinary packets too.
fn defence(name: &str, matches: &Match) -> Option<&'static str> {
    match matches.connection {
        _ if name == "new-flows" => Some("It drops only the new flows above the limit. The heaviest sources lose first."),
        _ if name == "requests" => Some("It drops only the requests above the limit. The heaviest sources lose first."),
        _ if name == "dns-truncation" => {
            Some("It sends new sources a truncated answer. They get in over TCP, or by repeating their query.")
        }
        Some(Connection::Unrequested) if name == "heavy-sources" => {
            Some("It bans the sources of junk. Their flows pass only while the node answers them.")
        }
        Some(Connection::Unrequested) => Some("It drops only packets of flows that the node has not sent on."),
        Some(Connection::Unknown) => {
            Some("It drops only packets of flows that the node has not sent on. A new client gets in with its first retry.")
        }
        None if name == "syn-challenge" => {
            Some("It answers a SYN with a challenge, which a real client passes in one round trip. Forged SYNs do not reach the node.")
        }
        None => (name == "heavy-sources")
            .then_some("It applies only to these heavy sources. A fair share limits their connections and requests, and counts an IPv6 /64 as one source."),
    }
}
