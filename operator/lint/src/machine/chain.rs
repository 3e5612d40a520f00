//! The enforced rules that a packet meets on one interface, across all filters and hooks.

use std::cell::OnceCell;
use std::ops::Deref;

use sluice_policy::match_space::{MatchSpace, PacketKind};
use sluice_policy::{Action, AttachMode, Filter, Hook, LaterFragments, Match, Mode, PrefixSet, Rule};
use sluice_problem::Reason;

use super::{Interface, Machine};
use crate::bounds::Bounds;
use crate::direction::Direction;
use crate::warning::Warning;

const DEFAULT: &str = "_default";
const ESTABLISHED: &str = "_established";
/// Later fragments and frames without IP reach no port by themselves.
const WITH_TRANSPORT_HEADER: [PacketKind; 2] = [PacketKind::V4, PacketKind::V6];

pub struct Chain<'a> {
    pub interface: Interface,
    pub filters: Vec<&'a Filter>,
    /// The steps that can pass or drop a new connection.
    pub steps: Vec<Step<'a>>,
}

/// A rule, a default action or `allowEstablished`.
pub struct Step<'a> {
    pub filter: &'a Filter,
    /// The hook at which the filter runs on the chain's interface.
    pub hook: Hook,
    /// The filter's position in the chain.
    pub position: usize,
    pub rule: StepRule<'a>,
    /// Indexed by [`Scope`], and computed on first use.
    bounds: [OnceCell<Box<Bounds>>; 2],
}

/// Unlike a `Cow`, it takes no room for a whole rule.
pub enum StepRule<'a> {
    Written(&'a Rule),
    Implied(Box<Rule>),
}

