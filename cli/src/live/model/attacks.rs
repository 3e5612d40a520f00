//! Lists attacks from the operator's mitigations.

use std::cmp::Reverse;

use sluice_crds::{Kind, XdpMitigation};
use sluice_proto::v1::Mitigation;

use super::rates::Counters;
use crate::live::view::{Attack, Cause, Notice, Part};
use crate::mitigations::state::Dropping;

const MAX_ENDED: usize = 5;

/// Also returns a notice if this CLI cannot read a mitigation, so that an attack is never hidden silently.
pub fn list(mitigations: &[Mitigation], counters: &Counters) -> (Vec<Attack>, Option<Notice>) {
    let objects = mitigations.iter().filter_map(|mitigation| serde_json::from_str(&mitigation.object).ok());
    let attacks: Vec<_> = objects.map(|object| attack(object, counters)).collect();
    let unreadable = mitigations.len() - attacks.len();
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

fn attack(object: XdpMitigation, counters: &Counters) -> Attack {
    let (name, status) = (object.metadata.name.unwrap_or_default(), object.status.unwrap_or_default());
    let matched = counters.iter().filter(|(key, _)| {
        // Built-in counters, such as `_cluster`, count exempt packets.
        let is_match = matches!(key.verdict.as_str(), "drop" | "audited") && !key.rule.starts_with('_');
        is_match && key.kind == Kind::XdpMitigation.name() && key.policy == name
    });
    let matched_pps = matched.filter_map(|(_, counter)| counter.pps).reduce(|a, b| a + b);
    Attack {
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
