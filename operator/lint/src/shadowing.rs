//! Finds the rules that together match all packets of another.

use std::collections::BTreeSet;

use sluice_policy::match_space::{Field, MatchSpace, PacketKind, Product};
use sluice_policy::{Ranges, Rule};

/// A rule that ends the evaluation of its filter.
pub(crate) struct TerminalRule<'a> {
    pub rule: &'a Rule,
    /// The packets that it certainly matches.
    pub packets: &'a MatchSpace,
}

/// Returns the names of rules that together match all of `packets`.
pub(crate) fn shadowing<'a>(packets: &MatchSpace, earlier: &[TerminalRule<'a>]) -> Option<Vec<&'a str>> {
    if let Some(terminal) = earlier.iter().find(|terminal| terminal.packets.covers(packets)) {
        return Some(vec![&terminal.rule.name]);
    }
    let mut positions = BTreeSet::new();
    for (kind, product) in packets.parts() {
        positions.extend(covering_rules(product, kind, earlier)?);
    }
    Some(positions.into_iter().map(|position| earlier[position].rule.name.as_str()).collect())
}

/// The values of one field that some rules cover together.
#[derive(Default)]
struct PartialCover {
    values: Ranges,
    positions: Vec<usize>,
}

/// Returns the positions of rules that together cover the product. Each must cover all fields but one, and that field must be
/// the same for all of them.
fn covering_rules(product: &Product, kind: PacketKind, earlier: &[TerminalRule]) -> Option<Vec<usize>> {
    let mut covers: [PartialCover; Field::ALL.len()] = Default::default();
    for (position, terminal) in earlier.iter().enumerate() {
        let Some(candidate) = terminal.packets.part(kind) else { continue };
        let mut uncovered = Field::ALL.into_iter().filter(|&field| !candidate[field].covers(&product[field]));
        let Some(field) = uncovered.next() else { return Some(vec![position]) };
        if uncovered.next().is_some() {
            continue;
        }

        let cover = &mut covers[field as usize];
        let contribution = candidate[field].intersection(&product[field]);
        if cover.values.covers(&contribution) {
            continue;
        }
        cover.values = cover.values.union(&contribution);
        cover.positions.push(position);
        if cover.values.covers(&product[field]) {
            return Some(std::mem::take(&mut cover.positions));
        }
    }
    None
}
