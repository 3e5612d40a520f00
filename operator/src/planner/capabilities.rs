//! Checks a class's plan against a node's advertised capabilities before the plan is sent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sluice_compile::CompileError;
use sluice_index::{Capabilities, Class};
use sluice_plan::{NodePlan, PolicyRef};
use sluice_policy::{Action, Filter, Hook, ObjectRef};
use sluice_problem::{Problem, Reason};
use sluice_sets::Contents;

/// Why a node's plan is not its class's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DegradedPlan {
    /// The objects that the node cannot load. Never empty.
    pub missing: Arc<[MissingCapability]>,
    pub frozen: Frozen,
}

/// The part of its plan that a node keeps as it is, because it cannot load even the policies that it runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frozen {
    Nothing,
    /// Everything but the load balancers, which have these uids.
    Filters {
        balancers: Arc<BTreeSet<String>>,
    },
    Everything,
}

/// An object that a node cannot load.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingCapability {
    pub uid: String,
    pub reason: Reason,
    pub message: String,
}

impl DegradedPlan {
    /// Returns the problem if the newest version of a policy is withheld from the node.
    pub fn of_policy(&self, uid: &str) -> Option<Problem> {
        if let Frozen::Filters { balancers } = &self.frozen
            && balancers.contains(uid)
        {
            return None;
        }
        let own = self.missing.iter().find(|missing| missing.uid == uid);
        own.map(MissingCapability::problem).or_else(|| self.of_all())
    }

    /// Returns the problem that applies to every change of the frozen part.
    pub fn of_all(&self) -> Option<Problem> {
        if self.frozen == Frozen::Nothing {
            return None;
        }
        self.missing.first().map(MissingCapability::problem)
    }
}

impl MissingCapability {
    pub fn problem(&self) -> Problem {
        Problem::new(self.reason, self.message.clone())
    }
}

/// A compile error means that an object exceeds a limit that applies to every node.
impl From<&CompileError> for MissingCapability {
    fn from(error: &CompileError) -> MissingCapability {
        MissingCapability {
            uid: error.object().uid.clone(),
            reason: Reason::Invalid,
            message: error.to_string(),
        }
    }
}

/// Contents of address sets, by name.
pub type Sets = BTreeMap<String, Arc<Contents>>;

/// Returns the total weight of the named sets.
pub fn weight<'a>(names: impl IntoIterator<Item = &'a String>, sets: &Sets) -> u64 {
    names.into_iter().filter_map(|name| sets.get(name)).map(|contents| contents.addresses.weight()).sum()
}

/// Returns the first object of a class's plan that a node cannot load.
pub fn missing_capability(
    class: &Class,
    plan: &NodePlan,
    sets: &Sets,
    node: &Capabilities,
) -> Option<MissingCapability> {
    if !node.tcx
        && let Some(missing) = class.filters.iter().find_map(|filter| needs_tcx(filter))
    {
        return Some(missing);
    }
    too_many_rules(plan, node.entries)
        .or_else(|| too_many_prefixes(class, plan, sets, node.set_prefixes))
        .or_else(|| without_contents(class, plan, sets))
}

/// Names the first filter that uses a set whose contents are not loaded.
///
/// An agent loads a plan only with all of its sets. The contents of unused sets are not committed, so a restarted operator
/// must read them again.
fn without_contents(class: &Class, plan: &NodePlan, sets: &Sets) -> Option<MissingCapability> {
    let missing = plan.sets.iter().find(|name| !sets.contains_key(*name))?;
    let filter = class.filters.iter().find(|filter| filter.sets().any(|name| name == missing))?;
    let message = format!(
        "XdpFilter/{}: uses the set \"{missing}\", which has not been loaded since the operator started: check its \
         status, or recreate it if it was deleted",
        filter.object.name
    );
    Some(MissingCapability { uid: filter.object.uid.clone(), reason: Reason::UnknownSet, message })
}

fn needs_tcx(filter: &Filter) -> Option<MissingCapability> {
    let marks = || filter.rules.iter().any(|rule| matches!(rule.action, Action::Mark(_)));
    let (reason, feature, fix) = match filter.hook {
        Hook::TcIngress => (Reason::HookRefused, "attach.hook TcIngress", "use hook Xdp"),
        Hook::TcEgress => (Reason::HookRefused, "attach.hook TcEgress", "use hook Xdp"),
        Hook::Xdp if marks() => (Reason::MarksRefused, "action Mark", "remove the Mark rules"),
        Hook::Xdp => return None,
    };
    let message = format!(
        "XdpFilter/{}: {feature} needs tcx (Linux 6.6 or later), which this node's kernel lacks: {fix}, or select \
         other nodes",
        filter.object.name
    );
    Some(MissingCapability { uid: filter.object.uid.clone(), reason, message })
}

/// Names the first filter whose entries end beyond the node's limit. The message is the compiler's for its own limit.
fn too_many_rules(plan: &NodePlan, limit: u64) -> Option<MissingCapability> {
    let part = plan.filters.parts.iter().find(|part| u64::from(part.end) > limit)?;
    let total = usize::from(plan.filters.parts.last()?.end);
    let PolicyRef { kind, namespace, name, uid, generation, .. } = part.policy.clone();
    let object = Box::new(ObjectRef { kind, namespace, name, uid: uid.clone(), generation });
    let error = CompileError::TooManyEntries { object, total, limit: limit as usize };
    Some(MissingCapability { uid, reason: Reason::TooManyRules, message: error.to_string() })
}

/// Names the first filter, in evaluation order, whose sets bring the node over the limit.
fn too_many_prefixes(class: &Class, plan: &NodePlan, sets: &Sets, limit: u64) -> Option<MissingCapability> {
    let total = weight(&plan.sets, sets);
    if total <= limit {
        return None;
    }
    let parts = plan.filters.parts.iter().map(|part| &part.policy.uid);
    let mut filters = parts.filter_map(|uid| class.filters.iter().find(|filter| filter.object.uid == *uid));
    let mut used_sets = BTreeSet::new();
    let first_over_limit = filters.find(|filter| {
        used_sets.extend(filter.sets());
        weight(used_sets.iter().copied(), sets) > limit
    })?;
    let message = format!(
        "XdpFilter/{}: brings the node to {total} prefixes of address sets (an IPv6 prefix counts as six), and the \
         limit is {limit}: shorten the lists, give the agent more memory, or select fewer nodes",
        first_over_limit.object.name
    );
    Some(MissingCapability {
        uid: first_over_limit.object.uid.clone(),
        reason: Reason::TooManyPrefixes,
        message,
    })
}
