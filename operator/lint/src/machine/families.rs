//! Finds rules that close one IP family and leave the other open.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use sluice_address_set::AddressSet;
use sluice_policy::{Action, Filter, Match, PrefixSet, SetDefinition};

use super::chain::{Chain, Step, at_least, at_most};
use crate::match_space::{Case, MatchSpace, Product};
use crate::warning::{Reason, Warning};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Family {
    V4,
    V6,
}

impl Family {
    pub(super) const ALL: [Family; 2] = [Family::V4, Family::V6];

    pub fn of(address: IpAddr) -> Family {
        if address.is_ipv4() { Family::V4 } else { Family::V6 }
    }

    pub fn name(self) -> &'static str {
        if self == Family::V4 { "IPv4" } else { "IPv6" }
    }

    fn other(self) -> Family {
        if self == Family::V4 { Family::V6 } else { Family::V4 }
    }

    pub(super) fn everything(self) -> IpNet {
        if self == Family::V4 { IpNet::V4(Default::default()) } else { IpNet::V6(Default::default()) }
    }

    pub(super) fn part(self, space: &MatchSpace) -> Option<&Product> {
        let case = if self == Family::V4 { Case::V4 } else { Case::V6 };
        space[case as usize].as_ref()
    }
}

/// The sets that stand for countries or for all addresses, each with the families that it has. Other lists often have only IPv4.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Regions(BTreeMap<String, Vec<(Family, Extent)>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Extent {
    Country,
    Everything,
}

impl Regions {
    pub fn of<'a>(
        definitions: &BTreeMap<String, SetDefinition>,
        contents: impl Fn(&str) -> Option<&'a AddressSet>,
    ) -> Regions {
        let is_region = |set: &SetDefinition| {
            !set.countries.is_empty() || set.entries.iter().any(|entry| entry.prefix.prefix_len() == 0)
        };
        let mut pending: Vec<&String> =
            definitions.iter().filter(|(_, set)| is_region(set)).map(|(name, _)| name).collect();
        let mut regions = BTreeMap::new();
        while let Some(name) = pending.pop() {
            let has = |family: Family| {
                let is_all = contents(name)?.overlap(family.everything())?.prefix_len() == 0;
                Some((family, if is_all { Extent::Everything } else { Extent::Country }))
            };
            if regions.insert(name.clone(), Family::ALL.into_iter().filter_map(has).collect()).is_none() {
                pending.extend(
                    definitions.iter().filter(|(_, set)| set.sets.contains(name)).map(|(outer, _)| outer),
                );
            }
        }
        Regions(regions)
    }

    /// Whether the addresses include at least this much of the family.
    fn are_in(&self, addresses: &PrefixSet, family: Family, extent: Extent) -> bool {
        let has_everything = match family.everything() {
            IpNet::V4(all) => addresses.v4.contains(&all),
            IpNet::V6(all) => addresses.v6.contains(&all),
        };
        has_everything
            || addresses
                .sets
                .iter()
                .filter_map(|name| self.0.get(name))
                .flatten()
                .any(|has| has.0 == family && has.1 >= extent)
    }

    /// Removes the address fields that include a region of this family. Returns `None` if there is no such field.
    fn remove_from(&self, matches: &Match, family: Family, extent: Extent) -> Option<Match> {
        let is_region = |side: &PrefixSet| self.are_in(side, family, extent);
        [&matches.sources, &matches.destinations].into_iter().flatten().any(is_region).then(|| Match {
            sources: matches.sources.clone().filter(|side| !is_region(side)),
            destinations: matches.destinations.clone().filter(|side| !is_region(side)),
            ..matches.clone()
        })
    }
}

/// Warns about each rule that drops a region in the other family, if the same traffic passes in the family `open`.
pub fn warnings<'a>(chain: &Chain<'a>, open: Family, regions: &Regions) -> Vec<(&'a Filter, Warning)> {
    let warning = |step: &Step<'a>| {
        let without = |extent| regions.remove_from(&step.rule.matches, open.other(), extent);
        let counterpart = at_most(&without(Extent::Country)?);
        // A country block does not close a port that the rule closes to everybody.
        let extent = if without(Extent::Everything).is_some() { Extent::Everything } else { Extent::Country };
        let has_both = regions.remove_from(&step.rule.matches, open, Extent::Country).is_some();
        if has_both || is_dropped(chain, open.part(&counterpart)?, open, extent, regions) {
            return None;
        }
        let (closed, all, open) = (open.other().name(), open.everything(), open.name());
        let message = format!(
            "drops only {closed}, so the same traffic passes over {open} on {}: add {all} if you mean every address, or use \
             a database with {open} networks",
            chain.interface.name
        );
        Some(step.warning(Reason::FamilyOpen, message))
    };
    chain.steps.iter().filter(|step| step.rule.action == Action::Drop).filter_map(warning).collect()
}

/// Whether a step drops the packets for a region of at least this extent, before any step passes them for everybody.
fn is_dropped(chain: &Chain, packets: &Product, family: Family, extent: Extent, regions: &Regions) -> bool {
    let verdict = |step: &Step| match step.rule.action {
        Action::Pass if !step.names_peers() => family.part(step.at_most())?.meets(packets).then_some(false),
        Action::Drop => {
            let widened =
                regions.remove_from(&step.rule.matches, family, extent).map(|matches| at_least(&matches));
            family.part(widened.as_ref().unwrap_or(step.at_least()))?.covers(packets).then_some(true)
        }
        _ => None,
    };
    chain.steps.iter().find_map(verdict).unwrap_or(false)
}
