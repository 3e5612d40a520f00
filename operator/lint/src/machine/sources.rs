//! Divides the addresses of one family into classes that all rules treat alike, and describes sets of classes in words.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use ipnet::IpNet;
use sluice_address_set::AddressSet;
use sluice_policy::{CLUSTER, PrefixSet};

use super::{Family, PortContext};
use crate::match_space::{range_v4, range_v6};
use crate::ranges::Ranges;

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
        for (included, excluded) in named.map(|addresses| groups_of(addresses, family)) {
            groups.extend(included.into_iter().chain([excluded]));
        }
        let contents = |group: &Group| match group {
            Group::Anywhere => Cow::Owned(AddressSet::collect([family.everything()])),
            Group::Prefixes(prefixes) => Cow::Owned(AddressSet::collect(prefixes.iter().copied())),
            Group::Set(name) => {
                context.sets.get(name.as_str()).map(|set| Cow::Borrowed(*set)).unwrap_or_default()
            }
        };
        let contents: Vec<Cow<AddressSet>> = groups.iter().map(contents).collect();
        let classes = match context.source {
            Some(source) => {
                contents.iter().map(|set| Ranges::numbers(set.contains(source).then_some(0))).collect()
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

    /// Names groups that cover the classes, and then what they have too much. Returns `None` if the unused groups cannot.
    fn describe_within(
        &self,
        wanted: &Ranges,
        within: &Ranges,
        used: &[&Group],
        depth: usize,
    ) -> Option<String> {
        let count =
            |classes: Ranges| classes.spans().iter().map(|(first, last)| last - first + 1).sum::<u128>();
        let (mut chosen, mut left, unwanted) = (Vec::<&Group>::new(), wanted.clone(), within.without(wanted));
        while let Some(&(class, _)) = left.spans().first() {
            let candidates =
                self.classes.iter().filter(|(group, has)| has.has_any(class, class) && !used.contains(group));
            let (group, has) = candidates
                .min_by_key(|(_, has)| (count(has.and(&unwanted)), Reverse(count(has.and(wanted)))))?;
            chosen.retain(|earlier| !has.covers(&self.classes[*earlier]));
            chosen.push(group);
            left = left.without(has);
        }
        chosen.sort_unstable();
        let names = Vec::from_iter(chosen.iter().map(|group| group.name())).join(", ");
        let covered = self.union(chosen.iter().copied()).and(within);
        let surplus = covered.without(wanted);
        if surplus.is_empty() {
            return Some(names);
        }
        let names = if names.contains(", ") { format!("({names})") } else { names };
        let used = [used, &chosen, &[&Group::Anywhere]].concat();
        Some(
            match depth
                .checked_sub(1)
                .and_then(|depth| self.describe_within(&surplus, &covered, &used, depth))
            {
                Some(except) if except.contains(" except ") => format!("{names} except ({except})"),
                Some(except) => format!("{names} except {except}"),
                None => format!("part of {names}"),
            },
        )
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
            Group::Set(name) => format!("set {name}"),
            Group::Prefixes(prefixes) => {
                let more =
                    (prefixes.len() > MAX_NAMED).then(|| format!("{} more", prefixes.len() - MAX_NAMED));
                Vec::from_iter(prefixes.iter().take(MAX_NAMED).map(IpNet::to_string).chain(more)).join(", ")
            }
        }
    }
}

/// Returns the groups that a source field includes, and the one that it excludes.
fn groups_of(addresses: &PrefixSet, family: Family) -> (Vec<Group>, Group) {
    let PrefixSet { v4, v6, sets, except_v4, except_v6 } = addresses;
    let [own, excluded] = match family {
        Family::V4 => {
            [v4, except_v4].map(|nets| Group::Prefixes(nets.iter().copied().map(IpNet::V4).collect()))
        }
        Family::V6 => {
            [v6, except_v6].map(|nets| Group::Prefixes(nets.iter().copied().map(IpNet::V6).collect()))
        }
    };
    let own = if addresses.is_open() { Group::Anywhere } else { own };
    (sets.iter().cloned().map(Group::Set).chain([own]).collect(), excluded)
}

/// Numbers each combination of sets that some address has, and returns the numbers of each set. It walks the sorted prefixes of all
/// sets at once, and so copies none of them.
fn classify(sets: &[Cow<AddressSet>], family: Family) -> Vec<Ranges> {
    // Even edges begin a prefix, and odd ones are the address after its end.
    let edge = |set: usize, number: usize| {
        let (first, last) = match family {
            Family::V4 => range_v4(sets[set].v4().get(number / 2)?),
            Family::V6 => range_v6(sets[set].v6().get(number / 2)?),
        };
        Some(Reverse((if number.is_multiple_of(2) { first } else { last.checked_add(1)? }, set, number)))
    };
    let mut edges: BinaryHeap<_> = (0..sets.len()).filter_map(|set| edge(set, 0)).collect();
    let (mut inside, mut known, mut classes) =
        (BTreeSet::new(), BTreeSet::new(), vec![Vec::new(); sets.len()]);
    while let Some(Reverse((address, set, number))) = edges.pop() {
        if !inside.remove(&set) {
            inside.insert(set);
        }
        edges.extend(edge(set, number + 1));
        let is_last_here = edges.peek().is_none_or(|Reverse((next, ..))| *next > address);
        if is_last_here && !known.contains(&inside) {
            inside.iter().for_each(|set| classes[*set].push(known.len() as u128));
            known.insert(inside.clone());
        }
    }
    classes.into_iter().map(Ranges::numbers).collect()
}
