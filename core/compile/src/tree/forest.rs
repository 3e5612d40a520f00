//! The trees of both families.

use std::collections::{BTreeSet, HashMap, HashSet};

use sluice_abi::{MAX_CHILDREN, MAX_DEPTH, MAX_LEAF, MAX_RECORDS, Node, TREES, family, leaf, word};

use super::cut::{self, Cut};
use super::space::{OUTSIDE, Region, Span, Words, everything};
use super::store::Store;
use crate::error::CompileError;
use crate::flatten::Flat;

// The trees of one family, by the kind of regions that they hold.
const SELECTIVE_SOURCE_TREE: usize = 0;
const SELECTIVE_DESTINATION_TREE: usize = 1;
const BROAD_ADDRESS_TREE: usize = 2;
const ANY_ADDRESS_TREE: usize = 3;

pub struct Forest {
    /// Empty trees come last.
    pub roots: [[u32; TREES]; family::COUNT],
    pub store: Store,
    /// Entries that must become wide, because no cut separates them from the others in their leaf.
    pub inseparable: BTreeSet<u16>,
}

impl Forest {
    pub fn grow(regions: &[Vec<Region>; family::COUNT], threshold: u32) -> Forest {
        let roots = [[leaf::EMPTY; TREES]; family::COUNT];
        let mut forest = Forest { roots, store: Store::default(), inseparable: BTreeSet::new() };
        for family_index in [family::V4, family::V6] {
            let mut used_roots = 0;
            for tree in 0..TREES {
                let belongs = |region: &u32| {
                    tree_of(&regions[family_index][*region as usize], family_index, threshold) == tree
                };
                let list: Vec<u32> = (0..regions[family_index].len() as u32).filter(belongs).collect();
                let mut grower =
                    Grower { forest: &mut forest, regions: &regions[family_index], family_index };
                let root = grower.grow(list, &everything(family_index), 0);
                if root != leaf::EMPTY {
                    forest.roots[family_index][used_roots] = root;
                    used_roots += 1;
                }
            }
        }
        forest
    }

    /// Checks the table limits. An error names the filter of the entry with the most records.
    pub fn check(&self, flat: &Flat, regions: &[Vec<Region>; family::COUNT]) -> Result<(), CompileError> {
        let too_many = |total: usize, limit: usize, what| {
            let mut records = vec![0usize; flat.entries.len()];
            for (regions, leaves) in regions.iter().zip(&self.store.leaves) {
                for region in leaves {
                    records[usize::from(regions[*region as usize].entry)] += 1;
                }
            }
            let costliest_entry = (0..records.len()).max_by_key(|entry| records[*entry]).unwrap_or(0);
            Err(CompileError::TooInvolved { object: flat.object(costliest_entry), what, total, limit })
        };
        for leaves in &self.store.leaves {
            if leaves.len() > MAX_RECORDS {
                return too_many(leaves.len(), MAX_RECORDS, "records");
            }
        }
        if self.store.children.len() > MAX_CHILDREN {
            return too_many(self.store.children.len(), MAX_CHILDREN, "branches");
        }
        Ok(())
    }

    pub fn too_many_alike(&self, flat: &Flat) -> CompileError {
        let first = self.inseparable.first().copied().unwrap_or(0);
        let object = flat.object(usize::from(first));
        let limit = MAX_LEAF as usize;
        CompileError::TooManyAlike { object, total: self.inseparable.len() + limit, limit }
    }
}

/// Chooses a region's tree. An address is selective if its prefix has at least `threshold` bits.
fn tree_of(region: &Region, family_index: usize, threshold: u32) -> usize {
    let source = prefix_length(region, family_index, word::SOURCE_HIGH);
    let destination = prefix_length(region, family_index, word::DESTINATION_HIGH);
    if source >= threshold && source >= destination {
        SELECTIVE_SOURCE_TREE
    } else if destination >= threshold {
        SELECTIVE_DESTINATION_TREE
    } else if source > 0 || destination > 0 {
        BROAD_ADDRESS_TREE
    } else {
        ANY_ADDRESS_TREE
    }
}

/// Returns the length of the common prefix of the region's addresses, up to 32. Two IPv6 bits count as one.
fn prefix_length(region: &Region, family_index: usize, high: usize) -> u32 {
    let common_bits = |span: Span<u64>| (span.first ^ span.last).leading_zeros();
    let high_bits = common_bits(region.words[high]);
    let low_bits = common_bits(region.words[high + 1]);
    if family_index == family::V4 {
        low_bits - u32::BITS
    } else if high_bits == u64::BITS {
        (u64::BITS + low_bits).div_ceil(2).min(u32::BITS)
    } else {
        (high_bits / 2).min(u32::BITS)
    }
}

struct Grower<'a> {
    forest: &'a mut Forest,
    regions: &'a [Region],
    family_index: usize,
}

