//! Converts a mitigation's record to the status of an XdpMitigation.

use sluice_admit::export_mined_match;
use sluice_crds::{
    AttackState, AttackStatus, Capacity, DroppedSummary, FieldShare, FloodSources, HeavySource,
    MitigationPhase as ApiPhase, MitigationRule, NodeReactions, SourceShare, TrafficRate, UpstreamStatus,
    XdpMitigationStatus,
};
use sluice_flood::detect::{Group, Rate, Sources, Witness};
use sluice_flood::mine::{Evidence, FieldEvidence, ReactionCounts};
use sluice_flood::mitigation::{
    Attack, Escalation, Mitigation, MitigationPhase, Outcome, Route, kind_names, port_names,
};
use sluice_plan::Load;

/// Returns the status without the parts that nodes report.
pub fn record_status(record: &Mitigation) -> XdpMitigationStatus {
    let dropped = DroppedSummary {
        packets: record.dropped,
        per_second: 0,
        observed_at: rfc3339(record.ended.unwrap_or(record.started)),
    };
    // The nodes may only have proposed the rule.
    let has_armed = record.phase == MitigationPhase::Enforced || record.dropped > 0;
    let limit = record.kind.limit();
    let limit_for = |load: Load| limit.filter(|_| record.load() == load).map(|limit| limit.rate);
    let heaviest = record
        .breakdown
        .heaviest
        .iter()
        .map(|source| HeavySource { prefix: source.prefix.to_string(), per_second: source.per_second });
    XdpMitigationStatus {
        protection: record.protection.clone(),
        target: record.target.to_string(),
        service: record.service.clone(),
        ports: joined(port_names(&record.vectors)),
        dropped_by: record.dropper_text(),
        vector: record.vector(),
        phase: phase(record.shown_phase()),
        message: record.status_message().map(str::to_owned).or_else(|| limit_message(record)),
        only_node: record.kind.sole_witness().and_then(Witness::node).map(str::to_owned),
        armed_by: if has_armed { record.kind.armed_by().to_vec() } else { Vec::new() },
        limit: limit_for(Load::NewFlows).map(|limit| Capacity {
            new_flows_per_second: Some(limit.per_second),
            new_flows_per_second_per_source: limit.per_source,
            ..Capacity::default()
        }),
        request_limit: limit_for(Load::Requests).map(|limit| limit.per_second),
        fair_share: record.breakdown.equal_share,
        heaviest_sources: heaviest.collect(),
        lifted: record.is_lifted,
        started_at: rfc3339(record.started),
        ended_at: record.ended.map(rfc3339),
        peak: traffic_rate(record.peak),
        attack: record.certain_attack().map(attack_status),
        usual: traffic_rate(record.usual),
        sources: (!record.sources.is_empty()).then(|| sources(&record.sources)),
        rules: rules(record),
        dropped: (record.dropped > 0).then_some(dropped),
        would_drop: (record.would_drop > 0).then_some(record.would_drop),
        upstream: record.kind.escalation().map(|escalation| upstream_status(record, escalation)),
        not_announced: record.not_announced.clone(),
        nodes: None,
        conditions: Vec::new(),
    }
}

pub fn attack_status(attack: &Attack) -> AttackStatus {
    let state = match attack.outcome() {
        _ if attack.silent_node.is_some() => None,
        _ if attack.is_over => Some(AttackState::Over),
        Some(Outcome::Stopped) => Some(AttackState::Stopped),
        Some(Outcome::PartlyStopped) => Some(AttackState::PartlyStopped),
        Some(Outcome::Passing) => Some(AttackState::Passing),
        None => None,
    };
    let throughput = attack.measurement.map(|measurement| measurement.throughput);
    AttackStatus {
        id: attack.id.clone(),
        target: attack.target.to_string(),
        started_at: rfc3339(attack.began),
        ended_at: attack.is_over.then(|| rfc3339(attack.last_seen)),
        peak: traffic_rate(attack.peak),
        state,
        service: attack.service.clone(),
        kinds: joined(kind_names(&attack.vectors)),
        ports: joined(port_names(&attack.vectors)),
        arriving: throughput.map(|throughput| traffic_rate(throughput.arriving)),
        passing: throughput.map(|throughput| traffic_rate(throughput.passing)),
        advice: attack.silence_text().or_else(|| attack.advice.clone()),
        summary: Some(attack.summary()),
    }
}

fn joined(names: Vec<String>) -> Option<String> {
    (!names.is_empty()).then(|| names.join(","))
}

