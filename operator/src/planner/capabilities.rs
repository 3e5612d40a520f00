//! Checks a class's plan against a node's advertised capabilities before the plan is sent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sluice_compile::CompileError;
use sluice_crds::reason;
use sluice_index::{Capabilities, Class, ObjectKey};
use sluice_plan::{BalancerSettings, Balancers, Format, NodePlan, PolicyRef, Probe, Schema, Section};
use sluice_policy::{Action, AttachMode, Filter, Hook, ObjectRef, Rule};
use sluice_sets::Contents;

/// Why a node's plan is not its class's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DegradedPlan {
    /// The objects that the node cannot load. Never empty.
    pub missing: Arc<[MissingCapability]>,
    /// The node keeps its previous filters, because they may include an earlier version of a missing object. Otherwise it
    /// gets a plan without the missing objects.
    pub keeps_previous: bool,
    /// The node gets the current balancers, even if it keeps its previous filters.
    pub updates_balancers: bool,
}

/// An object that a node cannot load.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingCapability {
    pub uid: String,
    pub reason: &'static str,
    pub message: String,
}

impl DegradedPlan {
    /// Returns the reason and the message if the newest version of a filter is withheld from the node.
    pub fn of_filter(&self, uid: &str) -> Option<(String, String)> {
        self.of_missing_object(uid).or_else(|| self.of_all())
    }

    /// Like `of_filter`, for a balancer. It also applies if the node runs the balancer but gets no backend updates.
    pub fn of_balancer(&self, uid: &str) -> Option<(String, String)> {
        match self.of_missing_object(uid) {
            None if !self.updates_balancers => self.of_all(),
            withheld => withheld,
        }
    }

    fn of_missing_object(&self, uid: &str) -> Option<(String, String)> {
        self.missing.iter().find(|missing| missing.uid == uid).map(MissingCapability::to_pair)
    }

    /// Returns the reason and the message that apply to every change if the node keeps its previous plan.
    pub fn of_all(&self) -> Option<(String, String)> {
        if !self.keeps_previous {
            return None;
        }
        self.missing.first().map(MissingCapability::to_pair)
    }
}

impl MissingCapability {
    pub fn unreadable(uid: &str, key: &ObjectKey) -> MissingCapability {
        let message = format!(
            "{key}: another release stored this object, and this operator cannot read it; the node keeps its previous plan \
             until the object is changed or deleted"
        );
        MissingCapability { uid: uid.to_owned(), reason: reason::UNKNOWN_SCHEMA, message }
    }

    pub fn to_pair(&self) -> (String, String) {
        (self.reason.to_owned(), self.message.clone())
    }
}

