//! A node's plan, and the facts about the node that the load balancer needs.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use sluice_plan::{BalancerPart, Epoch, NodePlan};

#[derive(Clone, Debug, Default)]
pub struct View {
    pub plan: Arc<NodePlan>,
    /// The last epoch in which the operator confirmed the plan.
    pub epoch: Epoch,
    /// The node's global addresses, those of default-route interfaces first.
    pub addresses: Vec<IpAddr>,
    /// The positions of the plan's load balancers that run on no working interface.
    pub inactive: BTreeSet<usize>,
    /// The reason why received packets do not fit the tunnel.
    pub tunnel_fault: Option<String>,
}

impl View {
    /// Whether the node is cordoned or not Ready.
    pub fn is_out_of_service(&self) -> bool {
        self.plan.balancers.parts.iter().any(|part| part.maintenance.is_out_of_service)
    }

    /// Returns the load balancers whose packets this node can forward.
    pub(crate) fn balanced(&self) -> impl Iterator<Item = &BalancerPart> {
        let parts = self.plan.balancers.parts.iter().enumerate();
        parts
            .filter(|(position, part)| part.balances && !self.inactive.contains(position))
            .map(|(_, part)| part)
    }
}
