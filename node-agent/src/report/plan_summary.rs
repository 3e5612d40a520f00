//! Summarizes the plan, so that an operator without its store can tell what a recovery would remove.

use std::collections::BTreeSet;

use sluice_plan::NodePlan;
use sluice_proto::v1::PlanSummary;

/// Every `Hello` carries the summary, so it must stay small.
const MAX_VIPS: usize = 256;

pub fn of(plan: &NodePlan) -> PlanSummary {
    let policies = plan.filters.parts.iter().map(|part| &part.policy);
    let written = policies.clone().filter(|policy| policy.kind == "XdpFilter" || policy.is_protection());
    let peers = plan.bgp_peers.iter().map(|peer| format!("XdpBgpPeer/{}", peer.name));
    let balancing = plan.balancers.parts.iter().filter(|part| part.balances);
    let vips: BTreeSet<_> = balancing.flat_map(|part| &part.vips).map(|vip| vip.address).collect();
    let is_disarmed =
        |uid: &str| plan.standby.iter().any(|one| one.protection == uid && one.defences.is_empty());
    PlanSummary {
        objects: written.map(|policy| format!("{}/{}", policy.kind, policy.name)).chain(peers).collect(),
        vips: vips.iter().take(MAX_VIPS).map(ToString::to_string).collect(),
        disarmed: policies
            .filter(|policy| is_disarmed(&policy.uid))
            .map(|policy| policy.name.clone())
            .collect(),
    }
}
