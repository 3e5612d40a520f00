//! Attaches a backend's egress program, and reports where that fails.

use super::Datapath;
use super::drift::is_there;
use super::flow_recording::egress_filter;
use crate::error::{Problem, reason};
use crate::mss_clamp::Needs;
use crate::outcome::PolicyOutcome;

impl Datapath {
    /// A failure is only a warning, because the backend still serves. `policies` ends with the balancers, in the plan's order.
    pub(super) fn attach_clamp(&mut self, needs: &Needs, policies: &mut [PolicyOutcome]) {
        let causes = match self.clamp.follow(needs, egress_filter(&self.links)) {
            Ok(failures) => failures
                .iter()
                .filter(|(ifindex, _)| is_there(*ifindex))
                .map(|(ifindex, error)| format!("interface {}: {error}", self.name_of(*ifindex)))
                .collect(),
            Err(error) => vec![error.to_string()],
        };
        for cause in causes {
            let detail = format!("uploads depend on ICMP, and drains can reset connections: {cause}");
            tracing::warn!("{detail}");
            let parts = self.current.iter().flat_map(|current| &current.plan.balancers.parts);
            for (part, outcome) in parts.rev().zip(policies.iter_mut().rev()) {
                if needs.includes(part) {
                    outcome.notes.push(Problem::new(reason::NO_EGRESS_PROGRAM, detail.clone()));
                }
            }
        }
    }
}
