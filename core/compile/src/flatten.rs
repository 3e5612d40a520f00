//! All filters of a node as one ordered list of entries.

use std::collections::BTreeSet;

use sluice_abi::{
    DEFAULT_ENTRY, ESTABLISHED_ENTRY, Entry, EntryAction, MALFORMED_ENTRY, MAX_CHECKED_RULES, MAX_ENTRIES,
    MAX_PATTERNS, MAX_SETS, entry_flags,
};
use sluice_plan::{FilterPart, PolicyRef};
use sluice_policy::pattern::Connection;
use sluice_policy::{
    Action, Filter, LaterFragments, Malformed, Mode, ObjectRef, PayloadMatch, Rule, Sparing, selection,
};

use crate::bitmaps::EntrySet;
use crate::error::CompileError;
use crate::failsafe::AtFailsafe;
use crate::reserved::{is_own_filter, is_own_set};
use crate::spec_hash::filter_ref;
use crate::split::{Part, Split};

/// Maximum number of users' filters on one node. The same limit applies separately to Sluice's own filters.
pub const MAX_FILTERS: usize = 64;
/// Maximum number of non-terminal rules on one node, including rules in Audit mode. Each adds an iteration to
/// the eBPF program's bounded loop.
pub const MAX_CONTINUING_RULES: usize = 64;
/// The iterations that the loop has for filters, non-terminal rules and rules with patterns together.
const MAX_STEPS: usize = MAX_FILTERS + MAX_CONTINUING_RULES + MAX_CHECKED_RULES;
/// Maximum number of MAC address ranges on one node. Each takes two bounds of 16 bytes and up to two rows.
pub const MAX_MAC_RANGES: usize = 1 << 14;

#[derive(Default)]
pub struct Flat<'a> {
    /// Names of address sets, in the order of their bits.
    pub sets: Vec<&'a str>,
    pub entries: Vec<Entry>,
    /// The match condition of each entry.
    pub matchers: Vec<Matcher<'a>>,
    pub parts: Vec<FilterPart>,
    /// The entries that a packet at a failsafe port skips. It is empty if no rule applies there.
    pub skipped_at_failsafe: BTreeSet<usize>,
}

#[derive(Clone, Copy)]
pub enum Matcher<'a> {
    Rule(&'a Rule),
    /// Packets with a broken header.
    Malformed,
    /// Packets of the node's established connections.
    Established,
    Everything,
}

impl<'a> Flat<'a> {
    /// Yields each rule with the index of its entry.
    pub fn rules(&self) -> impl Iterator<Item = (usize, &'a Rule)> {
        self.matchers.iter().enumerate().filter_map(|(entry, matcher)| match matcher {
            Matcher::Rule(rule) => Some((entry, *rule)),
            Matcher::Malformed | Matcher::Established | Matcher::Everything => None,
        })
    }

    /// Returns the rules that use a dimension, and the set of all other entries. Returns `None` if no rule uses it.
    pub fn users(&self, uses: impl Fn(&Rule) -> bool) -> Option<(Vec<(usize, &'a Rule)>, EntrySet)> {
        let users: Vec<_> = self.rules().filter(|(_, rule)| uses(rule)).collect();
        if users.is_empty() {
            return None;
        }
        let mut others = EntrySet::all(self.entries.len());
        for (entry, _) in &users {
            others.remove(*entry);
        }
        Some((users, others))
    }

    /// Returns the filter of an entry.
    pub fn object(&self, entry: usize) -> Box<ObjectRef> {
        let PolicyRef { kind, namespace, name, uid, generation, hash: _ } =
            self.parts[usize::from(self.entries[entry].filter)].policy.clone();
        Box::new(ObjectRef { kind, namespace, name, uid, generation })
    }
}

/// Sorts the filters into evaluation order.
pub fn ordered<'a>(filters: &[&'a Filter]) -> Vec<&'a Filter> {
    let mut ordered = filters.to_vec();
    ordered.sort_by_cached_key(|&filter| filter.run_order());
    ordered
}

/// Lists the entries of all filters, and checks the limits of a node. `failsafe_sets` get a bit although no rule uses them.
pub fn flatten<'a>(filters: &'a [Split<'a>], failsafe_sets: &[&'a str]) -> Result<Flat<'a>, CompileError> {
    let mut flat = Flat::default();
    let mut counts = Counts::default();
    for split in filters {
        let filter = split.filter;
        let first = flat.entries.len();
        // An offloaded filter runs in the NIC, so it has no entries.
        if filter.attach != selection::AttachMode::Offload {
            add_filter(&mut flat, split);
        }
        counts.add(filter);
        counts.check(filter, flat.entries.len())?;
        flat.parts.push(part(filter, first, flat.entries.len()));
    }
    // The users' sets are checked by themselves first, so that the error names a user's filter if they exceed the limit.
    used_sets(filters, &[], |name| !is_own_set(name))?;
    flat.sets = used_sets(filters, failsafe_sets, |_| true)?;
    if !filters.iter().any(Split::applies_at_failsafe) {
        flat.skipped_at_failsafe.clear();
    }
    check_steps(filters)?;
    Ok(flat)
}

