//! Builds the port tables and address tries that the kernel program looks up in one step or in three.
//!
//! The input is the intervals of one match field, sorted and starting at 0.

use sluice_abi::{Bound32, trie};

/// Each element of the root covers a /16.
const ROOT_ELEMENT_BITS: u32 = 16;
/// Each further level resolves this many bits of the address.
const BITS_PER_LEVEL: u32 = 8;

/// The row of each port.
pub fn ports(bounds: &[Bound32]) -> Vec<u32> {
    const PORTS: usize = 1 << 16;
    let mut rows = vec![0; PORTS];
    for (index, bound) in bounds.iter().enumerate() {
        let end = bounds.get(index + 1).map_or(PORTS, |next| next.start as usize).min(PORTS);
        rows[(bound.start as usize).min(end)..end].fill(bound.row);
    }
    rows
}

/// Builds the structure that [`trie`] describes. Returns `None` if it would be too large.
pub fn addresses(bounds: &[Bound32]) -> Option<Vec<u32>> {
    let mut trie = Trie(vec![0; trie::ROOT]);
    for (index, bound) in bounds.iter().enumerate() {
        let last = bounds.get(index + 1).map_or(u32::MAX, |next| next.start - 1);
        trie.put(0, bound.start, last, ROOT_ELEMENT_BITS, bound.row)?;
    }
    Some(trie.0)
}

struct Trie(Vec<u32>);

impl Trie {
    /// Assigns `row` to the addresses `first..=last` within the block that starts at `block`. Each element of
    /// that block covers `2^element_bits` addresses.
    fn put(&mut self, block: usize, first: u32, last: u32, element_bits: u32, row: u32) -> Option<()> {
        let length = if element_bits == ROOT_ELEMENT_BITS { trie::ROOT } else { trie::BLOCK_LEN };
        let index_of = |address: u32| block + (address as usize >> element_bits) % length;
        let low_bits = (1 << element_bits) - 1;
        let mut from = index_of(first);
        let mut to = index_of(last) + 1;
        // A partly covered element at either end needs a child block.
        let starts_inside_element = first & low_bits != 0;
        let ends_inside_element = last & low_bits != low_bits;
        let is_single_element = from + 1 == to;
        if starts_inside_element || (is_single_element && ends_inside_element) {
            let block = self.child_block(from)?;
            let end = if is_single_element { last } else { first | low_bits };
            self.put(block, first, end, element_bits - BITS_PER_LEVEL, row)?;
            from += 1;
        }
        if from < to && ends_inside_element {
            let block = self.child_block(to - 1)?;
            self.put(block, last & !low_bits, last, element_bits - BITS_PER_LEVEL, row)?;
            to -= 1;
        }
        self.0[from..to].fill(row);
        Some(())
    }

    /// Returns an element's child block, and creates it if necessary.
    fn child_block(&mut self, index: usize) -> Option<usize> {
        let element = self.0[index];
        if element & trie::BLOCK != 0 {
            return Some((element & !trie::BLOCK) as usize);
        }
        let block = self.0.len();
        if block + trie::BLOCK_LEN > trie::MAX {
            return None;
        }
        self.0.resize(block + trie::BLOCK_LEN, element);
        self.0[index] = trie::BLOCK | block as u32;
        Some(block)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bounds(starts: &[u32]) -> Vec<Bound32> {
        (1..).zip(starts).map(|(row, start)| Bound32 { start: *start, row }).collect()
    }

    fn searched(bounds: &[Bound32], value: u32) -> u32 {
        bounds[bounds.partition_point(|bound| bound.start <= value) - 1].row
    }

    fn stepped(trie: &[u32], address: u32) -> u32 {
        let mut found = trie[address as usize >> 16];
        for below in [8, 0] {
            if found & trie::BLOCK == 0 {
                break;
            }
            found = trie[(found & !trie::BLOCK) as usize + (address as usize >> below) % trie::BLOCK_LEN];
        }
        found
    }

    #[test]
    fn trie_and_port_table_agree_with_binary_search() {
        let tables: [&[u32]; 6] = [
            &[0],
            &[0, 0xc000_0200, 0xc000_0300],
            &[0, 0xc000_0201, 0xc000_0202],
            &[0, 1, 0xffff_ffff],
            &[0, 0x0a00_0000, 0x0a00_00ff, 0x0a00_0100, 0x0a01_0001, 0x0aff_0000, 0x0b00_0000],
            &[0, 0x00ff_ffff, 0x0100_0000, 0x0100_0001, 0x7fff_ff00, 0x8000_00ff],
        ];
        for starts in tables {
            let bounds = bounds(starts);
            let trie = addresses(&bounds).expect("small");
            for address in
                starts.iter().flat_map(|start| [start.wrapping_sub(1), *start, start.wrapping_add(1)])
            {
                assert_eq!(
                    stepped(&trie, address),
                    searched(&bounds, address),
                    "{address:#x} in {starts:x?}"
                );
            }
        }
        let bounds = bounds(&[0, 53, 54, 1000, 65_535]);
        let ports = ports(&bounds);
        for port in [0, 52, 53, 54, 999, 1000, 65_534, 65_535] {
            assert_eq!(ports[port as usize], searched(&bounds, port), "{port}");
        }
    }

    #[test]
    fn trie_agrees_with_binary_search_on_random_intervals() {
        // The masks give dense, sparse and mixed intervals.
        for (seed, mask) in [(1u32, 0x0000_ffff), (2, 0xffff_ffff), (3, 0x0f00_0fff)] {
            let mut random = seed;
            let mut next = || {
                random = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
                random.rotate_left(16) & mask
            };
            let mut starts: Vec<u32> = std::iter::once(0).chain((0..500).map(|_| next())).collect();
            starts.sort_unstable();
            starts.dedup();
            let bounds = bounds(&starts);
            let trie = addresses(&bounds).expect("small");
            for _ in 0..20_000 {
                let address = next();
                assert_eq!(stepped(&trie, address), searched(&bounds, address), "{address:#x}");
            }
        }
    }

    #[test]
    fn an_oversized_trie_is_not_built() {
        let spread: Vec<u32> = (0..3000).map(|number| number * 0x0010_1011).collect();
        assert_eq!(addresses(&bounds(&spread)), None);
    }
}
