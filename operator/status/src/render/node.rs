//! Renders the status of an XdpNode.
//!
//! The status describes the node itself and never contains a plan, hash or epoch.

use sluice_crds::{
    Condition, ForeignProgram, MAX_NICS, Nic, NicQueues, Softnet, XdpMode, XdpNodeStatus, condition_type,
};
use sluice_index::Monotonic;
use sluice_problem::Reason;
use sluice_proto::v1;

use crate::nodes::node::{NodeState, RejectedResource};
use crate::render::conditions::{Conditions, FIXED_GENERATION};

pub fn node_status(
    node: &NodeState,
    previous: &[Condition],
    now: jiff::Timestamp,
    monotonic_now: Monotonic,
) -> XdpNodeStatus {
    let mut conditions = Conditions::new(previous, FIXED_GENERATION, now);
    if let Some(why) = &node.ahead {
        conditions.set(condition_type::READY, false, Reason::EpochAhead, why.clone());
    } else if node.is_unreachable(monotonic_now) {
        conditions.set_unknown(condition_type::READY, Reason::Unreachable, node.unreachable_message());
    } else if let Some(message) = node.outdated_agent() {
        conditions.set(condition_type::READY, false, Reason::AgentOutdated, message);
    } else if let Some(RejectedResource { problem, .. }) = &node.rejected {
        conditions.set(condition_type::READY, false, problem.reason, problem.message.clone());
    } else if let Some(message) = &node.kept {
        conditions.set(condition_type::READY, false, Reason::ObjectsKept, message.clone());
    } else if let Some(message) = node.plan_lost() {
        conditions.set(condition_type::READY, false, Reason::PlanLost, message);
    } else {
        conditions.set(condition_type::READY, true, Reason::Connected, "its agent is connected".to_owned());
    }
    XdpNodeStatus {
        conditions: conditions.finish(),
        kernel: node.capabilities.as_ref().and_then(|capabilities| non_empty(&capabilities.kernel)),
        agent_version: non_empty(&node.version),
        nics: node.facts.nics.iter().take(MAX_NICS).map(nic).collect(),
        // Counters belong in metrics. The status includes them only when they indicate a fault.
        softnet: (node.facts.softnet_dropped > 0).then_some(Softnet {
            dropped: node.facts.softnet_dropped,
            time_squeeze: node.facts.softnet_time_squeeze,
        }),
    }
}

fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

fn non_zero(value: u64) -> Option<u64> {
    (value > 0).then_some(value)
}

fn nic(nic: &v1::Nic) -> Nic {
    Nic {
        name: nic.name.clone(),
        driver: non_empty(&nic.driver),
        speed_mbps: (nic.speed_mbps > 0).then_some(nic.speed_mbps),
        mtu: Some(nic.mtu),
        queues: (nic.rx_queues > 0).then_some(NicQueues { rx: nic.rx_queues, tx: nic.tx_queues }),
        xdp_mode: xdp_mode(&nic.xdp_mode),
        xdp_features: nic.xdp_features.clone(),
        vlan_stripping: Some(nic.vlan_stripping),
        lro: Some(nic.lro),
        rx_dropped: non_zero(nic.rx_dropped),
        rx_errors: non_zero(nic.rx_errors),
        rx_fcs_errors: non_zero(nic.rx_fcs_errors),
        link_flaps: non_zero(nic.link_flaps),
        foreign_program: nic.foreign.as_ref().and_then(|foreign| {
            Some(ForeignProgram {
                id: foreign.id,
                mode: xdp_mode(&foreign.mode)?,
                name: non_empty(&foreign.name),
            })
        }),
    }
}

fn xdp_mode(text: &str) -> Option<XdpMode> {
    match text {
        "native" => Some(XdpMode::Native),
        "generic" => Some(XdpMode::Generic),
        "offload" => Some(XdpMode::Offload),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use sluice_proto::v1::Hello;

    use super::*;
    use crate::nodes::node::{RECONNECT_MS, UNREACHABLE_MS};
    use crate::nodes::registry::NodeRegistry;

    fn ready(registry: &NodeRegistry, now: Monotonic) -> (String, String) {
        let status = node_status(&registry.nodes()["a"], &[], jiff::Timestamp::UNIX_EPOCH, now);
        (status.conditions[0].status.clone(), status.conditions[0].reason.clone())
    }

    #[test]
    fn a_refusal_changes_only_the_message_of_an_unreachable_node() {
        const REFUSAL: &str = "it needs a token";
        let message = |registry: &NodeRegistry, now| {
            let status = node_status(&registry.nodes()["a"], &[], jiff::Timestamp::UNIX_EPOCH, now);
            status.conditions[0].message.clone()
        };
        let unreachable_at = UNREACHABLE_MS + 1;
        let mut registry = NodeRegistry::default();
        registry.refused("a", REFUSAL.to_owned());
        assert!(registry.nodes().is_empty());

        registry.connected("a", &Hello::default(), Monotonic(0));
        registry.refused("a", REFUSAL.to_owned());
        registry.disconnected("a", Monotonic(0));
        let silent = message(&registry, Monotonic(unreachable_at));
        assert!(silent.contains("not responding"), "{silent}");

        registry.refused("a", REFUSAL.to_owned());
        assert_eq!(
            ready(&registry, Monotonic(UNREACHABLE_MS)).0,
            "True",
            "the node keeps its time to reconnect"
        );
        assert_eq!(ready(&registry, Monotonic(unreachable_at)).1, "Unreachable");
        assert_eq!(message(&registry, Monotonic(unreachable_at)), REFUSAL);

        registry.connected("a", &Hello::default(), Monotonic(0));
        registry.disconnected("a", Monotonic(0));
        assert_eq!(message(&registry, Monotonic(unreachable_at)), silent);
    }

    #[test]
    fn unreachable_node_has_ready_unknown() {
        let unknown = ("Unknown".to_owned(), "Unreachable".to_owned());
        let mut registry = NodeRegistry::default();
        registry.connected("a", &Hello::default(), Monotonic(0));
        assert_eq!(ready(&registry, Monotonic(60_000)).0, "True", "the stream is open");
        registry.disconnected("a", Monotonic(60_000));
        assert_eq!(
            ready(&registry, Monotonic(60_000 + UNREACHABLE_MS)).0,
            "True",
            "it may be on its way to another replica"
        );
        for later in [1, 1_000_000_000] {
            assert_eq!(ready(&registry, Monotonic(60_000 + UNREACHABLE_MS + later)), unknown);
        }
        // A node that was known before an operator restart and has not reconnected.
        let mut registry = NodeRegistry::default();
        registry.await_reconnect("a", None, Monotonic(0));
        assert!(!registry.settled(Monotonic(RECONNECT_MS)), "nothing is said of it yet");
        assert!(registry.settled(Monotonic(RECONNECT_MS + 1)));
        assert_eq!(ready(&registry, Monotonic(RECONNECT_MS + 1)), unknown);
    }
}
