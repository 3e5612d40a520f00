//! Divides the addresses of one family into classes that all rules treat alike, and describes sets of classes in words.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use sluice_address_set::AddressSet;
use sluice_plan::NODE_SUBNETS;
use sluice_policy::{CLUSTER, PrefixSet, Ranges, short_list};

use super::{Family, PortContext};

/// A description names this many prefixes of one rule.
const MAX_NAMED: usize = 8;
/// A description nests this many exceptions.
const MAX_DEPTH: usize = 3;

/// Addresses that a user has named together.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Group {
    Anywhere,
    Prefixes(Vec<IpNet>),
    Set(String),
}

pub struct Sources {
    family: Family,
    /// The numbers of each group's classes.
    classes: BTreeMap<Group, Ranges>,
}

impl Sources {
    pub fn new<'a>(
        named: impl Iterator<Item = &'a PrefixSet>,
        family: Family,
        context: &PortContext,
    ) -> Sources {
        let mut groups = BTreeSet::from([Group::Anywhere]);
        for addresses in named {
            let (included, excluded) = groups_of(addresses, family);
            groups.extend(included);
            groups.insert(excluded);
        }
        let contents = |group: &Group| match group {
            Group::Anywhere => Cow::Owned(AddressSet::collect([family.everything()])),
            Group::Prefixes(prefixes) => Cow::Owned(AddressSet::collect(prefixes.iter().copied())),
            Group::Set(name) => context.sets.get(name.as_str()).map_or_default(|set| Cow::Borrowed(*set)),
        };
        let contents: Vec<Cow<AddressSet>> = groups.iter().map(contents).collect();
        let classes = match context.source {
            // A single peer is the class 0.
            Some(source) => {
                let classes_of = |set: &Cow<AddressSet>| {
                    if set.contains(source) { Ranges::single(0) } else { Ranges::default() }
                };
                contents.iter().map(classes_of).collect()
            }
            None => classify(&contents, family),
        };
        Sources { family, classes: groups.into_iter().zip(classes).collect() }
    }

    pub fn all(&self) -> &Ranges {
        &self.classes[&Group::Anywhere]
    }

    /// Returns the classes of a source field that was given to [`Sources::new`].
    pub fn matching(&self, addresses: Option<&PrefixSet>) -> Ranges {
        let Some(addresses) = addresses else { return self.all().clone() };
        let (included, excluded) = groups_of(addresses, self.family);
        self.union(included.iter()).without(&self.classes[&excluded])
    }

    pub fn describe(&self, classes: &Ranges) -> String {
        self.describe_within(classes, self.all(), &[], MAX_DEPTH).unwrap_or_default()
    }

    /// Names groups that cover the `wanted` classes, followed by the exceptions. Returns `None` if the unused groups cannot.
    fn describe_within(
        &self,
        wanted: &Ranges,
        within: &Ranges,
        used: &[&Group],
        levels_left: usize,
    ) -> Option<String> {
        let chosen = self.choose_groups(wanted, &within.without(wanted), used)?;
        let names: Vec<String> = chosen.iter().map(|group| group.name()).collect();
        let names = names.join(", ");
        let covered = self.union(chosen.iter().copied()).intersection(within);
        let surplus = covered.without(wanted);
        if surplus.is_empty() {
            return Some(names);
        }

        let names = if names.contains(", ") { format!("({names})") } else { names };
        let used = [used, &chosen, &[&Group::Anywhere]].concat();
        let exceptions = if levels_left > 0 {
            self.describe_within(&surplus, &covered, &used, levels_left - 1)
        } else {
            None
        };
        Some(match exceptions {
            Some(except) if except.contains(" except ") => format!("{names} except ({except})"),
            Some(except) => format!("{names} except {except}"),
            None => format!("part of {names}"),
        })
    }

    /// Covers the `wanted` classes greedily. It prefers the group with the fewest unwanted classes, and then the one with the
    /// most wanted classes.
    fn choose_groups(&self, wanted: &Ranges, unwanted: &Ranges, used: &[&Group]) -> Option<Vec<&Group>> {
        let mut chosen: Vec<&Group> = Vec::new();
        let mut uncovered = wanted.clone();
        while let Some(&(class, _)) = uncovered.spans().first() {
            let candidates = self
                .classes
                .iter()
                .filter(|(group, classes)| classes.contains(class) && !used.contains(group));
            let (group, classes) = candidates.min_by_key(|(_, classes)| {
                (count_common(classes, unwanted), Reverse(count_common(classes, wanted)))
            })?;
            chosen.retain(|earlier| !classes.covers(&self.classes[*earlier]));
            chosen.push(group);
            uncovered = uncovered.without(classes);
        }
        chosen.sort_unstable();
        Some(chosen)
    }

    fn union<'g>(&self, groups: impl Iterator<Item = &'g Group>) -> Ranges {
        Ranges::of(groups.flat_map(|group| self.classes[group].spans()).copied())
    }
}

