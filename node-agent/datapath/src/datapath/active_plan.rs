//! Holds the active plan, with the facts about the node that it was applied to.

use std::collections::{BTreeMap, BTreeSet};

use sluice_plan::{FilterPart, Hash, NodePlan};

use super::flow_evidence::Evidence;
use crate::balancer::Site;
use crate::select::{Exclusion, LocalInterface, Variant, router_links, selects};

/// For each variant that could not be loaded, the filter to leave out. Cached because a rejected load can take seconds.
pub type RejectedFilters = BTreeMap<Variant, Exclusion>;

pub struct ActivePlan {
    plan: NodePlan,
    hash: Hash,
    rejected: RejectedFilters,
    evidence: Evidence,
    interfaces: Vec<LocalInterface>,
    /// The interfaces that led to backends.
    backend_interfaces: BTreeSet<u32>,
    /// The interface that led to each BGP peer.
    router_links: Vec<(String, u32)>,
}

impl ActivePlan {
    pub fn new(
        plan: NodePlan,
        hash: Hash,
        rejected: RejectedFilters,
        evidence: Evidence,
        interfaces: Vec<LocalInterface>,
        site: &Site,
    ) -> ActivePlan {
        let backend_interfaces = site.next_hops.values().map(|hop| hop.ifindex).collect();
        let router_links = router_links(&plan, site);
        ActivePlan { plan, hash, rejected, evidence, interfaces, backend_interfaces, router_links }
    }

    pub fn plan(&self) -> &NodePlan {
        &self.plan
    }

    pub fn hash(&self) -> Hash {
        self.hash
    }

    /// Returns the other egress programs and the gaps in the flow table, as found before the plan was loaded.
    pub fn evidence(&self) -> &Evidence {
        &self.evidence
    }

    /// Returns the node's interfaces as they were when the plan was applied.
    pub fn interfaces(&self) -> &[LocalInterface] {
        &self.interfaces
    }

    /// Returns the rejections that still hold for the next plan. Any change of the filters clears them.
    pub fn rejections_for(&self, next: &NodePlan) -> RejectedFilters {
        if self.plan.filters == next.filters { self.rejected.clone() } else { RejectedFilters::new() }
    }

    /// Whether the node's interfaces, or those that lead to backends and routers, have changed since the plan was applied.
    pub fn has_outdated_interfaces(&self, interfaces: &[LocalInterface], site: &Site) -> bool {
        let has_moved_backend =
            site.next_hops.values().any(|hop| !self.backend_interfaces.contains(&hop.ifindex));
        let has_moved_router =
            router_links(&self.plan, site).iter().any(|link| !self.router_links.contains(link));
        self.interfaces != interfaces || has_moved_backend || has_moved_router
    }

    /// Returns the indexes of the interfaces that any of these filters selects.
    pub fn interfaces_selected_by(&self, filters: &[&FilterPart]) -> BTreeSet<u32> {
        let is_selected =
            |interface: &&LocalInterface| filters.iter().any(|filter| selects(&filter.interfaces, interface));
        self.interfaces.iter().filter(is_selected).map(|interface| interface.ifindex).collect()
    }

    /// Returns the indexes of the interfaces that an XdpProtection selects.
    pub fn sampled_interfaces(&self) -> BTreeSet<u32> {
        let protections: Vec<&FilterPart> =
            self.plan.filters.parts.iter().filter(|part| part.is_sampled()).collect();
        self.interfaces_selected_by(&protections)
    }

    /// Returns every index that a packet may have as its interface if the protection with this uid samples it.
    pub fn ingress_indexes_of(&self, protection: &str) -> BTreeSet<u32> {
        let Some(part) = self.plan.filters.parts.iter().find(|part| part.policy.uid == protection) else {
            return BTreeSet::new();
        };
        let selected = self.interfaces.iter().filter(|interface| selects(&part.interfaces, interface));
        selected.flat_map(|interface| interface.ingress_indexes()).collect()
    }
}
