//! Hands ended detours over to the leader. Only load balancers whose backends get no pings need this, such as those without an agent.
//!
//! Their nodes do not learn of each other's strays. A node therefore reports its detours, and the leader unsettles those slots everywhere.

use std::collections::BTreeSet;

use sluice_plan::NodePlan;

use super::Assessor;
use super::troubles::Trouble;
use crate::checks::routes::sends_pings;
use crate::forwarding::TcpRing;

impl Assessor {
    /// Forgets each ended detour once the plan has unsettled the backend's slots. Returns true if there was any.
    pub fn release(&mut self, plan: &NodePlan) -> bool {
        let is_pinged =
            |uid: &str| plan.balancers.parts.iter().any(|part| part.policy.uid == uid && sends_pings(part));
        let has_ended = |uid: &str, trouble: &Trouble| trouble.detour.is_over && !is_pinged(uid);

        let mut affected_uids = BTreeSet::new();
        for ((uid, _), trouble) in &self.troubles {
            if has_ended(uid, trouble) {
                affected_uids.insert(uid.as_str());
            }
        }
        if affected_uids.is_empty() {
            return false;
        }

        let mut settled = BTreeSet::new();
        for ring in TcpRing::all(&plan.balancers) {
            let uid = ring.part.policy.uid.as_str();
            if affected_uids.contains(uid) {
                settled.extend(ring.settled_owners().map(|owner| (uid, owner)));
            }
        }

        let troubles_before = self.troubles.len();
        self.troubles.retain(|(uid, backend), trouble| {
            !has_ended(uid, trouble) || settled.contains(&(uid.as_str(), *backend))
        });
        self.troubles.len() < troubles_before
    }
}
