//! Decides whether a mitigation really drops its flood. The phase Enforced only means that nodes should load its rules.

use serde::Serialize;
use sluice_crds::{AttackState, MitigationPhase, XdpMitigationStatus};

use crate::output::Tone;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Dropping {
    Everywhere,
    Partly,
    Nowhere,
}

impl Dropping {
    pub fn of(status: &XdpMitigationStatus) -> Dropping {
        let is_enforced = status.phase == MitigationPhase::Enforced;
        match status.attack.as_ref().and_then(|attack| attack.state) {
            Some(AttackState::Stopped) if is_enforced => return Dropping::Everywhere,
            Some(AttackState::PartlyStopped) if is_enforced => return Dropping::Partly,
            _ if is_enforced && status.dropped_by.is_some() => return Dropping::Everywhere,
            _ => {}
        }
        let is_announced = status.upstream.as_ref().is_some_and(|upstream| !upstream.announced_to.is_empty());
        let is_armed = is_enforced && !status.armed_by.is_empty();
        if is_announced || is_armed {
            // The message says why a part of the flood is not dropped.
            let has_gap = status.message.is_some();
            return if has_gap { Dropping::Partly } else { Dropping::Everywhere };
        }

        let Some(nodes) = &status.nodes else { return Dropping::Nowhere };
        if !is_enforced || nodes.programmed == 0 {
            Dropping::Nowhere
        } else if nodes.programmed >= nodes.desired {
            Dropping::Everywhere
        } else {
            Dropping::Partly
        }
    }

    /// Returns the phase as a table shows it, and its colour.
    pub fn label(self, phase: MitigationPhase) -> (String, Option<Tone>) {
        let (remark, tone) = match (phase, self) {
            (MitigationPhase::Enforced | MitigationPhase::Announced, Dropping::Everywhere) => {
                ("", Some(Tone::Good))
            }
            (MitigationPhase::Announced, Dropping::Nowhere) => (" (to no router)", Some(Tone::Bad)),
            (MitigationPhase::Enforced | MitigationPhase::Announced, Dropping::Partly) => {
                (" (partly)", Some(Tone::Doubtful))
            }
            (MitigationPhase::Enforced, Dropping::Nowhere) => (" (on no node)", Some(Tone::Bad)),
            (MitigationPhase::Unmitigated | MitigationPhase::Rejected, _) => ("", Some(Tone::Bad)),
            (
                MitigationPhase::AwaitingApproval | MitigationPhase::Observed | MitigationPhase::Doubtful,
                _,
            ) => ("", Some(Tone::Doubtful)),
            (MitigationPhase::Expired, _) => ("", None),
        };
        (format!("{phase}{remark}"), tone)
    }
}

#[cfg(test)]
mod tests {
    use sluice_crds::NodeSummary;

    use super::*;

    #[test]
    fn only_a_mitigation_on_every_node_is_green() {
        for (programmed, desired, label, tone) in [
            (2, 2, "Enforced", Tone::Good),
            (1, 2, "Enforced (partly)", Tone::Doubtful),
            (0, 1, "Enforced (on no node)", Tone::Bad),
            (0, 0, "Enforced (on no node)", Tone::Bad),
        ] {
            let nodes = Some(NodeSummary { programmed, desired, ..NodeSummary::default() });
            let status =
                XdpMitigationStatus { phase: MitigationPhase::Enforced, nodes, ..Default::default() };
            assert_eq!(Dropping::of(&status).label(status.phase), (label.to_owned(), Some(tone)));
        }
    }
}
