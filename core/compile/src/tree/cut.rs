//! Chooses the word and the slice width of a node, minimising the records to scan.
//!
//! The cost model assumes that each region gets the same share of the packets. A leaf with n regions then gets n shares, and each
//! of its packets scans n records. The leaf therefore costs n², and a cut costs the sum of the leaves that it would create.

use sluice_abi::{MAX_LEAF, MAX_SLICES, word};

use super::space::{OUTSIDE, Region, Words};

/// Scanning this many records is faster than reading another node.
const SMALL_LEAF: usize = 4;
/// The range of slice counts to try, as log2 factors: from a quarter of the number of regions to four times
/// that number.
const FEWER_SLICES_LOG2: u32 = 2;
const MORE_SLICES_LOG2: u32 = 2;
/// Number of child list elements that cost as much as scanning one record.
const CHILDREN_PER_RECORD: u64 = 4;

/// Regions that fit into one leaf are cut only if that divides the cost by more than this factor.
const MIN_GAIN_OF_OPTIONAL_CUT: u64 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cut {
    pub word: usize,
    pub shift: u32,
    /// Number of the first slice: its first value is `base << shift`.
    pub base: u64,
    pub slices: u64,
}

impl Cut {
    /// Returns the slices that the region overlaps within `space`.
    pub fn slices_of(&self, region: &Region, space: &Words) -> std::ops::RangeInclusive<usize> {
        let accepted = region.words[self.word];
        let space = space[self.word];
        let slice =
            |value: u64| ((value >> self.shift).saturating_sub(self.base)).min(self.slices - 1) as usize;
        slice(accepted.first.max(space.first))..=slice(accepted.last.min(space.last))
    }
}

/// Returns the cheapest cut, or `None` if another node would not pay off.
pub fn best(regions: &[&Region], space: &Words) -> Option<Cut> {
    let count = regions.len() as u64;
    if regions.len() <= SMALL_LEAF {
        return None;
    }
    let cuts = (0..word::COUNT).flat_map(|word| candidates(regions, space, word));
    let (cost, cut) = cuts.map(|cut| (cost(regions, space, &cut), cut)).min_by_key(|(cost, _)| *cost)?;
    let uncut_cost = leaf_cost(count);
    let fits_in_leaf = count <= u64::from(MAX_LEAF);
    let pays_off =
        if fits_in_leaf { cost * MIN_GAIN_OF_OPTIONAL_CUT < uncut_cost } else { cost < uncut_cost };
    if pays_off { Some(cut) } else { None }
}

/// Returns cuts of several widths that span the regions which do not cover the whole word.
fn candidates(regions: &[&Region], space: &Words, word: usize) -> Vec<Cut> {
    // An earlier node has already found the port to be outside all of its slices.
    if space[word] == OUTSIDE {
        return Vec::new();
    }
    let partial: Vec<&&Region> = regions.iter().filter(|region| !region.covers(word, space)).collect();
    let first = partial.iter().map(|region| region.words[word].first.max(space[word].first)).min();
    let last = partial.iter().map(|region| region.words[word].last.min(space[word].last)).max();
    let (Some(first), Some(last)) = (first, last) else { return Vec::new() };
    let min_power = regions.len().ilog2().saturating_sub(FEWER_SLICES_LOG2).max(1);
    let mut cuts: Vec<Cut> = (min_power..=regions.len().ilog2() + MORE_SLICES_LOG2)
        .map(|power| cut(word, first, last, 1 << power))
        .collect();
    cuts.dedup();
    cuts
}

/// Returns the cut with the narrowest slices that covers `first..=last` with at most `max_slices`.
fn cut(word: usize, first: u64, last: u64, max_slices: u64) -> Cut {
    let slices = |shift: u32| (last >> shift) - (first >> shift) + 1;
    let fits = |shift: &u32| (last >> shift) - (first >> shift) < max_slices.min(MAX_SLICES);
    let shift = (0..u64::BITS).find(fits).unwrap_or(u64::BITS - 1);
    Cut { word, shift, base: first >> shift, slices: slices(shift) }
}

fn leaf_cost(regions: u64) -> u64 {
    regions * regions
}

/// Returns the cost of the child list and of all children, as if each were a leaf.
fn cost(regions: &[&Region], space: &Words, cut: &Cut) -> u64 {
    // How many more regions each slice has than the slice before it.
    let mut changes = vec![0i64; cut.slices as usize + 1];
    // The regions that accept every value of the word. Each child has all of them.
    let mut covering = 0;
    for region in regions {
        if region.covers(cut.word, space) {
            covering += 1;
            continue;
        }
        let slices = cut.slices_of(region, space);
        changes[*slices.start()] += 1;
        changes[*slices.end() + 1] -= 1;
    }
    let mut in_slice = 0;
    // The slices without regions of their own share one leaf, which has only the covering regions.
    let mut cost = leaf_cost(covering) + cut.slices / CHILDREN_PER_RECORD;
    for change in &changes[..cut.slices as usize] {
        in_slice += change;
        if in_slice > 0 {
            cost += leaf_cost(in_slice as u64 + covering);
        }
    }
    cost
}
