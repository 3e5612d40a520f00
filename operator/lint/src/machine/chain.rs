//! The enforced rules that a packet meets on one interface, across all filters and hooks.

use std::borrow::Cow;
use std::cell::OnceCell;

use sluice_policy::{
    Action, AttachMode, CLUSTER, Filter, Hook, LaterFragments, Match, Mode, PrefixSet, Rule,
};

use super::{Family, Interface, Machine};
use crate::direction::Direction;
use crate::match_space::{CASES, Case, MatchSpace, certain, of_rule};
use crate::warning::{Reason, Warning};

const DEFAULT: &str = "_default";
const ESTABLISHED: &str = "_established";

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
    pub rule: Cow<'a, Rule>,
    /// By [`Scope`].
    bounds: [OnceCell<Box<Bounds>>; 2],
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    AllPackets,
    /// Leaves out replies, later fragments and frames without IP.
    NewConnections,
}

/// The packets that a step may match, and those that it certainly matches.
pub struct Bounds {
    pub at_most: MatchSpace,
    pub at_least: MatchSpace,
}

impl<'a> Chain<'a> {
    pub fn of(machine: &Machine<'a>, interface: &Interface, direction: Direction) -> Chain<'a> {
        let mut filters: Vec<&Filter> = interface.filters.iter().map(|at| machine.filters[*at]).collect();
        filters.retain(|filter| filter.mode == Mode::Enforce && Direction::of(filter) == direction);
        filters.sort_by_key(|filter| interface.run_order(filter));
        Chain::new(interface, filters)
    }

    /// Returns the chain at the hook of `last`, up to that filter in any mode. `None` if the interface lacks it.
    pub fn up_to(last: &Filter, machine: &Machine<'a>, interface: &Interface) -> Option<Chain<'a>> {
        let mut filters: Vec<&Filter> = interface.filters.iter().map(|at| machine.filters[*at]).collect();
        let last = filters.remove(filters.iter().rposition(|filter| filter.object == last.object)?);
        filters.retain(|filter| {
            filter.mode == Mode::Enforce && interface.hook_of(filter) == interface.hook_of(last)
        });
        filters.retain(|filter| {
            interface.run_order(filter) <= interface.run_order(last) && last.attach != AttachMode::Offload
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
            let implied = |name: &str, action| {
                let (name, matches) = (name.to_owned(), Match::default());
                Cow::Owned(Rule { name, action, matches, ..Rule::allow_cluster(filter.hook) })
            };
            let first = filter.allow_established.then(|| implied(ESTABLISHED, Action::Pass));
            let last =
                (filter.default_action != Action::Next).then(|| implied(DEFAULT, filter.default_action));
            let rules = first.into_iter().chain(filter.rules.iter().map(Cow::Borrowed)).chain(last);
            let hook = interface.hook_of(filter);
            steps.extend(rules.map(|rule| Step { filter, hook, position, rule, bounds: Default::default() }));
        }
        steps
    }

    pub fn bounds(&self, scope: Scope) -> &Bounds {
        self.bounds[scope as usize].get_or_init(|| {
            let Rule { matches, later_fragments: later, .. } = &*self.rule;
            let (at_most, at_least) = match scope {
                Scope::AllPackets => (of_rule(matches, *later), certain(matches, *later)),
                Scope::NewConnections => (at_most(matches), at_least(matches)),
            };
            Box::new(Bounds {
                at_most,
                at_least: if self.is_established() { Default::default() } else { at_least },
            })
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
        matches!(self.rule.action, Action::Pass | Action::Drop) && self.rule.matches == Match::default()
    }

    /// Whether it matches every packet of an IP family.
    pub fn takes_a_family(&self) -> bool {
        let all = at_most(&Match::default());
        Family::ALL.iter().any(|family| {
            family.part(self.at_least()).zip(family.part(&all)).is_some_and(|(own, all)| own.covers(all))
        })
    }

    /// Returns the address field that names the other machines.
    pub fn peers(&self) -> Option<&PrefixSet> {
        Direction::of(self.filter).peers(&self.rule.matches)
    }

    /// Whether it applies only to listed machines.
    pub fn names_peers(&self) -> bool {
        let by_address = self.peers().is_some_and(|peers| {
            let has_all_v4 = peers.v4.iter().any(|prefix| prefix.prefix_len() == 0);
            let has_all_v6 = peers.v6.iter().any(|prefix| prefix.prefix_len() == 0);
            !peers.is_open() && !has_all_v4 && !has_all_v6
        });
        let macs = match Direction::of(self.filter) {
            Direction::Incoming => &self.rule.matches.source_macs,
            Direction::Outgoing => &self.rule.matches.destination_macs,
        };
        by_address || !macs.is_empty()
    }

    pub fn describe(&self) -> String {
        let filter = &self.filter.object.name;
        match self.rule.name.as_str() {
            DEFAULT => format!("the default action of {filter}"),
            ESTABLISHED => format!("allowEstablished of {filter}"),
            CLUSTER => format!("allowCluster of {filter}"),
            rule => format!("rule {rule} of {filter}"),
        }
    }

    /// `message` continues a sentence whose subject is the step.
    pub fn warning(&self, reason: Reason, message: String) -> (&'a Filter, Warning) {
        let warning = match self.is_default() {
            true => Warning { rule: None, reason, message: format!("defaultAction {message}") },
            false => Warning { rule: Some(self.rule.name.clone()), reason, message },
        };
        (self.filter, warning)
    }
}

pub fn at_most(matches: &Match) -> MatchSpace {
    with_transport_header(of_rule(matches, LaterFragments::NoMatch))
}

pub fn at_least(matches: &Match) -> MatchSpace {
    with_transport_header(certain(matches, LaterFragments::NoMatch))
}

/// Removes later fragments and frames without IP, which reach no port by themselves.
fn with_transport_header(mut space: MatchSpace) -> MatchSpace {
    for (case, product) in CASES.iter().zip(&mut space) {
        product.take_if(|_| !matches!(case, Case::V4 | Case::V6));
    }
    space
}
