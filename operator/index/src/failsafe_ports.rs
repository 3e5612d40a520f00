//! Chooses the default failsafe ports in directory mode.

use crate::desired::Desired;
use crate::state::IndexState;

/// Keeps the ports of the kubelet and the API server open only if some node may have Kubernetes.
pub(crate) fn choose_failsafe_ports(state: &mut IndexState, desired: &Desired) {
    let Some(fleet) = &desired.fleet else { return };
    let Some(ports_without_kubernetes) = &desired.ports_without_kubernetes else { return };
    let has_no_kubernetes = state.nodes.values().all(|node| node.without_kubernetes);
    let ports = if has_no_kubernetes { ports_without_kubernetes } else { &fleet.failsafe.ports };
    state.fleet.failsafe.ports.clone_from(ports);
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use sluice_plan::Fleet;

    use crate::{Desired, Index, Node};

    #[test]
    fn one_node_that_may_have_kubernetes_keeps_its_ports_open() {
        let ports =
            |index: &Index| Vec::from_iter(index.snapshot().fleet.failsafe.ports.iter().map(|one| one.port));
        let (mut index, fleet) = (Index::default(), Fleet::default());
        let ports_without_kubernetes = Some(fleet.ports_without_kubernetes(Some(9444)));
        let listed = Desired { synced: true, fleet: Some(fleet), ..Desired::default() };
        index.update(Arc::new(Desired { ports_without_kubernetes, ..listed.clone() }));
        index.set_node("plain", Node { without_kubernetes: true, ..Node::default() });
        assert_eq!(ports(&index), [22, 9444]);
        index.set_node("unknown", Node::default());
        assert_eq!(ports(&index), [22, 10250, 6443, 9443]);
        index.remove_node("unknown");
        assert_eq!(ports(&index), [22, 9444]);
        index.update(Arc::new(listed));
        assert_eq!(ports(&index), [22, 10250, 6443, 9443]);
    }
}