fn used_sets<'a>(
    filters: &[Split<'a>],
    others: &[&'a str],
    is_counted: fn(&&str) -> bool,
) -> Result<Vec<&'a str>, CompileError> {
    let mut sets = BTreeSet::from_iter(others.iter().copied());
    for Split { filter, .. } in filters {
        sets.extend(filter.sets().map(String::as_str).filter(is_counted));
        if sets.len() > MAX_SETS {
            let object = Box::new(filter.object.clone());
            return Err(CompileError::TooManySets { object, total: sets.len(), limit: MAX_SETS });
        }
    }
    Ok(sets.into_iter().collect())
}

/// Checks that the eBPF program's loop has enough iterations for all filters together.
///
/// The limits of users' filters fit the loop, and protections and blocks need no iteration. Only a mitigation can exceed it.
fn check_steps(filters: &[Split]) -> Result<(), CompileError> {
    let rules = || filters.iter().flat_map(|split| &split.filter.rules);
    let can_skip_to_next_filter = |filter: &Filter| {
        filter.mode == Mode::Audit || filter.rules.iter().any(|rule| rule.action == Action::Next)
    };
    let skipping_filters = filters.iter().filter(|split| can_skip_to_next_filter(split.filter)).count();
    let continuing_rules = rules().filter(|rule| rule.continues()).count();
    let rules_with_programs = rules().filter(|rule| rule.matches.patterns.has_programs()).count();
    let total = skipping_filters + continuing_rules + rules_with_programs.min(MAX_CHECKED_RULES);
    if total <= MAX_STEPS {
        return Ok(());
    }
    Err(CompileError::TooManyPrograms {
        object: Box::new(filters[0].filter.object.clone()),
        what: "filters, non-terminal rules and rules with patterns",
        total,
        limit: MAX_STEPS,
        fix: "merge some filters",
    })
}

/// Returns the number of MAC address ranges that a rule adds to the tables.
fn mac_range_count(rule: &Rule) -> usize {
    let macs = rule.matches.source_macs.iter().chain(&rule.matches.destination_macs);
    macs.map(|mac| mac.ranges() as usize).sum()
}

/// Running totals of the filters added so far.
#[derive(Default)]
struct Counts<'a> {
    own_filters: usize,
    user_filters: usize,
    continuing_rules: usize,
    mac_ranges: usize,
    patterns: BTreeSet<&'a PayloadMatch>,
}

impl<'a> Counts<'a> {
    fn add(&mut self, filter: &'a Filter) {
        let is_own = is_own_filter(filter);
        if is_own {
            self.own_filters += 1;
        } else {
            self.user_filters += 1;
        }
        // A split rule counts once, because a packet matches at most one of its parts.
        for rule in &filter.rules {
            let is_own_challenge = is_own && rule.action == Action::Challenge;
            if rule.continues() && !is_own_challenge {
                self.continuing_rules += 1;
            }
            self.mac_ranges += mac_range_count(rule);
            self.patterns.extend(&rule.matches.payload);
        }
    }

    /// An error names `filter`, which was added last.
    fn check(&self, filter: &Filter, entries: usize) -> Result<(), CompileError> {
        let object = || Box::new(filter.object.clone());
        let filters = if is_own_filter(filter) { self.own_filters } else { self.user_filters };
        if filters > MAX_FILTERS {
            return Err(CompileError::TooManyFilters {
                object: object(),
                total: filters,
                limit: MAX_FILTERS,
            });
        }
        if self.continuing_rules > MAX_CONTINUING_RULES {
            return Err(CompileError::TooManyContinuingRules {
                object: object(),
                total: self.continuing_rules,
                limit: MAX_CONTINUING_RULES,
            });
        }
        if self.mac_ranges > MAX_MAC_RANGES {
            return Err(CompileError::TooManyMacRanges {
                object: object(),
                total: self.mac_ranges,
                limit: MAX_MAC_RANGES,
            });
        }
        if self.patterns.len() > MAX_PATTERNS {
            return Err(CompileError::TooManyPatterns {
                object: object(),
                total: self.patterns.len(),
                limit: MAX_PATTERNS,
            });
        }
        if entries > MAX_ENTRIES {
            return Err(CompileError::TooManyEntries {
                object: object(),
                total: entries,
                limit: MAX_ENTRIES,
            });
        }
        Ok(())
    }
}