impl Group {
    fn name(&self) -> String {
        match self {
            Group::Anywhere => "anywhere".to_owned(),
            Group::Set(name) if name == CLUSTER => "the cluster".to_owned(),
            Group::Set(name) if name == NODE_SUBNETS => "the nodes' subnets".to_owned(),
            Group::Set(name) => format!("set {name}"),
            Group::Prefixes(prefixes) => short_list(prefixes, MAX_NAMED, ", "),
        }
    }
}

/// Returns the groups that a source field includes, and the one that it excludes.
fn groups_of(addresses: &PrefixSet, family: Family) -> (Vec<Group>, Group) {
    let prefixes = |v4: &[Ipv4Net], v6: &[Ipv6Net]| match family {
        Family::V4 => Group::Prefixes(v4.iter().copied().map(IpNet::V4).collect()),
        Family::V6 => Group::Prefixes(v6.iter().copied().map(IpNet::V6).collect()),
    };
    let mut included: Vec<Group> = addresses.sets.iter().cloned().map(Group::Set).collect();
    if addresses.is_open() {
        included.push(Group::Anywhere);
    } else {
        included.push(prefixes(&addresses.v4, &addresses.v6));
    }
    (included, prefixes(&addresses.except_v4, &addresses.except_v6))
}

fn count_common(left: &Ranges, right: &Ranges) -> u128 {
    left.intersection(right).spans().iter().map(|(first, last)| last - first + 1).sum()
}

/// Numbers each combination of sets that some address has, and returns the numbers of each set. It walks the sorted prefixes of all
/// sets at once, and so copies none of them.
fn classify(sets: &[Cow<AddressSet>], family: Family) -> Vec<Ranges> {
    let edge = |set: usize, number: usize| {
        let address = edge_address(&sets[set], family, number)?;
        Some(Reverse(Edge { address, set, number }))
    };
    let mut edges: BinaryHeap<_> = (0..sets.len()).filter_map(|set| edge(set, 0)).collect();
    // The sets that contain the current address.
    let mut combination = BTreeSet::new();
    let mut known_combinations = BTreeSet::new();
    let mut classes = vec![Vec::new(); sets.len()];

    while let Some(Reverse(Edge { address, set, number })) = edges.pop() {
        if combination.contains(&set) {
            combination.remove(&set);
        } else {
            combination.insert(set);
        }
        edges.extend(edge(set, number + 1));

        let is_last_at_address = edges.peek().is_none_or(|Reverse(next)| next.address > address);
        if is_last_at_address && !known_combinations.contains(&combination) {
            let class = known_combinations.len() as u128;
            for member in &combination {
                classes[*member].push(class);
            }
            known_combinations.insert(combination.clone());
        }
    }
    classes.into_iter().map(Ranges::numbers).collect()
}

/// An address at which the membership in a set changes.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Edge {
    address: u128,
    set: usize,
    /// Its position among the edges of the set.
    number: usize,
}

/// An even edge is the first address of a prefix, and an odd edge is the address after its end.
fn edge_address(set: &AddressSet, family: Family, number: usize) -> Option<u128> {
    let (first, last) = match family {
        Family::V4 => Ranges::span_of_v4(set.v4().get(number / 2)?),
        Family::V6 => Ranges::span_of_v6(set.v6().get(number / 2)?),
    };
    if number.is_multiple_of(2) { Some(first) } else { last.checked_add(1) }
}
