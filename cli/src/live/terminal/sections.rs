//! The tables of `top`. Each function returns a heading and its rows, or nothing if there are no rows.

use sluice_crds::{Kind, RolloutPhase, TrafficRate};
use sluice_policy::Origin;

use super::text::{Line, Span, columns};
use crate::live::view::{AllTraffic, Attack, Balancer, Nic, Node, Policy, Talker, View};
use crate::mitigations::attacks::state_label;
use crate::output::Head::{Number, Text};
use crate::output::{Head, Tone, short};

/// The longest IPv6 address. Cells with addresses may be this wide, because a cut address would be useless.
const ADDRESS_WIDTH: usize = 39;
/// The rows of each list of all traffic, in its own tab and elsewhere.
const TALKERS_IN_TAB: usize = 15;
const TALKERS_IN_OVERVIEW: usize = 3;

/// How much of a table is shown.
#[derive(Clone, Copy)]
pub struct Detail {
    /// Includes ended attacks and policies that need no attention.
    pub everything: bool,
    /// The widest cell, in columns.
    pub max_cell: usize,
}

fn table(heads: &[Head], rows: impl Iterator<Item = Vec<Span>>, detail: Detail) -> Vec<Line> {
    let rows: Vec<_> = rows.collect();
    if rows.is_empty() { Vec::new() } else { columns(heads, rows, detail.max_cell) }
}

pub fn number(value: impl Into<Option<f64>>) -> String {
    value.into().map_or_else(|| "-".to_owned(), short)
}

fn rate(value: impl Into<Option<f64>>) -> Span {
    Span::new(number(value))
}

/// Returns an empty cell for an unknown origin.
fn origin_cell(origin: Option<&Origin>) -> Span {
    Span::new(origin.map_or_default(ToString::to_string))
}

/// Lists the attacks, and then the traffic that may be clients. Each row is followed by its details.
pub fn attacks(view: &View, detail: Detail) -> Vec<Line> {
    let attacks = view.attacks.iter().filter(|attack| detail.everything || attack.ended_ms.is_none());
    let attack_heads = [
        Text("ATTACK ON"),
        Text("STATE"),
        Number("ARRIVING"),
        Number("PASSING"),
        Number("PEAK"),
        Text("FLOOD"),
    ];
    let overload_heads = [Text("BUSY SERVICE"), Text("PHASE"), Number("PEAK"), Text("TRAFFIC")];
    let mut lines = with_notes(&attack_heads, attacks.collect(), attack_cells, detail);
    lines.extend(with_notes(&overload_heads, view.overloads.iter().collect(), overload_cells, detail));
    lines
}

fn with_notes(
    heads: &[Head],
    shown: Vec<&Attack>,
    cells: fn(&Attack) -> Vec<Span>,
    detail: Detail,
) -> Vec<Line> {
    let detail = Detail { max_cell: detail.max_cell.max(ADDRESS_WIDTH), ..detail };
    let mut rows = table(heads, shown.iter().copied().map(cells), detail).into_iter();
    let heading = rows.next();
    let mut lines: Vec<Line> = heading.into_iter().collect();
    for (row, attack) in rows.zip(shown) {
        lines.push(row);
        lines.extend(attack_notes(attack).into_iter().map(Line::from));
    }
    lines
}

fn attack_cells(attack: &Attack) -> Vec<Span> {
    let (state, tone) = state_label(attack.state);
    let packets =
        |traffic: Option<TrafficRate>| rate(traffic.map(|traffic| traffic.packets_per_second as f64));
    vec![
        Span::new(&attack.target),
        Span::toned(state, tone),
        packets(attack.arriving),
        packets(attack.passing),
        packets(Some(attack.peak)),
        traffic_cell(attack),
    ]
}

fn overload_cells(overload: &Attack) -> Vec<Span> {
    let (phase, tone) = overload.dropping.label(overload.phase);
    vec![
        Span::new(&overload.target),
        Span::toned(phase, tone),
        rate(overload.peak.packets_per_second as f64),
        traffic_cell(overload),
    ]
}

fn traffic_cell(attack: &Attack) -> Span {
    let kinds = attack.kinds.as_ref().unwrap_or(&attack.vector);
    let ports = attack.ports.as_ref().map_or_default(|ports| format!(" at {ports}"));
    let service = attack.service.as_ref().map_or_default(|service| format!(", {service}"));
    Span::new(format!("{kinds}{ports}{service} ({})", attack.name))
}

