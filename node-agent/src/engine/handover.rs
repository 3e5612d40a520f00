//! Hands VIPs over to other nodes before this node stops balancing them.
//!
//! Otherwise the packets that still arrive would reach this node's stack, where kube-proxy or a listener resets their connections.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use sluice_plan::NodePlan;
use tokio::time::sleep;

use super::Engine;

/// Longer than a standby needs to take over a VIP on a LAN.
const HANDOVER: Duration = Duration::from_millis(2500);

impl Engine {
    /// Stops advertising the balancers that this node gives up in `next`, and waits for their traffic to move.
    pub(super) async fn hand_over(&self, next: &NodePlan) {
        let leaving = leaving(&self.applied.plan, next);
        let mut view = self.view();
        let before = view.outcomes.len();
        view.outcomes.retain(|outcome| !leaving.contains(outcome.policy.uid.as_str()));
        if view.outcomes.len() < before {
            tracing::info!(balancers = leaving.len(), "handing VIPs over to other nodes");
            self.outputs.view.send_replace(Arc::new(view));
            sleep(HANDOVER).await;
        }
    }
}

/// Returns the uids of the balancers that other nodes may go on serving.
///
/// A balancer that vanishes while others stay was most likely deleted. It is left out, because the wait delays later updates.
fn leaving<'a>(current: &'a NodePlan, next: &NodePlan) -> BTreeSet<&'a str> {
    let parts = &next.balancers.parts;
    let balances_none = parts.iter().all(|part| !part.balances);
    let is_only_backend = |uid: &str| parts.iter().any(|part| part.policy.uid == uid && !part.balances);
    let balanced = current.balancers.parts.iter().filter(|part| part.balances);
    balanced
        .map(|part| part.policy.uid.as_str())
        .filter(|uid| balances_none || is_only_backend(uid))
        .collect()
}

#[cfg(test)]
mod tests {
    use sluice_plan::BalancerPart;

    use super::*;

    fn plan(parts: &[(&str, bool)]) -> NodePlan {
        let mut plan = NodePlan::default();
        for &(uid, balances) in parts {
            let mut part = BalancerPart { balances, ..BalancerPart::default() };
            part.policy.uid = uid.to_owned();
            plan.balancers.parts.push(part);
        }
        plan
    }

    #[test]
    fn a_deselected_node_hands_over_and_a_deletion_does_not_wait() {
        let current = plan(&[("web", true), ("dns", true), ("mail", false)]);
        for (next, expected) in [
            (plan(&[("mail", false)]), vec!["dns", "web"]),
            (plan(&[("web", false), ("dns", true)]), vec!["web"]),
            (plan(&[("dns", true)]), vec![]),
            (current.clone(), vec![]),
        ] {
            assert_eq!(Vec::from_iter(leaving(&current, &next)), expected);
        }
    }
}
