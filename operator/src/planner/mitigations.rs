//! Leaves out the mitigations that a class has no room for, so that they never displace another policy.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use sluice_crds::Kind;
use sluice_index::{Capabilities, Class};
use sluice_policy::Filter;

use super::capabilities::MissingCapability;
use super::classes::Planner;

/// The policies that each kind of node could not load.
type LeftOut = BTreeMap<Capabilities, Vec<MissingCapability>>;

impl Planner<'_> {
    /// Returns the class with the mitigations that fit, the oldest first, and records why the others do not.
    ///
    /// A mitigation that only some nodes cannot load stays in the class. Those nodes then get a plan without it.
    pub(super) fn fit_mitigations<'c>(&mut self, key: &str, class: &'c Class) -> Cow<'c, Class> {
        let is_mitigation = |filter: &Filter| filter.object.kind == Kind::XdpMitigation.name();
        let (mitigations, filters): (Vec<_>, Vec<_>) =
            class.filters.iter().cloned().partition(|filter| is_mitigation(filter));
        if mitigations.is_empty() {
            return Cow::Borrowed(class);
        }

        let kinds: BTreeSet<Capabilities> = class.nodes.iter().map(|node| self.capabilities(node)).collect();
        if self.left_out(class, &kinds).values().all(Vec::is_empty) {
            return Cow::Borrowed(class);
        }

        let mut fitted = Class { filters, ..class.clone() };
        let mut before = self.left_out(&fitted, &kinds);
        for mitigation in mitigations {
            let uid = mitigation.object.uid.clone();
            fitted.filters.push(mitigation);
            let after = self.left_out(&fitted, &kinds);
            match self.obstacle(class, &uid, &before, &after) {
                None => before = after,
                Some(missing) => {
                    fitted.filters.pop();
                    let message =
                        format!("it cannot be added to the node's other policies: {}", missing.message);
                    self.fleet_plan.unfit.insert((key.to_owned(), uid), (missing.reason.to_owned(), message));
                }
            }
        }
        Cow::Owned(fitted)
    }

    /// Returns the policies of the class that each kind of node cannot load.
    pub(super) fn left_out(&self, class: &Class, kinds: &BTreeSet<Capabilities>) -> LeftOut {
        kinds.iter().map(|kind| (*kind, self.reduce(class, kind).missing)).collect()
    }

    /// Returns the reason to withhold a mitigation from the whole class. `before` and `after` are without and with it.
    fn obstacle(
        &self,
        class: &Class,
        uid: &str,
        before: &LeftOut,
        after: &LeftOut,
    ) -> Option<MissingCapability> {
        let lacks = |left_out: &LeftOut, kind: &Capabilities, uid: &str| {
            left_out[kind].iter().any(|missing| missing.uid == uid)
        };
        let mut own_lack = None;
        for (kind, all_missing) in after {
            for missing in all_missing.iter().filter(|missing| !lacks(before, kind, &missing.uid)) {
                let displaces_another_policy = missing.uid != uid;
                if displaces_another_policy {
                    return Some(missing.clone());
                }
                own_lack.get_or_insert(missing);
            }
        }
        let own_lack = own_lack?;

        let fits_no_node = after.keys().all(|kind| lacks(after, kind, uid));
        // A node that has a filter and can no longer load it would keep its whole previous plan.
        let unable_nodes = class.nodes.iter().filter(|node| lacks(after, &self.capabilities(node), uid));
        if fits_no_node || self.any_may_enforce(unable_nodes, uid) { Some(own_lack.clone()) } else { None }
    }

    /// True if the committed plan of one of the nodes has the filter, or is unknown.
    fn any_may_enforce<'n>(&self, nodes: impl Iterator<Item = &'n String>, uid: &str) -> bool {
        let keys: BTreeSet<_> = nodes.filter_map(|node| self.committed.node_class.get(node)).collect();
        keys.into_iter().any(|key| {
            let plan = self.committed.classes.get(key).and_then(|plan| self.committed.decode_plan(plan));
            plan.is_none_or(|plan| plan.filters.parts.iter().any(|part| part.policy.uid == uid))
        })
    }
}
