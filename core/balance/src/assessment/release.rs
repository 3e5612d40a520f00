//! Hands ended detours over to the leader. Only load balancers whose backends get no pings need this, such as those without an agent.
//!
//! Their nodes do not learn of each other's strays. A node therefore reports its detours, and the leader unsettles those slots everywhere.

use std::collections::BTreeSet;

use sluice_plan::NodePlan;

use super::troubles::Trouble;
use super::{Assessor, Key};
use crate::checks::routes::sends_pings;
use crate::forwarding::TcpRing;

impl Assessor {
    /// Forgets each ended detour once the plan has unsettled the backend's slots. Returns true if there was any.
    pub fn release(&mut self, plan: &NodePlan) -> bool {
        let is_pinged =
            |uid: &str| plan.balancers.parts.iter().any(|part| part.policy.uid == uid && sends_pings(part));
        let may_go = |(uid, _): &Key, trouble: &Trouble| trouble.detour.is_over && !is_pinged(uid);
        let uids = BTreeSet::from_iter(
            self.troubles.iter().filter(|(key, trouble)| may_go(key, trouble)).map(|(key, _)| key.0.as_str()),
        );
        if uids.is_empty() {
            return false;
        }
        let mut settled = BTreeSet::new();
        for ring in TcpRing::all(&plan.balancers).filter(|ring| uids.contains(ring.part.policy.uid.as_str()))
        {
            settled.extend(ring.settled_owners().map(|owner| (ring.part.policy.uid.as_str(), owner)));
        }
        let is_planned = |(uid, backend): &Key| !settled.contains(&(uid.as_str(), *backend));
        self.troubles.extract_if(.., |key, trouble| may_go(key, trouble) && is_planned(key)).count() > 0
    }
}
