//! Describes a mitigation for users.

use crate::mitigation::record::{Mitigation, MitigationPhase, Route, SWITCHES};

const ONLY_SWITCHES: &str =
    "only switches report the flood, so no node has the rules until its own samples show it";
const OVERRIDDEN: &str = "the failsafe passes matching packets before the rules: limit its port to your own networks with \
    adminNetworks in the fleet configuration";

impl Mitigation {
    /// Returns the most important reason why a part of the flood is not dropped.
    pub fn status_message(&self) -> Option<&str> {
        self.obstacle().or(self.message.as_deref())
    }

    /// Returns one sentence on the current phase, for Events, logs and chat messages.
    pub fn summary(&self) -> String {
        let Mitigation { name, dropped, .. } = self;
        let flood = self.flood_text();
        if let Some(escalation) = &self.escalation {
            return self.upstream_summary(&escalation.route, &flood);
        }
        if let Some(pause) = self.node_pause.as_ref().filter(|pause| pause.is_total) {
            return format!("Detected {flood}; it is not dropped, because {}", pause.message);
        }
        let limit = self.limit_text();
        let reason = self.message.as_deref().unwrap_or("no pattern is safe");
        match self.phase {
            MitigationPhase::Enforced | MitigationPhase::Announced => match self.obstacle() {
                Some(failure) => format!("Cannot drop {flood} everywhere: {failure}"),
                None if self.is_limit() => format!("Limiting {flood} to {limit}"),
                None if self.is_standby() => {
                    format!("Dropping {flood}, as armed by {}", self.armed_by.join(", "))
                }
                None => format!("Dropping {flood}"),
            },
            MitigationPhase::AwaitingApproval => {
                format!("Detected {flood}; to drop it, run: kubectl sluice mitigations approve {name}")
            }
            MitigationPhase::Observed => {
                format!(
                    "Detected {flood}; it is not dropped, because the mode is Observe or mitigations are paused"
                )
            }
            MitigationPhase::Doubtful if self.limit.is_some() => format!(
                "Passing {flood}, which may be real clients; to limit it to {limit}, run: kubectl sluice mitigations approve {name} \
                (--limit RATE sets a lower limit)"
            ),
            MitigationPhase::Doubtful if self.is_limit() => format!(
                "Passing {flood}, which may be real clients; to limit it to {limit}, run: kubectl sluice mitigations approve {name}"
            ),
            MitigationPhase::Doubtful => format!("Passing {flood}, which may be real clients: {reason}"),
            MitigationPhase::Unmitigated => format!("Cannot drop {flood}: {reason}"),
            MitigationPhase::Rejected if self.is_active() => {
                format!("Not dropping {flood}: the mitigation was rejected")
            }
            MitigationPhase::Expired if self.is_lifted => {
                format!("Ended: {flood}; {reason}; {dropped} packets were dropped")
            }
            MitigationPhase::Rejected | MitigationPhase::Expired => {
                format!("Ended: {flood}; {dropped} packets were dropped")
            }
        }
    }

    /// Describes its limit.
    pub fn limit_text(&self) -> String {
        let per_second = self.limit.map_or(0, |limit| limit.per_second);
        format!("{per_second} {} per second on each node", self.load())
    }

    fn flood_text(&self) -> String {
        let vector = if self.patterns.is_empty() { "flood".to_owned() } else { self.vector() };
        let packets_per_second = self.peak.packets_per_second.round() as i64;
        let megabits_per_second = self.peak.bits_per_second.round() as i64 / 1_000_000;
        format!(
            "{vector} to {} (peak {packets_per_second} packets/s, {megabits_per_second} Mbit/s)",
            self.target
        )
    }

    fn upstream_summary(&self, route: &Route, flood: &str) -> String {
        let route = if *route == Route::Blackhole { "a blackhole route" } else { "FlowSpec rules" };
        let message = self.message.as_ref().map_or_default(|message| format!("; {message}"));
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
        match &self.node_pause {
            Some(pause) if pause.is_total => Some(&pause.message),
            Some(pause) => self.obstacle_of_filter().or(Some(&pause.message)),
            None => self.obstacle_of_filter(),
        }
    }

    fn obstacle_of_filter(&self) -> Option<&str> {
        if !self.is_on_nodes() {
            None
        } else if let Some(failure) = &self.load_failure {
            Some(failure)
        } else if self.sole_witness.as_deref() == Some(SWITCHES) {
            Some(ONLY_SWITCHES)
        } else if self.is_overridden {
            Some(OVERRIDDEN)
        } else {
            None
        }
    }
}
