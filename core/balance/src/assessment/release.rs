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
        for (backend, trouble) in &self.troubles {
            if has_ended(&backend.uid, trouble) {
                affected_uids.insert(backend.uid.as_str());
            }
        }
        if affected_uids.is_empty() {
            return false;
        }

        // A detour must stay while its backend still owns a settled slot.
        let mut settled_owners = BTreeSet::new();
        for ring in TcpRing::all(&plan.balancers) {
            let uid = ring.part.policy.uid.as_str();
            if affected_uids.contains(uid) {
                settled_owners.extend(ring.settled_owners().map(|owner| (uid, owner)));
            }
        }

        let troubles_before = self.troubles.len();
        self.troubles.retain(|backend, trouble| {
            let uid = backend.uid.as_str();
            !has_ended(uid, trouble) || settled_owners.contains(&(uid, backend.address))
        });
        self.troubles.len() < troubles_before
    }
}
