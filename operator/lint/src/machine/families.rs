//! Finds rules that close one IP family and leave the other open.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use sluice_address_set::AddressSet;
use sluice_policy::match_space::{MatchSpace, PacketKind, Product};
use sluice_policy::{Action, Filter, Match, PrefixSet, SetDefinition};
use sluice_problem::Reason;

use super::chain::{Chain, at_least, at_most};
use crate::warning::Warning;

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
        let kind = if self == Family::V4 { PacketKind::V4 } else { PacketKind::V6 };
        space.part(kind)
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
            let extents = contents(name).map_or_default(extents_of);
            let is_new = regions.insert(name.clone(), extents).is_none();
            if is_new {
                // A set that includes a region is a region too.
                let including = definitions.iter().filter(|(_, set)| set.sets.contains(name));
                pending.extend(including.map(|(outer_name, _)| outer_name));
            }
        }
        Regions(regions)
    }

    /// Whether the addresses include at least this much of the family.
    fn include(&self, addresses: &PrefixSet, family: Family, extent: Extent) -> bool {
        let has_everything = match family.everything() {
            IpNet::V4(all) => addresses.v4.contains(&all),
            IpNet::V6(all) => addresses.v6.contains(&all),
        };
        let mut regions = addresses.sets.iter().filter_map(|name| self.0.get(name)).flatten();
        has_everything
            || regions
                .any(|&(region_family, region_extent)| region_family == family && region_extent >= extent)
    }

    /// Removes the address fields that include a region of this family. Returns `None` if there is no such field.
    fn remove_from(&self, matches: &Match, family: Family, extent: Extent) -> Option<Match> {
        let is_region =
            |side: &Option<PrefixSet>| side.as_ref().is_some_and(|side| self.include(side, family, extent));
        let has_source_region = is_region(&matches.sources);
        let has_destination_region = is_region(&matches.destinations);
        if !has_source_region && !has_destination_region {
            return None;
        }
        let mut widened = matches.clone();
        if has_source_region {
            widened.sources = None;
        }
        if has_destination_region {
            widened.destinations = None;
        }
        Some(widened)
    }
}

/// Returns how much of each family a region's set holds. It omits a family of which the set has no address.
fn extents_of(set: &AddressSet) -> Vec<(Family, Extent)> {
    let mut extents = Vec::new();
    for family in Family::ALL {
        if let Some(prefix) = set.overlap(family.everything()) {
            let extent = if prefix.prefix_len() == 0 { Extent::Everything } else { Extent::Country };
            extents.push((family, extent));
        }
    }
    extents
}

/// Warns about each rule that drops a region in the other family, if the same traffic passes in the family `open`.
pub fn warnings<'a>(chain: &Chain<'a>, open: Family, regions: &Regions) -> Vec<(&'a Filter, Warning)> {
    let mut warnings = Vec::new();
    for step in &chain.steps {
        if step.rule.action.drops() && leaves_open(chain, &step.rule.matches, open, regions) {
            let closed = open.other().name();
            let all = open.everything();
            let open = open.name();
            let message = format!(
                "drops only {closed}, so the same traffic passes over {open} on {}: add {all} if you mean every address, or use \
                 a database with {open} networks",
                chain.interface.name
            );
            warnings.push(step.warning(Reason::FamilyOpen, message));
        }
    }
    warnings
}

/// Whether a Drop rule's match has a region only in the other family, and no step drops the same traffic in the family `open`.
fn leaves_open(chain: &Chain, matches: &Match, open: Family, regions: &Regions) -> bool {
    let closed = open.other();
    let Some(without_region) = regions.remove_from(matches, closed, Extent::Country) else { return false };
    let has_both_families = regions.remove_from(matches, open, Extent::Country).is_some();
    if has_both_families {
        return false;
    }
    let same_traffic = at_most(&without_region);
    let Some(same_traffic) = open.part(&same_traffic) else { return false };

    // A country block does not close a port that the rule closes to everybody.
    let drops_everybody = regions.remove_from(matches, closed, Extent::Everything).is_some();
    let extent = if drops_everybody { Extent::Everything } else { Extent::Country };
    !is_dropped(chain, same_traffic, open, extent, regions)
}

/// Whether a step drops the packets for a region of at least this extent, before any step passes them for everybody.
fn is_dropped(chain: &Chain, packets: &Product, family: Family, extent: Extent, regions: &Regions) -> bool {
    for step in &chain.steps {
        if step.rule.action == Action::Pass && !step.names_peers() {
            if family.part(step.at_most()).is_some_and(|passed| passed.meets(packets)) {
                return false;
            }
        } else if step.rule.action.drops() {
            let widened =
                regions.remove_from(&step.rule.matches, family, extent).map(|matches| at_least(&matches));
            let dropped = widened.as_ref().unwrap_or(step.at_least());
            if family.part(dropped).is_some_and(|dropped| dropped.covers(packets)) {
                return true;
            }
        }
    }
    false
}