impl Deref for StepRule<'_> {
    type Target = Rule;

    fn deref(&self) -> &Rule {
        match self {
            StepRule::Written(rule) => rule,
            StepRule::Implied(rule) => rule,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    AllPackets,
    /// Leaves out replies, later fragments and frames without IP.
    NewConnections,
}

impl<'a> Chain<'a> {
    pub fn of(machine: &Machine<'a>, interface: &Interface, direction: Direction) -> Chain<'a> {
        let mut filters: Vec<&Filter> =
            interface.filters.iter().map(|position| machine.filters[*position]).collect();
        filters.retain(|filter| filter.mode == Mode::Enforce && Direction::of(filter) == direction);
        filters.sort_by_key(|filter| interface.run_order(filter));
        Chain::new(interface, filters)
    }

    /// Returns the chain at the hook of `last`, up to that filter in any mode. `None` if the interface lacks it.
    pub fn up_to(last: &Filter, machine: &Machine<'a>, interface: &Interface) -> Option<Chain<'a>> {
        let mut filters: Vec<&Filter> =
            interface.filters.iter().map(|position| machine.filters[*position]).collect();
        let position = filters.iter().rposition(|filter| filter.object == last.object)?;
        let last = filters.remove(position);
        // An offloaded filter runs in the NIC, before any other filter can pass a packet.
        if last.attach == AttachMode::Offload {
            filters.clear();
        }
        filters.retain(|filter| {
            filter.mode == Mode::Enforce
                && interface.hook_of(filter) == interface.hook_of(last)
                && interface.run_order(filter) <= interface.run_order(last)
        });
        filters.sort_by_key(|filter| interface.run_order(filter));
        filters.push(last);
        Some(Chain::new(interface, filters))
    }

    /// Returns every step, including `allowEstablished` and the rules that only count.
    pub fn all_steps(&self) -> Vec<Step<'a>> {
        Step::all_of(&self.filters, &self.interface)
    }

    pub fn is_of_last_filter(&self, step: &Step) -> bool {
        step.position + 1 == self.filters.len()
    }

    /// Whether the step's packets escape the remaining steps of a chain at one hook.
    pub fn spares(&self, step: &Step) -> bool {
        step.rule.action == Action::Pass || (step.rule.action == Action::Next && self.is_of_last_filter(step))
    }

    fn new(interface: &Interface, filters: Vec<&'a Filter>) -> Chain<'a> {
        let mut steps = Step::all_of(&filters, interface);
        steps.retain(|step| step.affects_verdicts() && !step.is_established());
        Chain { interface: interface.clone(), filters, steps }
    }
}

impl<'a> Step<'a> {
    /// Returns the steps of these filters: `allowEstablished`, every rule and the default action.
    pub fn all_of(filters: &[&'a Filter], interface: &Interface) -> Vec<Step<'a>> {
        let mut steps = Vec::new();
        for (position, &filter) in filters.iter().enumerate() {
            let hook = interface.hook_of(filter);
            let mut add =
                |rule| steps.push(Step { filter, hook, position, rule, bounds: Default::default() });
            if filter.allow_established {
                add(unconditional_rule(ESTABLISHED, Action::Pass, filter.hook));
            }
            for rule in &filter.rules {
                add(StepRule::Written(rule));
            }
            if filter.default_action != Action::Next {
                add(unconditional_rule(DEFAULT, filter.default_action, filter.hook));
            }
        }
        steps
    }

    pub(crate) fn bounds(&self, scope: Scope) -> &Bounds {
        self.bounds[scope as usize].get_or_init(|| {
            let matches = &self.rule.matches;
            let mut bounds = match scope {
                Scope::AllPackets => Bounds::of(&self.rule),
                Scope::NewConnections => Bounds { at_most: at_most(matches), at_least: at_least(matches) },
            };
            // No packet is certain to belong to an established connection.
            if self.is_established() {
                bounds.at_least = MatchSpace::default();
            }
            Box::new(bounds)
        })
    }

    pub fn affects_verdicts(&self) -> bool {
        self.rule.mode == Mode::Enforce
            && !matches!(self.rule.action, Action::Count | Action::Mark(_) | Action::Shape(_))
    }

    pub fn is_established(&self) -> bool {
        self.rule.name == ESTABLISHED
    }

    /// Returns its packets if its sets hold every address.
    pub fn at_most(&self) -> &MatchSpace {
        &self.bounds(Scope::NewConnections).at_most
    }

    /// Returns its packets if its sets are empty.
    pub fn at_least(&self) -> &MatchSpace {
        &self.bounds(Scope::NewConnections).at_least
    }

    pub fn is_default(&self) -> bool {
        self.rule.name == DEFAULT
    }

    pub fn decides_everything(&self) -> bool {
        matches!(self.rule.action, Action::Pass | Action::Drop | Action::Reject)
            && self.rule.matches == Match::default()
    }

    /// Whether it matches every packet of an IP family.
    pub fn matches_whole_family(&self) -> bool {
        let everything = at_most(&Match::default());
        everything
            .parts()
            .any(|(kind, family)| self.at_least().part(kind).is_some_and(|matched| matched.covers(family)))
    }

    /// Returns the address field that names the other machines.
    pub fn peers(&self) -> Option<&PrefixSet> {
        Direction::of(self.filter).peers(&self.rule.matches)
    }

    /// Whether it applies only to listed machines.
    pub fn names_peers(&self) -> bool {
        self.rule.names_peers(self.filter.hook)
    }

    pub fn describe(&self) -> String {
        let filter = &self.filter.object.name;
        if let Some(field) = self.rule.cluster_field() {
            return format!("{field} of {filter}");
        }
        match self.rule.name.as_str() {
            DEFAULT => format!("the default action of {filter}"),
            ESTABLISHED => format!("allowEstablished of {filter}"),
            rule => format!("rule {rule} of {filter}"),
        }
    }

    /// `message` continues a sentence whose subject is the step.
    pub fn warning(&self, reason: Reason, message: String) -> (&'a Filter, Warning) {
        let warning = if self.is_default() {
            Warning { rule: None, reason, message: format!("defaultAction {message}") }
        } else {
            Warning { rule: Some(self.rule.name.clone()), reason, message }
        };
        (self.filter, warning)
    }
}

fn unconditional_rule(name: &str, action: Action, hook: Hook) -> StepRule<'static> {
    let rule = Rule { name: name.to_owned(), action, matches: Match::default(), ..Rule::allow_cluster(hook) };
    StepRule::Implied(Box::new(rule))
}

/// Returns the packets with a transport header that may match.
pub fn at_most(matches: &Match) -> MatchSpace {
    MatchSpace::at_most(matches, LaterFragments::NoMatch).restricted_to(&WITH_TRANSPORT_HEADER)
}

/// Returns the packets with a transport header that certainly match.
pub fn at_least(matches: &Match) -> MatchSpace {
    MatchSpace::at_least(matches, LaterFragments::NoMatch).restricted_to(&WITH_TRANSPORT_HEADER)
}