/// Says how a user can enforce or lower a limit that no policy states.
fn limit_message(record: &Mitigation) -> Option<String> {
    let limit = record.limit_text();
    let lowering_hint =
        format!("for a lower limit, run: kubectl sluice mitigations approve {} --limit RATE", record.name);
    match record.phase {
        MitigationPhase::Doubtful if record.is_limit() => {
            Some(format!("it may be real clients; an approval limits it to {limit}; {lowering_hint}"))
        }
        MitigationPhase::Enforced if record.kind.is_automatic_limit() && !record.is_approved => {
            Some(format!("it may be real clients; fairShare: Auto limits it to {limit}; {lowering_hint}"))
        }
        _ => None,
    }
}

fn upstream_status(record: &Mitigation, escalation: &Escalation) -> UpstreamStatus {
    UpstreamStatus {
        mitigation: escalation.parent.clone(),
        routes: match &escalation.route {
            Route::FlowSpec(rules) => rules.iter().map(|(_, rule)| rule.to_string()).collect(),
            Route::Blackhole => vec![format!("blackhole {}", record.target)],
        },
        announced_to: Vec::new(),
        until: (record.phase == MitigationPhase::Announced).then(|| rfc3339(record.deadline)),
    }
}

fn sources(sources: &Sources) -> FloodSources {
    let source_share = |Group { samples, origin }: &Group| SourceShare {
        prefix: None,
        country: origin.country.clone(),
        asn: origin.asn.map(u64::from),
        as_name: origin.as_name.clone(),
        share: round_share(*samples as f64 / sources.samples as f64),
    };
    let prefixes = sources.prefixes.iter();
    FloodSources {
        samples: sources.samples,
        addresses: sources.addresses,
        forged: sources.forged.clone(),
        prefixes: prefixes
            .map(|(prefix, group)| SourceShare { prefix: Some(prefix.to_string()), ..source_share(group) })
            .collect(),
        countries: sources.countries.iter().map(source_share).collect(),
        systems: sources.systems.iter().map(source_share).collect(),
    }
}

fn rules(record: &Mitigation) -> Vec<MitigationRule> {
    let mut rules = Vec::new();
    for ((name, matches), pattern) in record.matches().zip(&record.patterns) {
        let Evidence { attack_share, baseline_matches, baseline_samples, benign_bound, fields, reactions } =
            pattern.evidence().clone();
        let tcpdump = match pattern.tcpdump() {
            Some(expression) => format!("dst net {} and ({expression})", record.target),
            None => sluice_crds::NO_TCPDUMP_EXPRESSION.to_owned(),
        };
        rules.push(MitigationRule {
            name,
            matches: export_mined_match(&matches),
            tcpdump,
            attack_share: round_share(attack_share),
            baseline_samples,
            baseline_matches,
            benign_bound: round_share(benign_bound),
            fields: fields.into_iter().map(field_share).collect(),
            reactions: reactions.map(node_reactions),
        });
    }
    rules
}

fn field_share(evidence: FieldEvidence) -> FieldShare {
    let FieldEvidence { field, value, attack_share, baseline_share } = evidence;
    FieldShare {
        field,
        value,
        attack_share: round_share(attack_share),
        baseline_share: round_share(baseline_share),
    }
}

fn node_reactions(counts: ReactionCounts) -> NodeReactions {
    let ReactionCounts { answered, unanswered, rejected, unknown } = counts;
    NodeReactions { answered, unanswered, rejected, unknown }
}

/// Rounds to six decimal places, which survive YAML and the API server unchanged.
fn round_share(value: f64) -> f64 {
    (value * 1e6).round() / 1e6
}

/// Rounds a rate. The values are capped at `i64::MAX`, because the API server's integers are signed.
fn traffic_rate(rate: Rate) -> TrafficRate {
    let whole = |value: f64| (value.round() as i64).unsigned_abs();
    TrafficRate {
        packets_per_second: whole(rate.packets_per_second),
        bits_per_second: whole(rate.bits_per_second),
    }
}

fn rfc3339(milliseconds: i64) -> String {
    jiff::Timestamp::from_millisecond(milliseconds).unwrap_or_default().to_string()
}

fn phase(phase: MitigationPhase) -> ApiPhase {
    match phase {
        MitigationPhase::AwaitingApproval => ApiPhase::AwaitingApproval,
        MitigationPhase::Enforced => ApiPhase::Enforced,
        MitigationPhase::Observed => ApiPhase::Observed,
        MitigationPhase::Unmitigated => ApiPhase::Unmitigated,
        MitigationPhase::Rejected => ApiPhase::Rejected,
        MitigationPhase::Expired => ApiPhase::Expired,
        MitigationPhase::Announced => ApiPhase::Announced,
        MitigationPhase::Doubtful => ApiPhase::Doubtful,
    }
}
