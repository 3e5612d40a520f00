//! Finds an edit that would take a policy off an interface in favour of one that this node does not have. No I/O.

use std::collections::BTreeMap;

use sluice_datapath::{LocalInterface, missing_interfaces, selects};
use sluice_plan::{Interfaces, NodePlan, PolicyRef};
use sluice_problem::Problem;

use super::failure::PlanFailure;

/// Returns the reason to reject `next`. The operator then sends a plan with the running version of the policy that it names.
pub fn check(running: &NodePlan, next: &NodePlan, interfaces: &[LocalInterface]) -> Option<PlanFailure> {
    let running_selections: BTreeMap<_, _> =
        selections(running).map(|(policy, selection)| (&policy.uid, selection)).collect();
    for (policy, new) in selections(next) {
        if let Some(&old) = running_selections.get(&policy.uid)
            && old != new
            && let Some(problem) = newly_missing(old, new, interfaces)
        {
            return Some(PlanFailure {
                problem: problem.within(&object_path(policy)),
                policy: Some(policy.uid.clone()),
            });
        }
    }
    None
}

/// Returns `kind/namespace/name`, without the parts that are empty.
fn object_path(PolicyRef { kind, namespace, name, .. }: &PolicyRef) -> String {
    let mut parts = vec![kind.as_str(), namespace.as_str(), name.as_str()];
    parts.retain(|part| !part.is_empty());
    parts.join("/")
}

/// Returns each policy with its interface selector. It skips mitigations, which follow their protection. It also skips the
/// load balancers for which this node is only a backend, whose interfaces follow the routes.
fn selections(plan: &NodePlan) -> impl Iterator<Item = (&PolicyRef, &Interfaces)> {
    let filters = plan.filters.parts.iter().filter(|part| part.policy.kind != "XdpMitigation");
    let balancers = plan.balancers.parts.iter().filter(|part| part.balances);
    filters
        .map(|part| (&part.policy, &part.interfaces))
        .chain(balancers.map(|part| (&part.policy, &part.interfaces)))
}

/// Returns the problem if `new` gives up an interface of `old` and names one that the node lacks.
///
/// A name that was already missing does not count, because a list may hold the names of several kinds of nodes.
fn newly_missing(old: &Interfaces, new: &Interfaces, interfaces: &[LocalInterface]) -> Option<Problem> {
    let loses_interface =
        interfaces.iter().any(|interface| selects(old, interface) && !selects(new, interface));
    if !loses_interface {
        return None;
    }

    let problems =
        |selection| Vec::from_iter(missing_interfaces(selection, interfaces).iter().map(Problem::from));
    let old_problems = problems(old);
    let selects_any = interfaces.iter().any(|interface| selects(new, interface));
    problems(new).into_iter().find(|problem| !selects_any || !old_problems.contains(problem))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_edit_that_trades_an_interface_for_a_missing_one_is_rejected() {
        let local = |name: &str| LocalInterface { name: name.to_owned(), ..LocalInterface::default() };
        let wanted = |text: &str| {
            let (patterns, names) = text.split(' ').map(str::to_owned).partition(|name| name.contains('*'));
            Interfaces { names, patterns, ..Interfaces::default() }
        };
        for (old, new, is_rejected) in [
            ("eth0", "eht0", true),
            ("eth0", "eht*", true),
            ("eth0 eth1", "eth0 eht1", true),
            ("eth0 ens3", "ens3", true),
            ("eth0", "eth1", false),
            ("eth0", "eth0 eht0", false),
            ("eth0 eth1 ens3", "eth0 ens3", false),
            ("eht0", "eht1", false),
        ] {
            let found = newly_missing(&wanted(old), &wanted(new), &["eth0", "eth1"].map(local));
            assert_eq!(found.is_some(), is_rejected, "{old} to {new}");
        }
    }
}