/// A compile error means that an object exceeds a limit that applies to every node.
impl From<&CompileError> for MissingCapability {
    fn from(error: &CompileError) -> MissingCapability {
        MissingCapability {
            uid: error.object().uid.clone(),
            reason: reason::INVALID,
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
    let format = node.format();
    let filters = || class.filters.iter();
    if !node.tcx
        && let Some(missing) = filters().find_map(|filter| needs_tcx(filter))
    {
        return Some(missing);
    }
    filters()
        .find_map(|filter| unreadable_confirm_timeout(filter, node.schema))
        .or_else(|| filters().find_map(|filter| unreadable_patterns(filter, format)))
        .or_else(|| filters().find_map(|filter| unreadable_steering(filter, format)))
        .or_else(|| filters().find_map(|filter| unreadable_defences(filter, format)))
        .or_else(|| filters().find_map(|filter| lacks_incoming_flows(filter, format)))
        .or_else(|| too_many_rules(plan, node.entries))
        .or_else(|| too_many_prefixes(class, plan, sets, node.set_prefixes))
        .or_else(|| without_contents(class, plan, sets))
        .or_else(|| unreadable_balancer(&plan.balancers, format))
        .or_else(|| too_many_balancers(class, format))
}

/// Names the youngest load balancer if an agent of release 0.3.0 or earlier would reject the plan for their number.
fn too_many_balancers(class: &Class, format: Format) -> Option<MissingCapability> {
    const LIMIT: usize = 256;
    if class.balancers.len() <= LIMIT {
        return None;
    }
    let (reason, lack) = lack_of(Section::Services, format)?;
    let youngest = class.balancers.iter().max_by_key(|chosen| chosen.balancer.created)?;
    let ObjectRef { kind, namespace, name, uid, .. } = &youngest.balancer.object;
    let message = format!(
        "{kind}/{namespace}/{name}: more than {LIMIT} load balancers need {lack}: upgrade the agent, or select other nodes"
    );
    Some(MissingCapability { uid: uid.clone(), reason, message })
}

pub fn reads_balancing(format: Format) -> bool {
    lack_of(Section::Balancing, format).is_none()
}

/// Returns the reason and the missing piece if a node that reads `format` cannot read the section.
fn lack_of(section: Section, format: Format) -> Option<(&'static str, String)> {
    if format.schema < Schema::V4 {
        let lack = format!("plan encoding {}, and this node's agent reads {}", Schema::V4, format.schema);
        return Some((reason::UNKNOWN_SCHEMA, lack));
    }
    if format.sections.contains(section) {
        return None;
    }
    Some((
        reason::UNKNOWN_SECTION,
        format!("the plan section {section}, which this node's agent cannot read"),
    ))
}

/// Refuses a filter with patterns if the agent cannot read them. Without its patterns, a rule would match too much.
fn unreadable_patterns(filter: &Filter, format: Format) -> Option<MissingCapability> {
    let rule = filter.rules.iter().find(|rule| rule.matches.patterns.has_programs())?;
    let (reason, lack) = lack_of(Section::Patterns, format)?;
    let ObjectRef { kind, name, uid, .. } = &filter.object;
    let message = format!(
        "{kind}/{name}: rule {} uses dns, p0f, pcap or queues, which needs {lack}: upgrade the agent, or select other nodes",
        rule.name
    );
    Some(MissingCapability { uid: uid.clone(), reason, message })
}

/// An agent without the section would treat Redirect and Shape as Next, and enforce nothing of an offloaded filter.
fn unreadable_steering(filter: &Filter, format: Format) -> Option<MissingCapability> {
    let has = |is_wanted: fn(Action) -> bool| filter.rules.iter().any(|rule| is_wanted(rule.action));
    let features = [
        (has(|action| matches!(action, Action::Redirect(_))), "action Redirect"),
        (has(|action| matches!(action, Action::Shape(_))), "action Shape"),
        (!filter.steering.is_empty(), "steering"),
        (filter.attach == AttachMode::Offload, "attach.mode Offload"),
    ];
    let (_, feature) = features.into_iter().find(|(is_used, _)| *is_used)?;
    let (reason, lack) = lack_of(Section::Steering, format)?;
    let ObjectRef { kind, name, uid, .. } = &filter.object;
    let message = format!("{kind}/{name}: {feature} needs {lack}: upgrade the agent, or select other nodes");
    Some(MissingCapability { uid: uid.clone(), reason, message })
}

/// An older agent would ignore `connection` and so drop the node's own traffic. It would treat Challenge as Next.
fn unreadable_defences(filter: &Filter, format: Format) -> Option<MissingCapability> {
    let is_defence =
        |rule: &&Rule| rule.action == Action::Challenge || rule.matches.patterns.connection.is_some();
    let rule = filter.rules.iter().find(is_defence)?;
    let (reason, lack) = lack_of(Section::Defences, format)?;
    let ObjectRef { kind, name, uid, .. } = &filter.object;
    let message = format!(
        "{kind}/{name}: rule {} uses Challenge or connection, which needs {lack}: upgrade the agent, or select other nodes",
        rule.name
    );
    Some(MissingCapability { uid: uid.clone(), reason, message })
}

/// An older agent would find no reply among the outgoing packets, and so drop the answers of the node's servers.
fn lacks_incoming_flows(filter: &Filter, format: Format) -> Option<MissingCapability> {
    if filter.hook != Hook::TcEgress || !filter.allow_established {
        return None;
    }
    let (reason, lack) = lack_of(Section::IncomingFlows, format)?;
    let ObjectRef { kind, name, uid, .. } = &filter.object;
    let message = format!(
        "{kind}/{name}: allowEstablished with hook TcEgress needs {lack}: upgrade the agent, or select other nodes"
    );
    Some(MissingCapability { uid: uid.clone(), reason, message })
}

/// Returns the first balancer that would mishandle packets on a node that reads `format`.
pub fn unreadable_balancer(balancers: &Balancers, format: Format) -> Option<MissingCapability> {
    let (reason, lack) = lack_of(Section::Balancing, format)?;
    let part = balancers.parts.iter().find(|part| part.settings.is_required())?;
    let PolicyRef { kind, namespace, name, uid, .. } = &part.policy;
    let feature = required_feature(&part.settings);
    let message = format!(
        "{kind}/{namespace}/{name}: {feature} needs {lack}: upgrade the agent, or select other nodes"
    );
    Some(MissingCapability { uid: uid.clone(), reason, message })
}

/// Names the first feature that makes the settings required.
fn required_feature(settings: &BalancerSettings) -> &'static str {
    let features = [
        (settings.is_service, "balancing for a Service"),
        (settings.is_gue, "the GUE tunnel"),
        (settings.has_client_affinity, "client affinity"),
        (settings.mixes_families, "a backend of another IP family than its VIP"),
        (settings.probe != Probe::Tcp, "an HTTP, gRPC or UDP health check"),
        (!settings.end_ports.is_empty(), "a port range"),
    ];
    features.into_iter().find(|(is_used, _)| *is_used).map_or("one of its settings", |(_, name)| name)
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
    Some(MissingCapability { uid: filter.object.uid.clone(), reason: reason::UNKNOWN_SET, message })
}

fn needs_tcx(filter: &Filter) -> Option<MissingCapability> {
    let marks = || filter.rules.iter().any(|rule| matches!(rule.action, Action::Mark(_)));
    let (reason, feature, fix) = match filter.hook {
        Hook::TcIngress => (reason::HOOK_REFUSED, "attach.hook TcIngress", "use hook Xdp"),
        Hook::TcEgress => (reason::HOOK_REFUSED, "attach.hook TcEgress", "use hook Xdp"),
        Hook::Xdp if marks() => (reason::MARKS_REFUSED, "action Mark", "remove the Mark rules"),
        Hook::Xdp => return None,
    };
    let message = format!(
        "XdpFilter/{}: {feature} needs tcx (Linux 6.6 or later), which this node's kernel lacks: {fix}, or select \
         other nodes",
        filter.object.name
    );
    Some(MissingCapability { uid: filter.object.uid.clone(), reason, message })
}

/// Plan encodings before 3 cannot represent `rollout.confirmTimeout`.
fn unreadable_confirm_timeout(filter: &Filter, reads: Schema) -> Option<MissingCapability> {
    let has_timeout = filter.rollout.as_ref().is_some_and(|rollout| rollout.confirm_timeout.is_some());
    if !has_timeout || reads >= Schema::V3 {
        return None;
    }
    let message = format!(
        "XdpFilter/{}: rollout.confirmTimeout needs plan encoding {}, and this node's agent reads {reads}: upgrade \
         the agent, remove the field, or select other nodes",
        filter.object.name,
        Schema::V3,
    );
    Some(MissingCapability { uid: filter.object.uid.clone(), reason: reason::UNKNOWN_SCHEMA, message })
}

/// Names the first filter whose entries end beyond the node's limit. The message is the compiler's for its own limit.
fn too_many_rules(plan: &NodePlan, limit: u64) -> Option<MissingCapability> {
    let part = plan.filters.parts.iter().find(|part| u64::from(part.end) > limit)?;
    let total = usize::from(plan.filters.parts.last()?.end);
    let PolicyRef { kind, namespace, name, uid, generation, .. } = part.policy.clone();
    let object = Box::new(ObjectRef { kind, namespace, name, uid: uid.clone(), generation });
    let error = CompileError::TooManyEntries { object, total, limit: limit as usize };
    Some(MissingCapability { uid, reason: reason::TOO_MANY_RULES, message: error.to_string() })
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
        reason: reason::TOO_MANY_PREFIXES,
        message,
    })
}