fn attack_notes(attack: &Attack) -> Vec<Span> {
    if attack.ended_ms.is_some() {
        return Vec::new();
    }
    let mut notes = Vec::new();
    if let Some(advice) = attack.advice.as_ref().or(attack.message.as_ref()) {
        notes.push(Span::toned(format!("  {advice}"), Tone::Doubtful));
    }
    if let Some(dropper) = &attack.dropped_by {
        notes.push(Span::new(format!("  dropped by {dropper}")));
    }
    for pattern in &attack.patterns {
        let fields: Vec<_> =
            pattern.fields.iter().map(|field| format!("{}={}", field.field, field.value)).collect();
        notes.push(Span::new(format!("  {:.0}% match {}", pattern.attack_share * 100.0, fields.join(" "))));
    }

    if let Some(sources) = &attack.sources {
        // The largest prefix of forged addresses says nothing about the attacker.
        let listed_prefixes = if sources.forged.is_some() { 0 } else { 1 };
        let texts: Vec<_> = sources.lines(listed_prefixes).into_iter().map(|(_, text)| text).collect();
        notes.push(Span::new(format!("  from {}", texts.join("; "))));
    }
    notes
}

pub fn rules(view: &View, detail: Detail) -> Vec<Line> {
    let heads =
        [Text("RULE"), Text("VERDICT"), Number("PPS"), Number("BIT/S"), Number("PACKETS"), Text("POLICY")];
    let rows = view.rules.iter().map(|rule| {
        let tone = match rule.verdict.as_str() {
            "drop" => Some(Tone::Bad),
            "audited" => Some(Tone::Doubtful),
            _ => None,
        };
        vec![
            Span::new(&rule.rule),
            Span::toned(&rule.verdict, tone),
            rate(rule.pps),
            rate(rule.bps),
            rate(rule.packets as f64),
            Span::new(&rule.policy),
        ]
    });
    table(&heads, rows, detail)
}

pub fn sources(view: &View, detail: Detail) -> Vec<Line> {
    let has_origins = view.sources.addresses.iter().any(|source| source.origin.is_some());
    let mut heads = vec![Text("DROPPED SOURCE"), Number("~PPS"), Number("SAMPLES")];
    if has_origins {
        heads.push(Text("ORIGIN"));
    }
    heads.extend([Text("RULE"), Text("LATEST PACKET")]);
    let rows = view.sources.addresses.iter().map(|source| {
        let mut cells = vec![
            Span::new(&source.source),
            rate(source.estimated_pps),
            Span::new(source.samples.to_string()),
        ];
        if has_origins {
            cells.push(origin_cell(source.origin.as_ref()));
        }
        let rule = if source.audited {
            Span::toned(format!("{} (audited)", source.rule), Some(Tone::Doubtful))
        } else if let Some(reason) = &source.reason {
            Span::new(format!("{} ({reason})", source.rule))
        } else {
            Span::new(&source.rule)
        };
        cells.extend([rule, Span::new(&source.packet)]);
        cells
    });

    table(&heads, rows, Detail { max_cell: detail.max_cell.max(ADDRESS_WIDTH), ..detail })
}

pub fn all_traffic(view: &View, detail: Detail) -> Vec<Line> {
    let mut heads =
        vec![Text("ALL TRAFFIC"), Text("TOP"), Number("~PPS"), Number("~BIT/S"), Number("DROPPED")];
    let AllTraffic { sources, targets, ports, .. } = &view.all_traffic;
    let shown = if detail.everything { TALKERS_IN_TAB } else { TALKERS_IN_OVERVIEW };
    let has_origins = sources.iter().take(shown).any(|talker| talker.origin.is_some());
    if has_origins {
        heads.push(Text("ORIGIN"));
    }
    let mut rows = Vec::new();
    for (name, talkers) in [("sources", sources), ("targets", targets), ("ports", ports)] {
        if talkers.is_empty() {
            continue;
        }
        let talker_rows = talkers.iter().take(shown).map(|talker| talker_cells(talker, has_origins));
        rows.extend(grouped(vec![Span::new(name)], talker_rows.collect()));
    }
    table(&heads, rows.into_iter(), Detail { max_cell: detail.max_cell.max(ADDRESS_WIDTH), ..detail })
}

fn talker_cells(talker: &Talker, has_origins: bool) -> Vec<Span> {
    let dropped = Span::new(format!("{:.0}%", talker.dropped_share * 100.0));
    let mut cells =
        vec![Span::new(&talker.name), rate(talker.estimated_pps), rate(talker.estimated_bps), dropped];
    if has_origins {
        cells.push(origin_cell(talker.origin.as_ref()));
    }
    cells
}

