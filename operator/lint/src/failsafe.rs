//! Warns about rules that cannot act on some of their packets, because the failsafe passes those first.

mod classes;

use std::net::IpAddr;

use sluice_plan::FailsafeEntry;
use sluice_policy::match_space::{Field, MatchSpace, PacketKind};
use sluice_policy::{Action, Filter, Mode, PrefixSet, Rule};
use sluice_problem::Reason;

use crate::allow_list::drops_everything;
use crate::bounds::Bounds;
use crate::context::LintContext;
use crate::direction::Direction;
use crate::traffic_class::TrafficClass;
use crate::warning::Warning;

/// `bounds` has the packets of each rule. Default actions get no warning, because they are meant to spare the failsafe.
pub(crate) fn warnings(filter: &Filter, bounds: &[Bounds], context: &LintContext) -> Vec<Warning> {
    if filter.mode == Mode::Audit {
        return Vec::new();
    }
    let exempt = ExemptTraffic::new(context, Direction::of(filter));
    let mut decided_earlier = Vec::new();
    let mut warnings = Vec::new();
    for (rule, bounds) in filter.rules.iter().zip(bounds) {
        if rule.mode == Mode::Enforce
            && let Some(verb) = verb(rule.action)
        {
            let missed = exempt.missed_by(filter, rule, bounds);
            warnings.extend(warning(rule, verb, &missed, &decided_earlier));
        }
        warnings.extend(open_to_everybody(filter, rule, context));
        if !rule.continues() {
            decided_earlier.push(&bounds.at_least);
        }
    }
    warnings
}

/// Warns if an allow-list opens a port to some sources, and only its default action would close it to the others.
fn open_to_everybody(filter: &Filter, rule: &Rule, context: &LintContext) -> Option<Warning> {
    let is_allow_list = Direction::of(filter) == Direction::Incoming && filter.default_action.drops();
    if !is_allow_list || !rule.names_peers(filter.hook) {
        return None;
    }
    let decides_for_others = |other: &Rule, entry: &FailsafeEntry| {
        !other.names_peers(filter.hook)
            && (other.opens(entry.protocol, entry.port) || other.closes(entry.protocol, entry.port))
    };
    let entry = context.failsafe.ports.iter().find(|entry| {
        entry.is_open_to_everybody()
            && rule.opens(entry.protocol, entry.port)
            && !filter.rules.iter().any(|other| decides_for_others(other, entry))
    })?;
    let message = format!(
        "opens port {} to some sources, but the failsafe opens it to all: to close it to the others, add a Drop rule for the port \
         after this rule",
        entry.port
    );
    Some(Warning { rule: Some(rule.name.clone()), reason: Reason::ShadowedByFailsafe, message })
}

/// The traffic that the failsafe passes in one direction.
struct ExemptTraffic<'a> {
    context: &'a LintContext<'a>,
    direction: Direction,
    of_network: Vec<TrafficClass>,
    /// It begins with the classes of the failsafe ports, in their order.
    of_node: Vec<TrafficClass>,
}

impl<'a> ExemptTraffic<'a> {
    fn new(context: &'a LintContext<'a>, direction: Direction) -> ExemptTraffic<'a> {
        ExemptTraffic {
            context,
            direction,
            of_network: classes::network_classes(context.failsafe),
            of_node: classes::node_classes(context.failsafe, direction),
        }
    }

    /// Returns the exempt classes on which the rule is meant to act.
    fn missed_by(&self, filter: &Filter, rule: &Rule, bounds: &Bounds) -> Vec<&TrafficClass> {
        let mut missed: Vec<&TrafficClass> =
            self.of_network.iter().filter(|class| is_aimed_at(rule, bounds, class, &[])).collect();
        if !self.can_match_node(rule) {
            return missed;
        }

        let node_field = match self.direction {
            Direction::Incoming => Field::Destination,
            Direction::Outgoing => Field::Source,
        };
        for (position, class) in self.of_node.iter().enumerate() {
            let is_missed = match self.context.failsafe.ports.get(position) {
                // Rules are meant to spare the sources that a port lists.
                Some(entry) if !entry.sources.is_empty() => {
                    matches_only(&bounds.at_least, &class.packets, &[node_field])
                }
                Some(entry)
                    if !entry.is_open_to_everybody() || filter.applies_at_failsafe(rule, entry.port) =>
                {
                    false
                }
                Some(_) | None => is_aimed_at(rule, bounds, class, &[node_field]),
            };
            if is_missed {
                missed.push(class);
            }
        }
        missed
    }

    fn can_match_node(&self, rule: &Rule) -> bool {
        let local_addresses = match self.direction {
            Direction::Incoming => &rule.matches.destinations,
            Direction::Outgoing => &rule.matches.sources,
        };
        let Some(local_addresses) = local_addresses else { return true };
        self.context.node_addresses.iter().any(|address| certainly_holds(local_addresses, *address))
    }
}

