//! Leaves out the policies whose XDP hook the CNI needs in order to start.

use std::borrow::Cow;

use sluice_index::{Class, uses_xdp};
use sluice_policy::{Interfaces, ObjectRef};
use sluice_problem::{Problem, Reason};

use super::classes::Planner;

impl Planner<'_> {
    /// Returns the class without the policies whose hook the CNI reserves, and records the reason for each.
    ///
    /// Unlike a missing capability, this also removes a version that the nodes already enforce. Their stored plan would otherwise
    /// take the hook after a reboot.
    pub(super) fn without_reserved_hooks<'c>(&mut self, key: &str, class: &'c Class) -> Cow<'c, Class> {
        if self.snapshot.cni.cilium.is_none() {
            return Cow::Borrowed(class);
        }
        // Returns false for an object that must not attach, and records the reason.
        let mut admit = |object: &ObjectRef, interfaces: &Interfaces| {
            let conflict = self.snapshot.cni.conflict(&object.kind, interfaces);
            let Some(conflict) = conflict.filter(|conflict| conflict.reserves_hook) else {
                return true;
            };
            self.fleet_plan.unfit.insert(
                (key.to_owned(), object.uid.clone()),
                Problem::new(Reason::CniConflict, format!("it is off the node: {}", conflict.message())),
            );
            false
        };
        let mut class = class.clone();
        class.filters.retain(|filter| !uses_xdp(filter) || admit(&filter.object, &filter.interfaces));
        class.balancers.retain(|chosen| admit(&chosen.balancer.object, &chosen.balancer.interfaces));
        Cow::Owned(class)
    }
}

#[cfg(test)]
mod tests {
    use sluice_index::{Capabilities, CiliumXdp, Snapshot};

    use super::super::capability_tests::{Operator, filter};
    use super::*;

    #[test]
    fn an_enforced_xdp_filter_makes_way_for_cilium_and_a_tc_filter_stays() {
        let mut operator = Operator::with(&[("a", Capabilities { tcx: true, ..Capabilities::default() })]);
        operator.save(&[filter("driver", "Xdp", 1), filter("stack", "TcIngress", 1)]);
        assert_eq!(operator.has("a").unwrap().len(), 2);
        let mut snapshot: Snapshot = operator.index.snapshot();
        snapshot.cni.cilium =
            CiliumXdp::of(&[("bpf-lb-acceleration".to_owned(), "native".to_owned())].into());
        operator.plan_snapshot(snapshot);
        assert_eq!(operator.has("a").unwrap(), ["stack 1"]);
        assert_eq!(
            operator.planned.unfit.values().map(|problem| problem.reason).collect::<Vec<_>>(),
            [Reason::CniConflict]
        );
    }
}
