//! Lists attacks from the operator's mitigations.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use sluice_crds::{AttackStatus, Kind, MitigationPhase, XdpMitigation};
use sluice_proto::v1::Mitigation;

use super::rates::Counters;
use crate::counter_name;
use crate::live::view::{Attack, Cause, Notice, Part};
use crate::mitigations::attacks::vectors;
use crate::mitigations::state::Dropping;

const MAX_ENDED: usize = 5;

pub struct Floods {
    /// The active attacks, the largest first, and then the latest ones that have ended.
    pub attacks: Vec<Attack>,
    pub overloads: Vec<Attack>,
    /// Set if this CLI cannot read a mitigation, so that an attack is never hidden silently.
    pub notice: Option<Notice>,
}

pub fn list(mitigations: &[Mitigation], counters: &Counters) -> Floods {
    let mut groups = BTreeMap::<String, (AttackStatus, Vec<Attack>)>::new();
    let mut overloads = Vec::new();
    let mut unreadable = 0;
    for mitigation in mitigations {
        let Ok(object) = serde_json::from_str::<XdpMitigation>(&mitigation.object) else {
            unreadable += 1;
            continue;
        };
        let description = object.status.as_ref().and_then(|status| status.attack.clone());
        let part = attack(object, counters);
        match description {
            Some(description) => {
                let (_, parts) = groups.entry(description.id.clone()).or_insert((description, Vec::new()));
                parts.push(part);
            }
            None if part.ended_ms.is_none() => overloads.push(part),
            None => {}
        }
    }
    let notice = (unreadable > 0).then(|| Notice {
        part: Part::Attacks,
        cause: Cause::Failed,
        message: format!("cannot read {unreadable} of the mitigations: upgrade kubectl-sluice"),
    });

    let attacks = groups.into_values().filter_map(|(description, parts)| merged(description, parts));
    let (mut attacks, mut ended): (Vec<_>, Vec<_>) = attacks.partition(|attack| attack.ended_ms.is_none());
    attacks.sort_by_key(|attack| Reverse(attack.peak.packets_per_second));
    ended.sort_by_key(|attack| Reverse(attack.ended_ms));
    attacks.extend(ended.into_iter().take(MAX_ENDED));
    Floods { attacks, overloads, notice }
}

/// Adds the mitigations' rules to the leader's description. While any mitigation is active, the ended ones add only their names.
fn merged(description: AttackStatus, mut parts: Vec<Attack>) -> Option<Attack> {
    let mitigations = parts.iter().map(|part| part.name.clone()).collect();
    if parts.iter().any(|part| part.ended_ms.is_none()) {
        parts.retain(|part| part.ended_ms.is_none());
    }

    // A mitigation that awaits approval is the most urgent, and then the one that drops on the fewest nodes.
    let urgency = |part: &&Attack| (part.phase == MitigationPhase::AwaitingApproval, part.dropping as u8);
    let most_urgent = parts.iter().max_by_key(urgency)?.clone();
    let counted_pps = parts.iter().filter_map(|part| part.matched_pps).reduce(|a, b| a + b);
    let dropped_pps = description.arriving.zip(description.passing).map(|(arriving, passing)| {
        arriving.packets_per_second.saturating_sub(passing.packets_per_second) as f64
    });
    let is_enforced = most_urgent.phase == MitigationPhase::Enforced;
    Some(Attack {
        mitigations,
        target: description.target,
        service: description.service,
        ports: description.ports,
        vector: vectors(parts.iter().map(|part| &*part.vector)),
        kinds: description.kinds,
        state: description.state,
        arriving: description.arriving,
        passing: description.passing,
        advice: description.advice,
        dropped_by: parts.iter().find_map(|part| part.dropped_by.clone()),
        started_ms: unix_ms(&description.started_at),
        ended_ms: description.ended_at.as_deref().and_then(unix_ms).or(most_urgent.ended_ms),
        peak: description.peak,
        matched_pps: if is_enforced { dropped_pps.or(counted_pps) } else { counted_pps },
        patterns: parts.into_iter().flat_map(|part| part.patterns).collect(),
        ..most_urgent
    })
}

fn attack(object: XdpMitigation, counters: &Counters) -> Attack {
    let name = object.metadata.name.unwrap_or_default();
    let status = object.status.unwrap_or_default();
    let matched = counters.iter().filter(|(key, _)| {
        // Built-in counters, such as `_cluster`, count exempt packets.
        let is_match =
            matches!(key.verdict.as_str(), "drop" | "audited") && !counter_name::is_built_in(&key.rule);
        is_match && key.kind == Kind::XdpMitigation.name() && key.policy == name
    });

    let matched_pps = matched.filter_map(|(_, counter)| counter.pps).reduce(|a, b| a + b);
    let armed = (!status.armed_by.is_empty()).then(|| format!("{} armed", status.armed_by.len()));
    Attack {
        mitigations: vec![name.clone()],
        name,
        dropping: Dropping::of(&status),
        target: status.target,
        service: status.service,
        ports: status.ports,
        vector: status.vector,
        kinds: None,
        state: None,
        arriving: None,
        passing: None,
        advice: None,
        dropped_by: status.dropped_by,
        phase: status.phase,
        message: status.message,
        started_ms: unix_ms(&status.started_at),
        ended_ms: status.ended_at.as_deref().and_then(unix_ms),
        peak: status.peak,
        usual: status.usual,
        nodes: status.nodes.map(|nodes| nodes.summary).or(armed),
        matched_pps,
        patterns: status.rules,
        sources: status.sources,
    }
}

fn unix_ms(time: &str) -> Option<i64> {
    time.parse().ok().map(jiff::Timestamp::as_millisecond)
}
