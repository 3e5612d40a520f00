//! Describes a mitigation for users.

use crate::detect::Witness;
use crate::mitigation::attack::{Attack, Outcome, ports_text, target_text, vectors_text};
use crate::mitigation::record::{Filtered, Mitigation, MitigationPhase, Route};

const ONLY_SWITCHES: &str =
    "only switches report the flood, so no node has the rules until its own samples show it";
const OVERRIDDEN: &str = "the failsafe passes matching packets before the rules: limit its port to your own networks with \
    adminNetworks in the fleet configuration";
const INEFFECTIVE: &str =
    "the rules let the flood pass: check whether neverDrop lists its sources, or the failsafe its port";

impl Mitigation {
    /// Returns the most important reason why a part of the flood is not dropped.
    pub fn status_message(&self) -> Option<&str> {
        // The miner's remainder may well be dropped by a node's own rule.
        let is_stopped =
            self.certain_attack().is_some_and(|attack| attack.outcome() == Some(Outcome::Stopped));
        let remainder = self.message.as_deref().filter(|_| !(is_stopped && self.is_enforced()));
        self.obstacle().or(remainder)
    }

    /// Names what drops a flood that needs no mitigation.
    pub fn dropper_text(&self) -> Option<String> {
        Some(match self.kind.filtered()? {
            Filtered::Rule(rule) => format!("the rule {rule}"),
            Filtered::ClosedPort => "a load balancer's closed port".to_owned(),
        })
    }

    /// Says why its flood passes, and what a user can do. Returns `None` if nothing is in the way of its rules.
    pub(super) fn advice(&self) -> Option<String> {
        let name = &self.name;
        let approve = format!("run: kubectl sluice mitigations approve {name}");
        match self.phase {
            MitigationPhase::AwaitingApproval if self.kind.escalation().is_some() => {
                Some(format!("to have the routers drop it, {approve}"))
            }
            MitigationPhase::AwaitingApproval => Some(format!("to drop it, {approve}")),
            MitigationPhase::Rejected => Some(format!("its mitigation was rejected; to drop it, {approve}")),
            MitigationPhase::Observed => Some(
                "to drop it, set the protection's mode to Auto, or end a pause with: kubectl sluice mitigations resume"
                    .to_owned(),
            ),
            MitigationPhase::Unmitigated if self.lacks_rule() => Some(format!(
                "{}; to write a filter from its packets, run: kubectl sluice mitigations export {name} -w flood.pcapng",
                self.message.as_deref().unwrap_or("no pattern is safe")
            )),
            MitigationPhase::Enforced => self.obstacle().map(str::to_owned),
            _ => None,
        }
    }

    /// Returns one sentence on the current phase, for Events, logs and chat messages.
    pub fn summary(&self) -> String {
        let Mitigation { name, dropped, .. } = self;
        let flood = self.flood_text();
        if let Some(escalation) = self.kind.escalation() {
            return self.upstream_summary(&escalation.route, &flood);
        }
        if let Some(pause) = self.node_pause.as_ref().filter(|pause| pause.is_total) {
            return format!("Detected {flood}; it is not dropped, because {}", pause.message);
        }
        if let Some(dropper) = self.dropper_text().filter(|_| self.is_active()) {
            return format!("Dropping {flood} at {dropper}");
        }
        let limit = self.limit_text();
        let reason = self.message.as_deref().unwrap_or("no pattern is safe");
        match self.phase {
            MitigationPhase::Enforced | MitigationPhase::Announced => match self.obstacle() {
                Some(failure) => format!("Cannot drop {flood} everywhere: {failure}"),
                None if self.is_limit() => format!("Limiting {flood} to {limit}"),
                None if self.is_overload() => format!("Limiting {flood}"),
                None if self.is_standby() => {
                    format!("Dropping {flood}, as armed by {}", self.kind.armed_by().join(", "))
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
            MitigationPhase::Doubtful if self.is_limit() => format!(
                "Passing {flood}, which may be real clients; to limit it to {limit}, run: kubectl sluice mitigations approve {name} \
                (--limit RATE sets a lower limit)"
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
                let silence = self.certain_attack().and_then(Attack::silence_text);
                let silence = silence.map_or_default(|silence| format!("; {silence}"));
                // The count of a filtered flood comes from samples.
                let about = if self.kind.filtered().is_some() { "about " } else { "" };
                format!("Ended: {flood}; {about}{dropped} packets were dropped{silence}")
            }
        }
    }

    /// Describes traffic that may be clients, with what a user can do. Returns `None` for an attack, and once the record has ended.
    pub fn overload_summary(&self) -> Option<String> {
        if !self.is_active() || !(self.is_in_doubt() || self.is_overload()) {
            return None;
        }
        let advice = match self.phase {
            MitigationPhase::Doubtful if !self.is_limit() => format!(
                "; to write a filter from its packets, run: kubectl sluice mitigations export {} -w flood.pcapng",
                self.name
            ),
            MitigationPhase::Enforced if self.is_doubtful => {
                format!("; if these are your clients, run: kubectl sluice mitigations reject {}", self.name)
            }
            MitigationPhase::Enforced => "; if these are your clients, raise the capacity".to_owned(),
            _ => String::new(),
        };
        Some(self.summary() + &advice)
    }

    /// Describes its limit.
    pub fn limit_text(&self) -> String {
        let per_second = self.kind.limit().map_or(0, |limit| limit.rate.per_second);
        format!("{per_second} {} per second on each node", self.load())
    }

    fn flood_text(&self) -> String {
        let traffic = if self.is_limit() {
            format!("{}{}", self.load(), ports_text(&self.vectors))
        } else if self.is_overload() {
            format!("open connections{}", ports_text(&self.vectors))
        } else if self.is_in_doubt() {
            format!("unusual traffic{}", ports_text(&self.vectors))
        } else {
            vectors_text(&self.vectors)
        };
        format!("{traffic} to {} (peak {})", target_text(self.target, &self.service), self.peak)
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
            None => self.obstacle_of_filter().or(self.is_ineffective.then_some(INEFFECTIVE)),
        }
    }

    fn obstacle_of_filter(&self) -> Option<&str> {
        if !self.is_on_nodes() {
            None
        } else if let Some(failure) = self.kind.load_failure() {
            Some(failure)
        } else if self.kind.sole_witness() == Some(&Witness::Switches) {
            Some(ONLY_SWITCHES)
        } else if self.is_overridden {
            Some(OVERRIDDEN)
        } else {
            None
        }
    }
}