fn add_filter<'a>(flat: &mut Flat<'a>, Split { filter, rules }: &'a Split<'a>) {
    let first = flat.entries.len();
    let number = flat.parts.len() as u16;
    let filter_flags = if filter.mode == Mode::Audit { entry_flags::AUDIT_FILTER } else { 0 };
    let mut add = |matcher, rule: u16, action: EntryAction, flags: u8| {
        flat.entries.push(Entry {
            action: action as u8,
            flags: flags | filter_flags,
            next_filter: 0,
            filter: number,
            rule,
            setting: 0,
            slot: 0,
        });
        flat.matchers.push(matcher);
    };
    if filter.allow_established {
        add(Matcher::Established, ESTABLISHED_ENTRY, EntryAction::Pass, 0);
    }
    for Part { position, rule, at_failsafe } in rules {
        let failsafe_flag = if *at_failsafe == AtFailsafe::Applies { entry_flags::AT_FAILSAFE } else { 0 };
        add(
            Matcher::Rule(rule),
            *position as u16,
            entry_action(rule.action),
            rule_flags(rule) | failsafe_flag,
        );
    }
    if filter.malformed == Malformed::Drop {
        add(Matcher::Malformed, MALFORMED_ENTRY, EntryAction::Drop, 0);
    }
    if filter.default_action != Action::Next {
        add(Matcher::Everything, DEFAULT_ENTRY, entry_action(filter.default_action), 0);
    }
    let next = flat.entries.len() as u16;
    flat.entries[first..].iter_mut().for_each(|entry| entry.next_filter = next);

    let first_rule = first + usize::from(filter.allow_established);
    let skipped = (first_rule..).zip(rules).filter(|(_, part)| part.at_failsafe == AtFailsafe::Skipped);
    flat.skipped_at_failsafe.extend(skipped.map(|(entry, _)| entry));
}

fn rule_flags(rule: &Rule) -> u8 {
    let drop_later = rule.later_fragments == LaterFragments::Drop && rule.matches.has_layer4_fields();
    let audit = rule.mode == Mode::Audit;
    let is_checked = rule.matches.patterns.has_programs();
    let connection = rule.matches.patterns.connection;
    let flags = [
        (audit, entry_flags::AUDIT_RULE),
        (drop_later, entry_flags::DROP_LATER),
        (is_checked, entry_flags::CHECKED),
        (rule.sparing == Sparing::WantedAndForwarded, entry_flags::NEEDS_FLOW),
        (connection == Some(Connection::Unrequested), entry_flags::UNREQUESTED),
        (connection == Some(Connection::Unknown), entry_flags::UNKNOWN),
    ];
    flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag).sum()
}

fn entry_action(action: Action) -> EntryAction {
    match action {
        Action::Pass => EntryAction::Pass,
        Action::Drop | Action::Reject => EntryAction::Drop,
        Action::Next => EntryAction::Next,
        Action::Count => EntryAction::Count,
        Action::RateLimit(_) => EntryAction::RateLimit,
        Action::Mark(_) => EntryAction::Mark,
        Action::Redirect(_) => EntryAction::Redirect,
        Action::Shape(_) => EntryAction::Shape,
        Action::Challenge => EntryAction::Challenge,
    }
}

/// Describes a filter whose entries have the indexes `first..end`.
fn part(filter: &Filter, first: usize, end: usize) -> FilterPart {
    FilterPart {
        policy: filter_ref(filter),
        spares_flows: filter.rules.iter().any(|rule| rule.sparing != Sparing::Nothing),
        interfaces: interfaces(&filter.selected_interfaces()),
        attach: match filter.attach {
            selection::AttachMode::Auto | selection::AttachMode::Offload => sluice_plan::AttachMode::Auto,
            selection::AttachMode::Native => sluice_plan::AttachMode::Native,
            selection::AttachMode::Generic => sluice_plan::AttachMode::Generic,
        },
        hook: match filter.hook {
            selection::Hook::Xdp => sluice_plan::Hook::Xdp,
            selection::Hook::TcIngress => sluice_plan::Hook::TcIngress,
            selection::Hook::TcEgress => sluice_plan::Hook::TcEgress,
        },
        audit: filter.mode == Mode::Audit,
        first: first as u16,
        end: end as u16,
        rules: filter.rules.iter().map(|rule| rule.name.clone()).collect(),
        unlogged: (0..)
            .zip(&filter.rules)
            .filter(|(_, rule)| !rule.logging.is_on())
            .map(|(position, _)| position)
            .collect(),
    }
}

pub fn interfaces(interfaces: &selection::Interfaces) -> sluice_plan::Interfaces {
    let selection::Interfaces { names, patterns, default_route, outward } = interfaces.clone();
    sluice_plan::Interfaces { names, patterns, default_route, outward }
}
