//! Summarizes a plan, so that an operator that did not issue it can tell what the node would lose.

use std::collections::BTreeSet;

use sluice_plan::{NodePlan, encode};

use crate::v1::{PlanSummary, VipOwner};

impl PlanSummary {
    /// Summarizes the plan. The summary lacks the block list, because a plan has only the names of its address sets.
    pub fn of(plan: &NodePlan) -> PlanSummary {
        let mut summary = PlanSummary::default();
        for part in &plan.filters.parts {
            let policy = &part.policy;
            let is_filter = policy.kind == "XdpFilter";
            if is_filter || policy.is_protection() {
                summary.objects.push(format!("{}/{}", policy.kind, policy.name));
            }
            if is_filter {
                summary.filter_hashes.insert(policy.name.clone(), policy.hash.0.to_vec());
            }
            if is_disarmed(plan, &policy.uid) {
                summary.disarmed.push(policy.name.clone());
            }
        }
        summary.objects.extend(plan.bgp_peers.iter().map(|peer| format!("XdpBgpPeer/{}", peer.name)));

        let balancing = plan.balancers.parts.iter().filter(|part| part.balances);
        let mut vips = BTreeSet::new();
        for part in balancing {
            let addresses: BTreeSet<_> = part.vips.iter().map(|vip| vip.address).collect();
            summary.vip_owners.extend(addresses.iter().map(|address| VipOwner {
                address: address.to_string(),
                namespace: part.policy.namespace.clone(),
                balancer: part.policy.name.clone(),
            }));
            vips.extend(addresses);
        }
        summary.vips = vips.iter().map(ToString::to_string).collect();
        summary
    }

    /// Whether the block list is known to be empty.
    pub fn has_no_blocks(&self) -> bool {
        let listed = self.blocks.as_ref().and_then(|blocks| blocks.prefixes.as_deref());
        listed.is_some_and(|bytes| bytes == encode(&Vec::<String>::new()))
    }
}

/// Whether the policy with this uid is a protection that lists no defence.
fn is_disarmed(plan: &NodePlan, uid: &str) -> bool {
    plan.standby.iter().any(|standby| standby.protection == uid && standby.defences.is_empty())
}