/// Returns the action's verb for a message, or `None` for an action that the failsafe does not defeat.
fn verb(action: Action) -> Option<&'static str> {
    match action {
        Action::Pass | Action::Next => None,
        Action::Drop | Action::Reject => Some("drop"),
        Action::Count => Some("count"),
        Action::Challenge => Some("challenge"),
        Action::RateLimit(_) => Some("limit"),
        Action::Mark(_) => Some("mark"),
        Action::Redirect(_) => Some("redirect"),
        Action::Shape(_) => Some("shape"),
    }
}

/// Returns the warning about the `missed` classes. It omits those that an earlier rule decides completely.
fn warning(
    rule: &Rule,
    verb: &str,
    missed: &[&TrafficClass],
    decided_earlier: &[&MatchSpace],
) -> Option<Warning> {
    let mut names = Vec::new();
    for class in missed {
        if !decided_earlier.iter().any(|packets| packets.covers(&class.packets)) {
            names.push(class.name.as_str());
        }
    }
    names.dedup();
    if names.is_empty() {
        return None;
    }
    let fix = if drops_everything(rule) { "; replace this rule with defaultAction: Drop" } else { "" };
    let message = format!("does not {verb} {}: that is failsafe traffic{fix}", names.join(", "));
    Some(Warning { rule: Some(rule.name.clone()), reason: Reason::ShadowedByFailsafe, message })
}

/// Whether the rule is meant to act on the class: it matches nothing else, or it drops all of the class.
///
/// Other broad rules do not count. A limit or a counter for all of UDP works as intended although it misses DHCP.
fn is_aimed_at(rule: &Rule, bounds: &Bounds, class: &TrafficClass, ignored: &[Field]) -> bool {
    matches_only(&bounds.at_least, &class.packets, ignored)
        || (rule.action.drops() && matches_all(&bounds.at_least, &class.packets, ignored))
}

/// Whether a rule matches all of the class in some address family.
fn matches_all(rule: &MatchSpace, class: &MatchSpace, ignored: &[Field]) -> bool {
    class.parts().any(|(kind, class)| rule.part(kind).is_some_and(|rule| rule.covers_except(class, ignored)))
}

/// Whether a rule matches some of the class and nothing else. Later fragments do not count, because the failsafe never passes them.
fn matches_only(rule: &MatchSpace, class: &MatchSpace, ignored: &[Field]) -> bool {
    let mut matches_some = false;
    for kind in PacketKind::WITHOUT_LATER_FRAGMENTS {
        let Some(rule) = rule.part(kind) else { continue };
        if !class.part(kind).is_some_and(|class| class.covers_except(rule, ignored)) {
            return false;
        }
        matches_some = true;
    }
    matches_some
}

/// Whether the address matches even if the named sets are empty.
fn certainly_holds(set: &PrefixSet, address: IpAddr) -> bool {
    let is_listed = match address {
        IpAddr::V4(address) => set.v4.iter().any(|prefix| prefix.contains(&address)),
        IpAddr::V6(address) => set.v6.iter().any(|prefix| prefix.contains(&address)),
    };
    let is_excepted = match address {
        IpAddr::V4(address) => set.except_v4.iter().any(|prefix| prefix.contains(&address)),
        IpAddr::V6(address) => set.except_v6.iter().any(|prefix| prefix.contains(&address)),
    };
    (set.is_open() || is_listed) && !is_excepted
}