impl Grower<'_> {
    /// Builds the subtree for the packets in `space`, which can match the regions in `list`.
    fn grow(&mut self, list: Vec<u32>, space: &Words, depth: u32) -> u32 {
        if self.is_full() {
            return leaf::EMPTY;
        }
        let list = self.without_shadowed(list, space);
        let regions: Vec<&Region> = list.iter().map(|region| &self.regions[*region as usize]).collect();
        let cut = if depth < MAX_DEPTH { cut::best(&regions, space) } else { None };
        match cut {
            Some(cut) => self.add_node(&list, space, depth, &cut),
            None => self.add_leaf(list),
        }
    }

    /// Whether a table exceeds its limit. The forest will then be rejected, so building can stop.
    fn is_full(&self) -> bool {
        let Store { leaves, children, .. } = &self.forest.store;
        leaves[self.family_index].len() > MAX_RECORDS || children.len() > MAX_CHILDREN
    }

    /// Removes shadowed regions. A terminal region shadows later ones of its column if it covers the whole
    /// space, or the same part of it.
    fn without_shadowed(&self, mut list: Vec<u32>, space: &Words) -> Vec<u32> {
        let mut ended_columns = HashSet::new();
        let mut ended_parts = HashSet::new();
        list.retain(|region| {
            let region = &self.regions[*region as usize];
            let part = (region.column, region.part(space));
            if ended_columns.contains(&region.column) || ended_parts.contains(&part) {
                return false;
            }
            if region.is_terminal && region.fills(space) {
                ended_columns.insert(region.column);
            } else if region.is_terminal {
                ended_parts.insert(part);
            }
            true
        });
        list
    }

    /// Stores a leaf. If the list is too long, its broadest entries are recorded as inseparable until the leaf is half full.
    fn add_leaf(&mut self, mut list: Vec<u32>) -> u32 {
        if list.len() > MAX_LEAF as usize {
            let mut broadest = list.clone();
            broadest.sort_by_key(|region| std::cmp::Reverse(self.breadth(*region)));
            let leaving = broadest.into_iter().take(list.len() - MAX_LEAF as usize / 2);
            let leaving: BTreeSet<u16> = leaving.map(|region| self.regions[region as usize].entry).collect();
            list.retain(|region| !leaving.contains(&self.regions[*region as usize].entry));
            self.forest.inseparable.extend(leaving);
        }
        self.forest.store.leaf(self.family_index, &list)
    }

    /// Returns roughly log2 of the number of values that the region accepts.
    fn breadth(&self, region: u32) -> u32 {
        self.regions[region as usize]
            .words
            .iter()
            .map(|span| u64::BITS - (span.last - span.first).leading_zeros())
            .sum()
    }

    fn add_node(&mut self, list: &[u32], space: &Words, depth: u32, cut: &Cut) -> u32 {
        // A covering region accepts every value of the cut's word, so it belongs to every child.
        let (covering, mut partial): (Vec<u32>, Vec<u32>) =
            list.iter().partition(|region| self.regions[**region as usize].covers(cut.word, space));
        let mut children = self.grow_slices(&covering, &partial, space, depth, cut);

        // The last child is for the values outside all slices.
        partial.retain(|region| self.regions[*region as usize].can_match_outside_slices(cut.word));
        children.push(self.grow(merged(&covering, &partial), &outside(space, cut), depth + 1));

        let node = Node {
            low: cut.base << cut.shift,
            children: 0,
            last: cut.slices as u16,
            word: cut.word as u8,
            shift: cut.shift as u8,
        };
        self.forest.store.node(node, children)
    }

    /// Returns the subtree of each slice.
    fn grow_slices(
        &mut self,
        covering: &[u32],
        partial: &[u32],
        space: &Words,
        depth: u32,
        cut: &Cut,
    ) -> Vec<u32> {
        let mut slices = vec![Vec::new(); cut.slices as usize];
        for &region in partial {
            let overlapped = cut.slices_of(&self.regions[region as usize], space);
            for slice in &mut slices[overlapped] {
                slice.push(region);
            }
        }

        // Slices share a subtree if they have the same regions and all of those cover the slice.
        let mut shared: HashMap<Vec<u32>, u32> = HashMap::new();
        let mut children = Vec::with_capacity(slices.len() + 1);
        for (number, slice) in (0..).zip(slices) {
            let inside = self.slice(space, cut, number);
            let can_share =
                slice.iter().all(|region| self.regions[*region as usize].covers(cut.word, &inside));
            if can_share && let Some(&child) = shared.get(&slice) {
                children.push(child);
                continue;
            }
            let child = self.grow(merged(covering, &slice), &inside, depth + 1);
            if can_share {
                shared.insert(slice, child);
            }
            children.push(child);
        }
        children
    }

    /// The part of `space` that lies in one slice.
    fn slice(&self, space: &Words, cut: &Cut, number: u64) -> Words {
        let first = (cut.base + number) << cut.shift;
        let last = first + ((1 << cut.shift) - 1);
        let whole = space[cut.word];
        let mut inside = *space;
        inside[cut.word] = Span { first: first.max(whole.first), last: last.min(whole.last) };
        inside
    }
}

/// Returns the space of a node's last child, which gets the values outside all slices.
fn outside(space: &Words, cut: &Cut) -> Words {
    let mut outside = *space;
    if matches!(cut.word, word::SOURCE_PORT | word::DESTINATION_PORT) {
        outside[cut.word] = OUTSIDE;
    }
    outside
}

/// Merges two lists into a sorted one.
fn merged(left: &[u32], right: &[u32]) -> Vec<u32> {
    let mut merged = [left, right].concat();
    merged.sort_unstable();
    merged
}