pub fn policies(view: &View, detail: Detail) -> Vec<Line> {
    let heads = [Text("POLICY"), Text("KIND"), Text("NODES"), Text("STATE"), Text("DETAIL")];
    let needs_attention = |policy: &Policy| !policy.ready || policy.rollout.is_some();
    let shown = view.policies.iter().filter(|policy| detail.everything || needs_attention(policy));
    let mut lines = table(&heads, shown.map(policy_cells), detail);
    for problem in view.problems.iter().chain(&view.other_problems) {
        lines.push(Span::toned(problem, Tone::Bad).into());
    }
    lines
}

fn policy_cells(policy: &Policy) -> Vec<Span> {
    let (state, message) = match &policy.rollout {
        Some(rollout) => {
            let has_failed = matches!(rollout.phase, RolloutPhase::Halted | RolloutPhase::RolledBack);
            let tone = if has_failed { Tone::Bad } else { Tone::Doubtful };
            (Span::toned(rollout.phase.to_string(), tone), rollout.message.as_str())
        }
        None if policy.ready => (Span::toned("Ready", Tone::Good), ""),
        None => (Span::toned(&policy.reason, Tone::Bad), policy.message.as_str()),
    };
    let nodes = if policy.kind == Kind::XdpAddressPool.name() {
        Span::new("-")
    } else {
        Span::new(format!("{}/{}", policy.programmed, policy.desired))
    };
    vec![Span::new(&policy.name), Span::new(&policy.kind), nodes, state, Span::new(message)]
}

pub fn backends(view: &View, detail: Detail) -> Vec<Line> {
    let heads = [
        Text("BALANCER"),
        Text("HEALTHY"),
        Number("PPS"),
        Number("BIT/S"),
        Number("DROPS/S"),
        Text("BACKEND"),
    ];
    let rows = view.balancers.iter().flat_map(|Balancer { name, healthy, total, backends }| {
        let tone = if healthy == total && *total > 0 { Tone::Good } else { Tone::Bad };
        let balancer_cells = vec![Span::new(name), Span::toned(format!("{healthy}/{total}"), tone)];
        let backend_rows = backends.iter().map(|backend| {
            let address = match &backend.unhealthy {
                Some(reason) => Span::toned(format!("{} unhealthy: {reason}", backend.address), Tone::Bad),
                None => Span::new(&backend.address),
            };
            vec![rate(backend.pps), rate(backend.bps), rate(backend.dropped_pps), address]
        });
        grouped(balancer_cells, backend_rows.collect())
    });
    table(&heads, rows, detail)
}

/// The overview lists only the NICs that have a program or a finding.
pub fn nodes(view: &View, detail: Detail) -> Vec<Line> {
    let heads = [
        Text("NODE"),
        Text("AGENT"),
        Number("PPS"),
        Number("DROPS/S"),
        Text("NIC"),
        Text("XDP"),
        Text("LINK"),
    ];
    let is_shown = |nic: &&Nic| detail.everything || !nic.xdp_mode.is_empty() || !nic.findings.is_empty();
    let rows = view.nodes.iter().flat_map(|Node { name, agent, traffic, nics, .. }| {
        let node_cells = vec![
            Span::new(name),
            Span::toned(agent, if *agent == "connected" { Tone::Good } else { Tone::Bad }),
            rate(traffic.and_then(|traffic| traffic.received_pps)),
            rate(traffic.map(|traffic| traffic.dropped_pps)),
        ];
        grouped(node_cells, nics.iter().filter(is_shown).map(nic_cells).collect())
    });
    table(&heads, rows, detail)
}

fn nic_cells(nic: &Nic) -> Vec<Span> {
    let speed = nic.speed_mbps.map_or_default(|speed| format!(", {speed} Mbit/s"));
    let link = if nic.findings.is_empty() {
        Span::new(format!("{}, {}{speed}", if nic.up { "up" } else { "down" }, nic.driver))
    } else {
        Span::toned(nic.findings.join("; "), Tone::Doubtful)
    };
    vec![Span::new(&nic.name), Span::new(if nic.xdp_mode.is_empty() { "-" } else { &nic.xdp_mode }), link]
}

/// Puts `group_cells` before the first row, and blank cells before the others.
fn grouped(group_cells: Vec<Span>, rows: Vec<Vec<Span>>) -> Vec<Vec<Span>> {
    if rows.is_empty() {
        return vec![group_cells];
    }
    let blank_cells = vec![Span::new(""); group_cells.len()];
    let mut grouped = Vec::new();
    for row in rows {
        let mut cells = if grouped.is_empty() { group_cells.clone() } else { blank_cells.clone() };
        cells.extend(row);
        grouped.push(cells);
    }
    grouped
}
