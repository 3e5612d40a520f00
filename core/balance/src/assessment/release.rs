//! Hands ended detours over to the leader.

use std::collections::BTreeSet;
use std::time::Instant;

use sluice_plan::NodePlan;

use super::troubles::Trouble;
use super::{Assessor, Key};
use crate::forwarding::TcpRing;

impl Assessor {
    /// Forgets each ended detour once the plan has unsettled the backend's slots. Returns true if there was any.
    ///
    /// `has_strays` tells whether a load balancer may still have connections here from before a time, which only this node would find.
    pub fn release(&mut self, plan: &NodePlan, has_strays: impl Fn(&str, Instant) -> bool) -> bool {
        let may_go =
            |(uid, _): &Key, trouble: &Trouble| trouble.detour.is_over && !has_strays(uid, trouble.since);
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
