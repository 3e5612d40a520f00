//! Decides whether a ring follows the weights of its backends, or leaves its slots where they are.
//!
//! With the policy Cluster, a slot only selects the node whose kube-proxy picks the pod. That node holds the client's affinity and the
//! NAT entries of one-way UDP flows. No search finds either, so a slot that moves sends those clients to other pods.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_plan::protocol::UDP;
use sluice_plan::substitute;
use sluice_policy::{Balancer, Tunnel};

use super::hash;
use super::rebalance::{Weighted, scaled};
use super::ring::Ring;

/// The rule that assigns a load balancer's slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    /// Each backend has its weighted share of the slots.
    ByWeight,
    /// An owner keeps its slots while it can serve. Free slots go to one node, which can then announce the VIP and needs no tunnel.
    KeptTogether,
    /// An owner keeps its slots while it can serve. Free slots go to all nodes, because a router spreads the packets anyway.
    KeptSpread,
}

impl Placement {
    /// `has_cluster_policy` is true for a Service whose nodes can all reach every pod.
    pub fn of(balancer: &Balancer, has_cluster_policy: bool, uses_bgp: bool) -> Placement {
        let options = &balancer.options;
        let is_tunnelled_service = options.service.is_some() && options.tunnel != Tunnel::None;
        let has_udp_port = balancer.ports.iter().any(|port| port.protocol == UDP);
        let has_state_in_kube_proxy = options.client_affinity || has_udp_port;
        if !(has_cluster_policy && is_tunnelled_service && has_state_in_kube_proxy) {
            Placement::ByWeight
        } else if uses_bgp {
            Placement::KeptSpread
        } else {
            Placement::KeptTogether
        }
    }

    /// Whether a cordon takes a node out of a Service with the policy Cluster.
    pub fn heeds_cordon(self, has_slots: bool) -> bool {
        self == Placement::ByWeight || !has_slots
    }

    /// Returns the balancer without the weights of the backends that a kept `ring` does not use.
    ///
    /// Like spares, those backends take connections during a failure, so a drain must wait for their reports.
    pub(super) fn with_spares<'a>(self, balancer: &'a Balancer, ring: &Ring) -> Cow<'a, Balancer> {
        if self == Placement::ByWeight {
            return Cow::Borrowed(balancer);
        }
        let mut balancer = balancer.clone();
        for backend in &mut balancer.backends {
            if !ring.backends().contains(&backend.address) {
                backend.weight = 0;
            }
        }
        Cow::Owned(balancer)
    }
}

/// The inputs for the next version of a kept ring.
pub(super) struct KeptRing<'a> {
    pub placement: Placement,
    /// The backends without an objection. Those with the weight 0 get no slots.
    pub backends: &'a [Weighted],
    pub unhealthy: &'a BTreeSet<IpAddr>,
    /// The backends whose new connections some node gives to substitutes.
    pub bypassed: &'a BTreeSet<IpAddr>,
    pub seed: u64,
    pub slots: u32,
}

impl KeptRing<'_> {
    /// Returns the next ring. Only the slots of an owner that cannot serve move.
    pub fn next(&self, before: Option<&Ring>) -> Ring {
        let mut owners = scaled(before, self.slots as usize);
        let usable = self.usable_backends(&owners);
        let successor = self.successor(&owners, &usable);
        for (slot, owner) in (0..).zip(&mut owners) {
            if owner.is_some_and(|owner| usable.contains(&owner)) {
                continue;
            }
            // The clients of a failed owner are already bound on its substitutes, and must not move a second time.
            let has_failed = owner.is_some_and(|owner| self.has_failed(owner));
            *owner = if has_failed || self.placement == Placement::KeptSpread {
                substitute(slot, usable.iter().copied())
            } else {
                successor
            };
        }
        Ring::new(&owners)
    }

    /// Returns the healthy backends with a weight. If there are none, it returns the healthy `owners`.
    fn usable_backends(&self, owners: &[Option<IpAddr>]) -> BTreeSet<IpAddr> {
        let healthy = || self.backends.iter().filter(|(backend, _)| !self.unhealthy.contains(backend));
        let weighted: BTreeSet<IpAddr> =
            healthy().filter(|(_, weight)| *weight > 0).map(|(backend, _)| *backend).collect();
        if !weighted.is_empty() {
            return weighted;
        }
        // A new leader has no report from the nodes without slots yet. An owner without a pod must wait for them.
        healthy().map(|(backend, _)| *backend).filter(|backend| owners.contains(&Some(*backend))).collect()
    }

    fn has_failed(&self, backend: IpAddr) -> bool {
        self.bypassed.contains(&backend) || self.unhealthy.contains(&backend)
    }

    /// Returns the usable backend with the most slots. A hash breaks ties, which spreads the Services over the nodes.
    fn successor(&self, owners: &[Option<IpAddr>], usable: &BTreeSet<IpAddr>) -> Option<IpAddr> {
        let mut counts = BTreeMap::<IpAddr, usize>::new();
        for owner in owners.iter().flatten() {
            *counts.entry(*owner).or_default() += 1;
        }
        let rank = |backend: &IpAddr| (counts.get(backend), hash::address(self.seed, *backend));
        usable.iter().copied().max_by_key(rank)
    }
}
