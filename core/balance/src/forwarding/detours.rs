//! A node's local changes to the planned rings, which bypass the backends that fail its health checks and find stray flows.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use sluice_plan::{BalancerPart, NodePlan, VipRef};

use crate::checks::kube_proxy::THIS_NODE;
use crate::checks::routes::sends_pings;
use crate::strays;

/// The detours of one load balancer. The agent stores them by field position.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Detours {
    pub backends: BTreeMap<IpAddr, Detour>,
    /// The node's own kube-proxy takes new connections if no backend can.
    pub may_hand_off: bool,
    /// The avoided backends that still answer. A restarted agent asks none of them until it has checked them.
    #[serde(skip)]
    pub answering: BTreeSet<IpAddr>,
    /// The backends that the leader has taken out, although they pass this node's checks now.
    #[serde(skip)]
    pub recovered: BTreeSet<IpAddr>,
    /// The nodes that have flows outside their own slots, each with its [`strays`](crate::strays) in this load balancer.
    /// `THIS_NODE` stands for this node.
    #[serde(skip)]
    pub strays: BTreeMap<IpAddr, u64>,
    /// The nodes whose last pod has stopped without the leader noticing. Their UDP sessions must move.
    #[serde(skip)]
    pub without_pods: BTreeSet<IpAddr>,
    /// A backend has been silent recently, so two backends may claim the UDP sessions that moved.
    #[serde(skip)]
    pub has_stale_claims: bool,
    /// They identify the load balancer after it has been created again under another name.
    #[serde(skip)]
    pub vips: Vec<VipRef>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Detour {
    /// The backend works again and gets new connections. Its slots stay unsettled.
    pub is_over: bool,
    /// The backend may have connections from before the detour. They stay, in case the check is wrong.
    pub has_connections: bool,
}

impl Detours {
    /// Completes the stored detours for an agent that starts. Until the first pongs arrive, any node may have strays.
    pub fn at_start(plan: &NodePlan, mut stored: BTreeMap<String, Detours>) -> BTreeMap<String, Detours> {
        for part in plan.balancers.parts.iter().filter(|part| part.balances && sends_pings(part)) {
            let nodes = part.targets.iter().map(|target| target.backend).chain([THIS_NODE]);
            let detours = stored.entry(part.policy.uid.clone()).or_default();
            detours.strays = nodes.map(|node| (node, strays::UNKNOWN)).collect();
        }
        stored
    }

    /// Finds the detours of a load balancer, or of the one that it replaces. `all` is keyed by uid.
    pub fn find<'a>(all: &'a BTreeMap<String, Detours>, part: &BalancerPart) -> Option<&'a Detours> {
        let is_former = |detours: &&Detours| detours.vips.iter().any(|vip| part.vips.contains(vip));
        all.get(&part.policy.uid).or_else(|| all.values().find(is_former))
    }

    /// Whether the backend gets no new connections from this node.
    pub fn avoids(&self, backend: IpAddr) -> bool {
        self.backends.get(&backend).is_some_and(|detour| !detour.is_over)
    }

    /// Whether a packet to the backend would not come back.
    pub(super) fn is_silent(&self, backend: IpAddr) -> bool {
        self.avoids(backend) && !self.answering.contains(&backend)
    }

    /// Whether the tunnel to the backend has never worked.
    pub(crate) fn is_unreached(&self, backend: IpAddr) -> bool {
        self.backends.get(&backend).is_some_and(|detour| !detour.is_over && !detour.has_connections)
    }
}
