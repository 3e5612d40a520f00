//! The dimension that combines a packet's IP family, its kind of fragment and whether it is malformed.

use sluice_abi::{dimension, kind};
use sluice_policy::match_space::{Field, PacketKind, value};
use sluice_policy::{IcmpFamily, LaterFragments, Rule};

use crate::bitmaps::EntrySet;
use crate::encode::Tables;
use crate::flatten::{Flat, Matcher};

/// Each kind of fragment as the eBPF program numbers it, and as the normal form does.
const FRAGMENTS: [(u32, u128); 5] = [
    (kind::WHOLE, value::WHOLE),
    (kind::FIRST, value::FIRST),
    (kind::FIRST_TINY, value::FIRST_TINY),
    (kind::LATER, value::LATER),
    (kind::LATER_TINY, value::LATER_TINY),
];

/// Builds the dimension if an entry matches on the fragment kind, malformed packets, or later ICMP fragments of one family.
pub fn kinds(flat: &Flat, tables: &mut Tables) {
    let restricts = |matcher: &Matcher| match matcher {
        Matcher::Rule(rule) => !rule.matches.fragments.is_empty() || icmp_family(rule).is_some(),
        Matcher::Malformed => true,
        Matcher::Established | Matcher::Everything => false,
    };
    if !flat.matchers.iter().any(restricts) {
        return;
    }
    for family in [kind::FAMILY_NONE, kind::FAMILY_V4, kind::FAMILY_V6] {
        for (fragment, fragment_value) in FRAGMENTS {
            for is_malformed in [false, true] {
                let row = kind_row(flat, family, fragment_value, is_malformed);
                let element = dimension::DIRECT_KIND + kind::of(family, fragment, is_malformed);
                tables.set_direct_row(element, &row);
            }
        }
    }
    tables.enable(dimension::KIND);
}

fn kind_row(flat: &Flat, family: u32, fragment: u128, is_malformed: bool) -> EntrySet {
    let mut row = EntrySet::default();
    for (entry, matcher) in flat.matchers.iter().enumerate() {
        let is_accepted = match matcher {
            Matcher::Rule(rule) => {
                let fragments = Field::Fragment.accepted(&rule.matches, PacketKind::V4);
                fragments.is_none_or(|fragments| fragments.contains(fragment))
                    && icmp_family(rule).is_none_or(|required| required == family)
            }
            Matcher::Malformed => is_malformed,
            Matcher::Established | Matcher::Everything => true,
        };
        if is_accepted {
            row.insert(entry);
        }
    }
    row
}

/// Returns the IP family that a rule requires, if it matches later fragments and ICMP of only one family. The ICMP dimension
/// cannot check the family of a later fragment.
fn icmp_family(rule: &Rule) -> Option<u32> {
    if rule.later_fragments == LaterFragments::NoMatch {
        return None;
    }
    let (first, others) = rule.matches.icmp.split_first()?;
    if others.iter().any(|other| other.family != first.family) {
        return None;
    }
    match first.family {
        IcmpFamily::V4 => Some(kind::FAMILY_V4),
        IcmpFamily::V6 => Some(kind::FAMILY_V6),
    }
}
