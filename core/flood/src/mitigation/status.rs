//! Describes a mitigation for users.

use sluice_crds::{
    DroppedSummary, FieldShare, MitigationPhase, MitigationRule, NodeReactions, TrafficRate, UpstreamStatus,
    XdpMitigationStatus,
};

use crate::detect::Rate;
use crate::mine::{Evidence, FieldEvidence, ReactionCounts};
use crate::mitigation::record::{Escalation, Mitigation, Route};

const ONLY_SWITCHES: &str =
    "only switches report the flood, so no node has the rules until its own samples show it";
const OVERRIDDEN: &str = "the failsafe passes matching packets before the rules: limit its port to your own networks with \
    adminNetworks in the fleet configuration";

impl Mitigation {
    /// Returns the status without the parts that nodes report.
    pub fn status(&self) -> XdpMitigationStatus {
        let dropped = DroppedSummary {
            packets: self.dropped,
            per_second: 0,
            observed_at: rfc3339(self.ended.unwrap_or(self.started)),
        };
        XdpMitigationStatus {
            protection: self.protection.clone(),
            target: self.target.to_string(),
            vector: self.vector(),
            phase: self.phase,
            message: self.obstacle().map(str::to_owned).or_else(|| self.message.clone()),
            only_node: self.sole_witness.clone().filter(|name| !name.is_empty()),
            lifted: self.is_lifted,
            started_at: rfc3339(self.started),
            ended_at: self.ended.map(rfc3339),
            peak: rounded(self.peak),
            usual: rounded(self.usual),
            rules: self.rules(),
            dropped: (self.dropped > 0).then_some(dropped),
            upstream: self.escalation.as_ref().map(|escalation| self.upstream_status(escalation)),
            not_announced: self.not_announced.clone(),
            nodes: None,
            conditions: Vec::new(),
        }
    }

    /// Returns one sentence on the current phase, for Events, logs and chat messages.
    pub fn summary(&self) -> String {
        let Mitigation { name, target, dropped, .. } = self;
        let TrafficRate { packets_per_second, bits_per_second } = rounded(self.peak);
        let vector = if self.patterns.is_empty() { "flood".to_owned() } else { self.vector() };
        let flood = format!(
            "{vector} to {target} (peak {packets_per_second} packets/s, {} Mbit/s)",
            bits_per_second / 1_000_000
        );
        if let Some(escalation) = &self.escalation {
            return self.upstream_summary(&escalation.route, &flood);
        }
        match self.phase {
            MitigationPhase::Enforced | MitigationPhase::Announced => match self.obstacle() {
                Some(failure) => format!("Cannot drop {flood} everywhere: {failure}"),
                None => format!("Dropping {flood}"),
            },
            MitigationPhase::AwaitingApproval => {
                format!("Detected {flood}; to drop it, run: kubectl sluice mitigations approve {name}")
            }
            MitigationPhase::Observed => {
                format!("Detected {flood}; it is not dropped, because the mode is Observe")
            }
            MitigationPhase::Unmitigated => {
                format!("Cannot drop {flood}: {}", self.message.as_deref().unwrap_or("no pattern is safe"))
            }
            MitigationPhase::Rejected if self.is_active() => {
                format!("Not dropping {flood}: the mitigation was rejected")
            }
            MitigationPhase::Expired if self.is_lifted => {
                format!(
                    "Ended: {flood}; {}; {dropped} packets were dropped",
                    self.message.as_deref().unwrap_or("lifted")
                )
            }
            MitigationPhase::Rejected | MitigationPhase::Expired => {
                format!("Ended: {flood}; {dropped} packets were dropped")
            }
        }
    }

    fn upstream_status(&self, escalation: &Escalation) -> UpstreamStatus {
        UpstreamStatus {
            mitigation: escalation.parent.clone(),
            routes: match &escalation.route {
                Route::FlowSpec(rules) => rules.iter().map(|(_, rule)| rule.to_string()).collect(),
                Route::Blackhole => vec![format!("blackhole {}", self.target)],
            },
            announced_to: Vec::new(),
            until: (self.phase == MitigationPhase::Announced).then(|| rfc3339(self.deadline)),
        }
    }

    fn upstream_summary(&self, route: &Route, flood: &str) -> String {
        let route = if *route == Route::Blackhole { "a blackhole route" } else { "FlowSpec rules" };
        let message = self.message.as_ref().map(|message| format!("; {message}")).unwrap_or_default();
        match self.phase {
            MitigationPhase::Announced => format!("Announcing {route} against the {flood}"),
            MitigationPhase::AwaitingApproval => format!(
                "Proposing {route} against the {flood}{message}; to agree, run: kubectl sluice mitigations approve {}",
                self.name
            ),
            _ if self.is_active() => format!("Rejected: {route} against the {flood}"),
            _ => format!("Ended: {route} against the {flood}{}", if self.is_lifted { &message } else { "" }),
        }
    }

    /// Returns why rules that should be on the nodes do not drop everything that they match.
    fn obstacle(&self) -> Option<&str> {
        let only_switches = (self.sole_witness.as_deref() == Some("")).then_some(ONLY_SWITCHES);
        let obstacle =
            self.load_failure.as_deref().or(only_switches).or(self.is_overridden.then_some(OVERRIDDEN));
        obstacle.filter(|_| self.is_on_nodes())
    }

    fn rules(&self) -> Vec<MitigationRule> {
        let field = |FieldEvidence { field, value, attack_share, baseline_share }| FieldShare {
            field,
            value,
            attack_share: share(attack_share),
            baseline_share: share(baseline_share),
        };
        let rules = self.matches().zip(&self.patterns).map(|((name, matches), pattern)| {
            let Evidence {
                attack_share,
                baseline_matches,
                baseline_samples,
                benign_bound,
                fields,
                reactions,
            } = pattern.evidence().clone();
            MitigationRule {
                name,
                matches,
                tcpdump: pattern.tcpdump().map_or_else(
                    || sluice_crds::NO_TCPDUMP_EXPRESSION.to_owned(),
                    |expression| format!("dst net {} and ({expression})", self.target),
                ),
                attack_share: share(attack_share),
                baseline_samples,
                baseline_matches,
                benign_bound: share(benign_bound),
                fields: fields.into_iter().map(field).collect(),
                reactions: reactions.map(|ReactionCounts { answered, unanswered, rejected, unknown }| {
                    NodeReactions { answered, unanswered, rejected, unknown }
                }),
            }
        });
        rules.collect()
    }
}

/// Rounds to six decimal places, which survive YAML and the API server unchanged.
fn share(value: f64) -> f64 {
    (value * 1e6).round() / 1e6
}

/// The API server's integers are signed.
fn rounded(rate: Rate) -> TrafficRate {
    let whole = |value: f64| (value.round() as i64).unsigned_abs();
    TrafficRate {
        packets_per_second: whole(rate.packets_per_second),
        bits_per_second: whole(rate.bits_per_second),
    }
}

fn rfc3339(milliseconds: i64) -> String {
    jiff::Timestamp::from_millisecond(milliseconds).unwrap_or_default().to_string()
}
