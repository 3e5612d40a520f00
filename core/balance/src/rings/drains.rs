//! The record of unsettled ring slots, whose flows may be on other backends than their owner.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::vip::Vip;

/// Maximum number of previous backends of one slot. The table of draining slots has room for no more.
pub const MAX_PREVIOUS: usize = 3;
/// The deadline of an entry whose time has not started, as for a detour that some node still reports.
pub(super) const OPEN_ENDED: i64 = i64::MAX;

/// The drains of a balancer. A VIP whose slots are all settled has no entry.
pub type Drains = BTreeMap<Vip, Vec<Drain>>;

/// The state of a load balancer's live backends.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LiveBackends {
    /// They get no new connections, and keep their open ones.
    pub closed: BTreeSet<IpAddr>,
    /// Some node has given their new connections to other backends, and pongs do not show that to all nodes.
    pub bypassed: BTreeSet<IpAddr>,
    /// They are voted out, but keep their connections because some node still reaches them.
    pub disputed: BTreeSet<IpAddr>,
    /// The backends of a Service that can reach its pods. Only they keep their UDP sessions.
    pub serving: BTreeSet<IpAddr>,
    /// See [`Maintenance::departed`](sluice_plan::Maintenance::departed).
    pub departed: BTreeSet<IpAddr>,
    /// The backends that report no flows outside their own slots, each with a protocol.
    pub without_strays: BTreeSet<(IpAddr, u8)>,
    /// A backend has no agent, so no node can ask it about a UDP session. A draining UDP slot then stays with its previous
    /// backend as a whole, also for new sessions.
    pub has_agentless_backend: bool,
}

/// The slots of one ring that share a list of previous backends. Raft stores this type by field position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drain {
    /// One to [`MAX_PREVIOUS`] backends, the newest first.
    pub previous: Vec<Previous>,
    /// Sorted. A drain without slots keeps a backend that has left the ring among those that every unsettled slot asks.
    pub slots: Vec<u32>,
}

/// A backend that may hold a slot's connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Previous {
    pub backend: IpAddr,
    /// The time at which it loses the slot's connections, in Unix milliseconds.
    pub deadline: i64,
}

impl Drain {
    /// Returns the previous backends of each slot, after scaling a ring of `size` slots to `slots` as its owners are scaled.
    pub(crate) fn by_slot(drains: &[Drain], size: usize, slots: usize) -> Vec<Option<&[Previous]>> {
        let mut lists = vec![None; size.max(1)];
        for drain in drains {
            for &slot in &drain.slots {
                if let Some(list) = lists.get_mut(slot as usize) {
                    *list = Some(drain.previous.as_slice());
                }
            }
        }
        lists.iter().copied().cycle().take(slots).collect()
    }
}

/// Returns every backend that these drains name.
pub fn draining_backends<'a>(drains: impl IntoIterator<Item = &'a Drain>) -> BTreeSet<IpAddr> {
    drains.into_iter().flat_map(|drain| &drain.previous).map(|previous| previous.backend).collect()
}

/// Returns the earliest deadline after `now`, in Unix milliseconds.
pub fn next_deadline(drains: &Drains, now: i64) -> Option<i64> {
    let entries = drains.values().flatten().flat_map(|drain| &drain.previous);
    entries
        .map(|previous| previous.deadline)
        .filter(|deadline| now < *deadline && *deadline < OPEN_ENDED)
        .min()
}

/// Starts the time of each drain again with the next plan.
pub fn restart_drains(drains: &mut Drains) {
    for entry in drains.values_mut().flatten().flat_map(|drain| &mut drain.previous) {
        entry.deadline = OPEN_ENDED;
    }
}
