//! Leaves out the mitigations that a class has no room for, so that they never displace another policy.

use std::borrow::Cow;
use std::collections::BTreeSet;

use sluice_crds::Kind;
use sluice_index::{Capabilities, Class};
use sluice_policy::Filter;

use super::capabilities::MissingCapability;
use super::classes::Planner;

impl Planner<'_> {
    /// Returns the class with the mitigations that fit, the oldest first, and records why the others do not.
    pub(super) fn fit_mitigations<'c>(&mut self, key: &str, class: &'c Class) -> Cow<'c, Class> {
        let is_mitigation = |filter: &Filter| filter.object.kind == Kind::XdpMitigation.name();
        let (mitigations, filters): (Vec<_>, Vec<_>) =
            class.filters.iter().cloned().partition(|filter| is_mitigation(filter));
        if mitigations.is_empty() {
            return Cow::Borrowed(class);
        }
        let kinds: BTreeSet<Capabilities> = class.nodes.iter().map(|node| self.capabilities(node)).collect();
        if self.left_out(class, &kinds).is_empty() {
            return Cow::Borrowed(class);
        }
        let mut fitted = Class { filters, ..class.clone() };
        let without_any = self.left_out(&fitted, &kinds);
        for mitigation in mitigations {
            let uid = mitigation.object.uid.clone();
            fitted.filters.push(mitigation);
            let is_new =
                |missing: &MissingCapability| without_any.iter().all(|known| known.uid != missing.uid);
            if let Some(missing) = self.left_out(&fitted, &kinds).into_iter().find(is_new) {
                fitted.filters.pop();
                let message = format!("it cannot be added to the node's other policies: {}", missing.message);
                self.fleet_plan.unfit.insert((key.to_owned(), uid), (missing.reason.to_owned(), message));
            }
        }
        Cow::Owned(fitted)
    }

    /// Returns the policies that nodes with these capabilities could not load.
    fn left_out(&self, class: &Class, kinds: &BTreeSet<Capabilities>) -> Vec<MissingCapability> {
        kinds.iter().flat_map(|capabilities| self.reduce(class, capabilities).missing).collect()
    }
}
