//! Derives the plan's announcement from an escalation.

use sluice_plan::{Announcement, Discard};
use sluice_policy::{Blackhole, Upstream};

use crate::mitigation::record::{Mitigation, MitigationPhase, Route};

impl Mitigation {
    /// Returns `None` unless the record has the phase Announced.
    pub fn to_announcement(&self, upstream: &Upstream) -> Option<Announcement> {
        if self.phase != MitigationPhase::Announced {
            return None;
        }
        let discard = match &self.kind.escalation()?.route {
            Route::FlowSpec(rules) => Discard::Flows(rules.iter().map(|(_, rule)| rule.clone()).collect()),
            Route::Blackhole => {
                let Blackhole { communities, large_communities, .. } = upstream.blackhole.clone()?;
                Discard::Blackhole { address: self.target.addr(), communities, large_communities }
            }
        };
        Some(Announcement {
            uid: self.uid.clone(),
            generation: self.revision,
            deadline: Some(self.deadline),
            discard,
        })
    }
}
