//! Remembers the nodes that have just lost their last ready pod of a Service with the policy Local.
//!
//! A node's check of its Service proxy needs seconds to notice that loss. If a new pod becomes ready sooner, the check still passes, although
//! the proxy may not know the new pod. The proxy then drops new connections, or sends them to pods that are exiting.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_policy::Balancer;

/// Covers kube-proxy's default `minSyncPeriod` of 1 s, two failed checks and the node's report.
const DETECTION_MS: i64 = 4_000;

/// By balancer uid and backend, the time from which the node's check reflects the loss.
#[derive(Default)]
pub struct PodLosses(BTreeMap<(String, IpAddr), i64>);

impl PodLosses {
    /// Records the backends that lose their weight between two versions of those Services, and removes expired entries.
    pub fn update(&mut self, before: &[&Balancer], after: &[&Balancer], now: i64) {
        self.0.retain(|_, until| now < *until);
        let previous = BTreeMap::from_iter(before.iter().map(|balancer| (&balancer.object.uid, balancer)));
        for balancer in after {
            let uid = &balancer.object.uid;
            let Some(old) = previous.get(uid).filter(|old| old.backends != balancer.backends) else {
                continue;
            };
            let lost = &weighted(old) - &weighted(balancer);
            self.0.extend(lost.into_iter().map(|backend| ((uid.clone(), backend), now + DETECTION_MS)));
        }
    }

    pub fn is_recent(&self, uid: &str, backend: IpAddr, now: i64) -> bool {
        self.0.get(&(uid.to_owned(), backend)).is_some_and(|until| now < *until)
    }

    pub fn next_expiry(&self, now: i64) -> Option<i64> {
        self.0.values().copied().filter(|until| now < *until).min()
    }
}

fn weighted(balancer: &Balancer) -> BTreeSet<IpAddr> {
    balancer.backends.iter().filter(|backend| backend.weight > 0).map(|backend| backend.address).collect()
}
