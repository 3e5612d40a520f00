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

/// Selects the mitigations that the view shows as one attack.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum GroupKey {
    /// The attack's id.
    Attack(String),
    /// The position of a mitigation that names no attack.
    Single(usize),
}

/// Returns the active attacks, the largest first, and then the latest ones that have ended. Also returns a notice if this CLI
/// cannot read a mitigation, so that an attack is never hidden silently.
pub fn list(mitigations: &[Mitigation], counters: &Counters) -> (Vec<Attack>, Option<Notice>) {
    let mut groups = BTreeMap::<GroupKey, Vec<XdpMitigation>>::new();
    let mut unreadable = 0;
    for (position, mitigation) in mitigations.iter().enumerate() {
        let Ok(object) = serde_json::from_str::<XdpMitigation>(&mitigation.object) else {
            unreadable += 1;
            continue;
        };
        let key = match attack_status(&object) {
            Some(attack) => GroupKey::Attack(attack.id),
            None => GroupKey::Single(position),
        };
        groups.entry(key).or_default().push(object);
    }

    let attacks: Vec<_> = groups.into_values().filter_map(|group| merged(group, counters)).collect();
    let notice = (unreadable > 0).then(|| Notice {
        part: Part::Attacks,
        cause: Cause::Failed,
        message: format!("cannot read {unreadable} of the mitigations: upgrade kubectl-sluice"),
    });

    let (mut active, mut ended): (Vec<_>, Vec<_>) =
        attacks.into_iter().partition(|attack| attack.ended_ms.is_none());
    active.sort_by_key(|attack| Reverse(attack.peak.packets_per_second));
    ended.sort_by_key(|attack| Reverse(attack.ended_ms));
    active.extend(ended.into_iter().take(MAX_ENDED));
    (active, notice)
}

fn attack_status(object: &XdpMitigation) -> Option<AttackStatus> {
    object.status.as_ref()?.attack.clone()
}

/// Shows the mitigations of one attack as one. While any is active, the ended ones add only their names.
fn merged(group: Vec<XdpMitigation>, counters: &Counters) -> Option<Attack> {
    let overall = attack_status(group.first()?);
    let mut parts = Vec::from_iter(group.into_iter().map(|object| attack(object, counters)));
    // A mitigation that names no attack is alone in its group.
    let Some(overall) = overall else { return parts.pop() };
    let mitigations = parts.iter().map(|part| part.name.clone()).collect();
    let is_active = parts.iter().any(|part| part.ended_ms.is_none());
    if is_active {
        parts.retain(|part| part.ended_ms.is_none());
    }

    // A mitigation that awaits approval is the most urgent, and then the one that drops on the fewest nodes.
    let urgency = |part: &&Attack| (part.phase == MitigationPhase::AwaitingApproval, part.dropping as u8);
    let most_urgent = parts.iter().max_by_key(urgency)?.clone();
    let ended_ms =
        if is_active { None } else { overall.ended_at.as_deref().and_then(unix_ms).or(most_urgent.ended_ms) };
    Some(Attack {
        mitigations,
        target: overall.target,
        vector: vectors(parts.iter().map(|part| &*part.vector)),
        started_ms: unix_ms(&overall.started_at),
        ended_ms,
        peak: overall.peak,
        matched_pps: parts.iter().filter_map(|part| part.matched_pps).reduce(|a, b| a + b),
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
    Attack {
        mitigations: vec![name.clone()],
        name,
        dropping: Dropping::of(&status),
        target: status.target,
        vector: status.vector,
        phase: status.phase,
        message: status.message,
        started_ms: unix_ms(&status.started_at),
        ended_ms: status.ended_at.as_deref().and_then(unix_ms),
        peak: status.peak,
        usual: status.usual,
        nodes: status.nodes.map(|nodes| nodes.summary),
        matched_pps,
        patterns: status.rules,
        sources: status.sources,
    }
}

fn unix_ms(time: &str) -> Option<i64> {
    time.parse().ok().map(jiff::Timestamp::as_millisecond)
}
